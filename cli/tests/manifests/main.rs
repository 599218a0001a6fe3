//! Tests that the commands give Kubernetes manifests the same meaning as kubectl.
//!
//! `CAUSEWAY_SEED` sets the seed of the first generated file, and `CAUSEWAY_SEEDS` their number.

#![expect(clippy::unwrap_used, reason = "a failed unwrap shows where the test stopped")]

mod generator;
mod kubectl;
#[expect(unreachable_pub, clippy::expect_used, reason = "shared with the end-to-end tests")]
#[path = "../../../tests/mesh/src/skip.rs"]
mod skip;

use generator::{ManifestGenerator, WORKLOADS};
use kubectl::OfflineKubectl;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

const INJECT: &[&str] = &["inject", "--image=causeway:1"];
const IMPORT: &[&str] = &["import-config", "istio"];

/// Runs the binary on `path`. Returns standard output, or standard error if it fails.
fn causeway(args: &[&str], path: &Path) -> Result<String, String> {
    let named = std::env::var_os("CAUSEWAY_BIN").filter(|path| !path.is_empty());
    let mut command = Command::new(named.unwrap_or_else(|| env!("CARGO_BIN_EXE_causeway").into()));
    let output = command.args(args).arg("-f").arg(path).env_clear().output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn causeway_on(args: &[&str], text: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    causeway(args, file.path())
}

/// YAML values, each with what kubectl read, unless it refused. A unit test of the reader uses the
/// same table, and needs no kubectl.
fn recorded() -> impl Iterator<Item = (String, Option<Value>)> {
    include_str!("recorded.jsonl").lines().map(|row| {
        let row: Value = serde_json::from_str(row).unwrap();
        (row[0].as_str().unwrap().to_owned(), row.get(1).cloned())
    })
}

#[test]
fn kubectl_confirms_the_recorded_results() {
    let Some(kubectl) = OfflineKubectl::or_skip("manifests::recorded") else { return };
    let dir = tempfile::tempdir().unwrap();
    for (row, (text, _)) in recorded().enumerate() {
        let text = format!("apiVersion: example.com/v1\nkind: Sample\nrow: {row}\nvalue: {text}\n");
        fs::write(dir.path().join(format!("{row}.yaml")), text).unwrap();
    }
    let (objects, errors) = kubectl.read(dir.path());
    for (row, (text, expected)) in recorded().enumerate() {
        let found = objects.iter().find(|object| object["row"] == row);
        assert_eq!(found.map(|object| &object["value"]), expected.as_ref(), "{text}\n{errors}");
    }
}

/// Makes the documented changes to `pod`. The added containers and volumes come from `injected`.
fn add_sidecar(pod: &mut Value, injected: &Value) {
    let list = |pod: &Value, key: &str| pod["spec"][key].as_array().cloned().unwrap_or_default();
    let added = |key: &str, names: [&str; 2]| {
        let find = |name: &str| list(injected, key).into_iter().find(|one| one["name"] == name);
        names.map(|name| find(name).unwrap_or_default()).to_vec()
    };
    let containers = added("initContainers", ["causeway-init", "causeway"]);
    let volumes = added("volumes", ["causeway-token", "causeway-state"]);
    let probes_port_80 = containers[1].to_string().contains("\"--inbound.probes=tcp:80\"");
    pod["spec"]["initContainers"] = [containers, list(pod, "initContainers")].concat().into();
    pod["spec"]["volumes"] = [list(pod, "volumes"), volumes].concat().into();
    pod["metadata"]["labels"]["causeway.mesh/sidecar"] = "true".into();
    pod["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"] = "app".into();
    if let Some(probe) = pod.pointer_mut("/spec/containers/0/livenessProbe") {
        assert!(probes_port_80, "{injected}");
        probe.as_object_mut().unwrap().remove("tcpSocket");
        probe["httpGet"] = json!({ "path": "/probe/0", "port": 7446, "scheme": "HTTP" });
    }
}

#[test]
fn inject_changes_nothing_but_its_own_additions() {
    let Some(kubectl) = OfflineKubectl::or_skip("manifests::inject") else { return };
    let setting = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = setting("CAUSEWAY_SEED").unwrap_or_else(|| rand::random::<u32>().into());
    let count = setting("CAUSEWAY_SEEDS").unwrap_or(200);
    println!("CAUSEWAY_SEED={first} CAUSEWAY_SEEDS={count}");
    let [inputs, outputs] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for seed in first..first + count {
        let name = format!("{seed}.yaml");
        let content = ManifestGenerator::new(seed).file();
        fs::write(inputs.path().join(&name), &content).unwrap();
        let output = causeway(INJECT, &inputs.path().join(&name));
        assert!(output.is_ok(), "{output:?}\n{}", String::from_utf8_lossy(&content));
        fs::write(outputs.path().join(&name), output.unwrap()).unwrap();
    }
    let [before, after] = [inputs, outputs].map(|dir| {
        let (objects, errors) = kubectl.read(dir.path());
        assert!(!errors.contains("error") && objects.len() as u64 >= count, "{errors}");
        objects
    });
    assert_eq!(before.len(), after.len());
    let mut sidecars = 0;
    for (mut expected, found) in before.into_iter().zip(&after) {
        if let Some((.., pointer)) = WORKLOADS.iter().find(|(kind, ..)| expected["kind"] == *kind)
            && let Some(pod) = expected.pointer_mut(pointer)
            && pod["spec"]["hostNetwork"] != true
        {
            add_sidecar(pod, found.pointer(pointer).unwrap());
            sidecars += 1;
        }
        assert!(*found == expected, "expected {expected}\n   found {found}");
    }
    println!("{count} files, {} objects, {sidecars} sidecars, no other change", after.len());
}

#[test]
fn inject_acts_on_what_kubectl_would_read() {
    let text = "\
apiVersion: v1
kind: ServiceList
items:
- metadata: { name: web, namespace: '' }
  spec:
    selector: { app: web }
    ports: [{ port: 0120, targetPort: 0 }, { port: 81.0, targetPort: ~ }]
---
apiVersion: v1
kind: Pod
metadata: { name: web, namespace: '', labels: { app: web }, annotations: ~ }
spec: { containers: [{ name: web, tty: yes, args: ['on'] }], volumes: ~ }
text: \"last \\n\\n\"
";
    let output = causeway_on(INJECT, text).unwrap();
    for part in [".default:80=127.0.0.1:80", ".default:81=127.0.0.1:81", "tty: true", "- \"on\""] {
        assert!(output.contains(part), "{part}: {output}");
    }
    assert!(output.ends_with("text: |+\n  last \n\n"), "{output}");
}

#[test]
fn missing_and_wrongly_typed_fields_are_reported_together() {
    let text = "\
apiVersion: v1
kind: List
items:
- kind: Service
  metadata: { name: web }
  spec:
    ports:
    - port: '80'
    - { targetPort: '8080', protocol: udp }
---
kind: Pod
metadata: { name: web, labels: { canary: no } }
spec: { hostNetwork: 'true', containers: [{ readinessProbe: { grpc: { port: 70000 } } }] }
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {}
spec: { host: web, subsets: [{ name: v1, labels: [version] }] }
---
{ apiVersion: v1, spec: {} }
";
    let expected = [
        ":4: service/web: apiVersion is missing",
        ":8: service/web: spec.ports[0].port is \"80\": expected a port number from 1 to 65535, so \
         remove the quotes",
        ":9: service/web: spec.ports[1].port is missing",
        "spec.ports[1].targetPort is \"8080\"",
        "protocol is \"udp\": expected TCP, UDP or SCTP",
        ":12: pod/web: metadata.labels.canary is read as false: expected a string, so put it in",
        "spec.hostNetwork is \"true\"",
        "spec.containers[0].readinessProbe.grpc.port is 70000",
        ":17: metadata.name is missing",
        ":18: spec.subsets[0].labels is a list: expected a mapping",
        ":20: kind is missing",
    ];
    for command in [INJECT, IMPORT] {
        let errors = causeway_on(command, text).unwrap_err();
        for part in expected {
            assert!(errors.contains(part), "{part}: {errors}");
        }
        assert_eq!(errors.matches("cause: ").count(), expected.len(), "{errors}");
    }
}

#[test]
fn import_config_reads_and_writes_for_kubectl() {
    let text = "\
apiVersion: networking.istio.io/v1
kind: VirtualServiceList
items:
- metadata: { name: 'n', namespace: '010' }
  spec: { hosts: [web], http: [{ route: [{ destination: { host: db, port: { number: 0120 } } }] }] }
";
    let output = causeway_on(&[IMPORT, &["--output=kubernetes"]].concat(), text).unwrap();
    for part in ["name: \"n\"", "namespace: \"010\"", "port: 80\n"] {
        assert!(output.contains(part), "{part}: {output}");
    }
}

#[test]
fn placeholders_and_other_documents_pass_through() {
    let text = "\
{ apiVersion: v1, kind: Service, metadata: { generateName: a- }, spec: { ports: [{ port: $A }] } }
---
kind: Pod
metadata: { name: web }
spec: { containers: [{ name: web, ports: [{ containerPort: PORT }] }] }
---
metadata: other
";
    let output = causeway_on(INJECT, text).unwrap();
    for part in ["$A", "containerPort: PORT", "metadata: other"] {
        assert!(output.contains(part), "{part}: {output}");
    }
}
