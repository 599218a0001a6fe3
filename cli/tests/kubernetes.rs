//! `--kube-context` with a `kubectl` that has its answers from the test.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on should say where")]

use serde_json::{Value, json};
use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Output};

const GATEWAYS: &str = "app.kubernetes.io/component=gateway";

/// Runs the binary under test. An answer is for command lines of `kubectl` with the text before it.
fn causeway(args: &[&str], answers: &[(&str, Value)]) -> Output {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("answers");
    let mut lines = String::new();
    for (part, answer) in answers {
        writeln!(lines, "{part}\t{answer}").unwrap();
    }
    std::fs::write(&file, lines).unwrap();
    let named = std::env::var_os("CAUSEWAY_BIN").filter(|path| !path.is_empty());
    Command::new(named.unwrap_or_else(|| env!("CARGO_BIN_EXE_causeway").into()))
        .args(args)
        .env_clear()
        .env("PATH", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bin:/usr/bin:/bin"))
        .env("ANSWERS", file)
        .output()
        .unwrap()
}

fn list(items: &[Value]) -> Value {
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}

/// The pod of a gateway of a release that is called `mesh`.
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

/// What `causeway check` finds, as `STATE NAME`, but for the gateway, which nothing leads to here.
fn findings(answers: &[(&str, Value)]) -> Vec<String> {
    let output = causeway(&["check", "--kube-context", "phx", "-o", "json"], answers);
    let found: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let text = |check: &Value, field: &str| check[field].as_str().unwrap().to_owned();
    let found = found.iter().filter(|check| check["name"] != "admin API");
    found.map(|check| format!("{} {}", text(check, "state"), text(check, "name"))).collect()
}

#[test]
fn a_sidecar_is_what_the_installation_says() {
    let workload = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/kubernetes/workload.yaml");
    let pin =
        json!({ "metadata": { "name": "mesh-causeway-pin" }, "data": { "pin": "cwp1_of_phx" } });
    let answers = [(GATEWAYS, list(&[gateway()])), ("get configmap mesh-causeway-pin", pin)];
    let args = ["inject", "--kube-context", "phx", "-f", workload.to_str().unwrap()];
    let output = causeway(&args, &answers);
    assert!(output.status.success(), "{output:?}");
    for part in ["causeway:7", "cwp1_of_phx", "--agent=$(HOST_IP):7449", "cpu: 30m"] {
        assert!(stdout(&output).contains(part), "{part}: {}", stdout(&output));
    }
    assert!(!stdout(&output).contains("--serve="), "the controller says what it serves");
}

#[test]
fn who_may_see_the_installation_only_is_told_what_is_left_out() {
    let answers = [("app.kubernetes.io/part-of=causeway", list(&[gateway()]))];
    // the webhook's configuration has the same label, but is not in a namespace
    assert_eq!(findings(&answers), ["ok pods of Causeway", "warning all namespaces"]);
}

#[test]
fn a_webhook_that_is_not_called_is_told_from_older_pods() {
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
            ("--namespace shop create --dry-run=server", created),
            ("get pods --all-namespaces", list(std::slice::from_ref(&pod))),
            ("get services --all-namespaces", list(&[])),
            ("get namespaces", list(&[json!({ "metadata": { "name": "shop" } })])),
            ("get pods", list(&[gateway()])),
        ];
        let expected = format!("{expected} pods without a sidecar");
        let all = ["ok pods of Causeway", "ok sidecars", &expected, "ok ports of Services"];
        assert_eq!(findings(&answers), all);
    }
}
