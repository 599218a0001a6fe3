//! Tests `--kube-context` with a mock API server.

#![expect(clippy::unwrap_used, reason = "a failed unwrap shows where the test stopped")]

mod access;
mod api_server;

use api_server::MockApiServer;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

const OWN_PODS: &str = "/namespaces/causeway-system/pods?";
const GATEWAYS: &str = "app.kubernetes.io/component=gateway";

/// The binary under test: `$CAUSEWAY_BIN`, else the one that was built with this test.
fn binary() -> Command {
    let named = std::env::var_os("CAUSEWAY_BIN").filter(|path| !path.is_empty());
    Command::new(named.unwrap_or_else(|| env!("CARGO_BIN_EXE_causeway").into()))
}

/// Runs the binary, without `kubectl`, against an API server with these `answers`.
fn causeway(args: &[&str], answers: &[(&str, Value)]) -> Output {
    MockApiServer::start(answers).command().args(args).output().unwrap()
}

fn list(items: &[Value]) -> Value {
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}

/// A gateway pod of a Helm release named `mesh`.
fn gateway() -> Value {
    let running = json!({ "running": { "startedAt": "2026-01-01T00:00:05Z" } });
    let arguments =
        ["--prefix=mesh-causeway", "--sidecar-image=causeway:7", "--sidecar-cpu=30m", "--agents"];
    json!({
        "metadata": { "name": "mesh-causeway-gateway-0", "namespace": "causeway-system" },
        "spec": {
            "containers": [{ "name": "gateway" }, { "name": "controller", "args": arguments }]
        },
        "status": {
            "phase": "Running",
            "conditions": [{ "type": "Ready", "status": "True" }],
            "containerStatuses": [{ "name": "gateway", "ready": true, "state": running }],
        },
    })
}

fn stdout(output: &Output) -> &str {
    std::str::from_utf8(&output.stdout).unwrap()
}

/// The results of `causeway check` as `STATE NAME`. Omits the admin API check, because no gateway
/// is reachable here.
fn findings(answers: &[(&str, Value)]) -> Vec<String> {
    let output = causeway(&["check", "--kube-context", "phx", "-o", "json"], answers);
    let found: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let text = |check: &Value, field: &str| check[field].as_str().unwrap().to_owned();
    let found = found.iter().filter(|check| check["name"] != "admin API");
    found.map(|check| format!("{} {}", text(check, "state"), text(check, "name"))).collect()
}

#[test]
fn inject_uses_the_settings_of_the_installation() {
    let workload = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/kubernetes/workload.yaml");
    let pin =
        json!({ "metadata": { "name": "mesh-causeway-pin" }, "data": { "pin": "cwp1_of_phx" } });
    let shop = json!({ "metadata": { "annotations": { "causeway.mesh/config": "weight = 7" } } });
    let answers = [
        (GATEWAYS, list(&[gateway()])),
        ("configmaps/mesh-causeway-pin", pin),
        ("namespaces/shop", shop),
    ];
    let args = ["inject", "--kube-context", "phx", "-f", workload.to_str().unwrap()];
    let output = causeway(&args, &answers);
    assert!(output.status.success(), "{output:?}");
    for part in ["causeway:7", "cwp1_of_phx", "--agent=$(HOST_IP):7449", "cpu: 30m", "--weight=7"] {
        assert!(stdout(&output).contains(part), "{part}: {}", stdout(&output));
    }
    assert!(!stdout(&output).contains("--serve="), "the controller assigns the services");
}

#[test]
fn check_warns_if_it_cannot_list_all_namespaces() {
    let answers = [(OWN_PODS, list(&[gateway()]))];
    assert_eq!(findings(&answers), ["ok pods of Causeway", "warning all namespaces"]);
}

#[test]
fn check_distinguishes_a_broken_webhook_from_older_pods() {
    let pod = json!({
        "metadata": {
            "name": "web-0", "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:00Z"
        },
        "spec": { "containers": [{ "name": "app" }] },
        "status": { "phase": "Running" },
    });
    let mut injected = pod.clone();
    injected["metadata"]["labels"] = json!({ "causeway.mesh/sidecar": "true" });
    for (created, expected) in [(pod.clone(), "failed"), (injected, "warning")] {
        let answers = [
            ("POST /api/v1/namespaces/shop/pods?&dryRun=All", created),
            ("/v1/pods?", list(std::slice::from_ref(&pod))),
            ("/v1/services?", list(&[])),
            ("/v1/namespaces?", list(&[json!({ "metadata": { "name": "shop" } })])),
            (OWN_PODS, list(&[gateway()])),
        ];
        let expected = format!("{expected} pods without a sidecar");
        let all = ["ok pods of Causeway", "ok sidecars", &expected, "ok ports of Services"];
        assert_eq!(findings(&answers), all);
    }
}

/// The first warning of a real sidecar whose gateway never responds.
fn warning_without_a_gateway() -> String {
    let gateway = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let pin = causeway_wire::join_token::ClusterPin {
        cluster: "iad".parse().unwrap(),
        cluster_id: causeway_model::ClusterId::new(1).unwrap(),
        trust_domain: "iad.mesh".parse().unwrap(),
        roots: vec![[1; 32]],
        gateways: vec![gateway.local_addr().unwrap().to_string().parse().unwrap()],
    };
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "a.b.c").unwrap();
    let mut sidecar = binary()
        .args(["sidecar", "--overlay=127.0.0.1:0", &format!("--pin={pin}")])
        .arg(format!("--join-with=kubernetes:{}", token.path().display()))
        .env_clear()
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let log = BufReader::new(sidecar.stderr.take().unwrap());
    let (sender, receiver) = std::sync::mpsc::channel();
    let is_failure = |line: &String| line.contains(" WARN ") && line.contains("cause=");
    std::thread::spawn(move || sender.send(log.lines().map_while(Result::ok).find(is_failure)));
    let warning = receiver.recv_timeout(Duration::from_secs(60));
    sidecar.kill().unwrap();
    sidecar.wait().unwrap();
    warning.unwrap().unwrap()
}

/// The fix is chosen by the wording of the sidecar's log.
#[test]
fn check_suggests_allowing_udp_if_a_sidecar_reaches_no_gateway() {
    let since = "2020-01-01T00:00:00Z";
    let pod = json!({
        "metadata": {
            "name": "web-0", "namespace": "shop", "creationTimestamp": since,
            "labels": { "causeway.mesh/sidecar": "true" },
        },
        "spec": { "nodeName": "n1" },
        "status": {
            "phase": "Pending",
            "conditions": [
                { "type": "ContainersReady", "status": "False", "lastTransitionTime": since },
            ],
            "initContainerStatuses": [{
                "name": "causeway", "ready": false, "state": { "running": { "startedAt": since } },
            }],
        },
    });
    let answers = [
        ("/pods/web-0/log?", json!(warning_without_a_gateway())),
        ("/v1/pods?", list(&[pod])),
        ("/v1/services?", list(&[])),
        ("/v1/namespaces?", list(&[])),
        (OWN_PODS, list(&[gateway()])),
    ];
    let output = causeway(&["check", "--kube-context", "phx", "-o", "json"], &answers);
    assert!(stdout(&output).contains("allow UDP in both directions"), "{}", stdout(&output));
}
