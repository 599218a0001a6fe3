//! How the commands reach the API server and a gateway, and when they use `kubectl`.

use crate::api_server::{MockApiServer, read_head, serve};
use crate::{GATEWAYS, gateway, list};
use serde_json::{Value, json};
use std::io::{BufReader, Write, copy};
use std::net::TcpStream;
use std::process::Command;

/// The error after the gateway pods were listed successfully, and there are none.
const LISTED: &str = "no gateway pod found";

fn no_pods() -> [(&'static str, Value); 1] {
    [("/pods?", list(&[]))]
}

fn secret(name: &str, context: &str) -> Value {
    let context = data_encoding::BASE64.encode(context.as_bytes());
    json!({ "metadata": { "name": name }, "data": { "context": context } })
}

/// A gateway pod and a credential.
fn installation() -> Vec<(&'static str, Value)> {
    let root = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let context = format!("admin = 'https://127.0.0.1:1'\ncredential = 'c'\nca = {root:?}");
    vec![(GATEWAYS, list(&[gateway()])), ("-viewer ", secret("viewer", &context))]
}

/// The binary with a mock `kubectl`, which prints `answer` if its command line contains `part`.
fn with_kubectl(server: &MockApiServer, part: &str, answer: &str) -> Command {
    let mut command = server.command();
    let file = server.dir.path().join("answers");
    std::fs::write(&file, format!("{part}\t{answer}\n")).unwrap();
    command.env("PATH", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bin")).env("ANSWERS", file);
    command
}

#[track_caller]
fn assert_status_fails(command: &mut Command, expected: &str) {
    let output = command.args(["status", "--kube-context", "phx"]).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && stderr.contains(expected), "{stderr}");
    assert!(!stderr.contains("hunter2"), "{stderr}");
}

#[test]
fn a_self_signed_certificate_must_be_trusted_current_and_for_the_name() {
    let mut server = MockApiServer::start(&no_pods());
    assert_status_fails(&mut server.command(), LISTED);
    let mut other = MockApiServer::start(&no_pods());
    other.cluster["server"] = server.cluster["server"].clone();
    assert_status_fails(&mut other.command(), "invalid peer certificate");
    server.cluster["tls-server-name"] = "other.test".into();
    assert_status_fails(&mut server.command(), "not valid for name");
    let year = |year| rcgen::date_time_ymd(year, 1, 1);
    let old = MockApiServer::with_certificate(&[], |params| params.not_after = year(2000));
    assert_status_fails(&mut old.command(), "Expired");
    let early = MockApiServer::with_certificate(&[], |params| params.not_before = year(3000));
    assert_status_fails(&mut early.command(), "NotValidYet");
}

#[test]
fn a_credential_plugin_supplies_the_token() {
    let mut server = MockApiServer::start(&[("Bearer from-plugin", list(&[]))]);
    assert_status_fails(&mut server.command(), "ask for a Role in causeway-system");
    let plugin = |script| json!({ "exec": { "command": "/bin/sh", "args": ["-c", script] } });
    server.user = plugin(r#"echo '{"status": {"token": "from-plugin"}}'"#);
    assert_status_fails(&mut server.command(), LISTED);
    server.user = plugin("echo log in first >&2; exit 1");
    assert_status_fails(&mut server.command(), "plugin /bin/sh failed: log in first");
}

#[test]
fn a_plugin_that_supplies_a_token_runs_once() {
    let mut server = MockApiServer::start(&[("Bearer from-plugin", list(&[]))]);
    let runs = server.dir.path().join("runs");
    let script = r#"echo run >>"$0"; echo '{"status": {"token": "from-plugin"}}'"#;
    server.user = json!({ "exec": { "command": "/bin/sh", "args": ["-c", script, runs] } });
    assert_status_fails(&mut server.command(), LISTED);
    assert_eq!(std::fs::read_to_string(runs).unwrap(), "run\n");
}

#[test]
fn errors_quote_neither_the_kubeconfig_nor_the_output_of_a_plugin() {
    let mut server = MockApiServer::start(&[]);
    let script = r#"echo '{"status": {"token": "hunter2"'"#;
    server.user = json!({ "exec": { "command": "/bin/sh", "args": ["-c", script] } });
    assert_status_fails(&mut server.command(), "not an ExecCredential");
    let mut command = server.command();
    let misaligned = "users:\n- name: phx\n  user:\n    token: hunter2\n   x: [\n";
    std::fs::write(server.dir.path().join("user"), misaligned).unwrap();
    assert_status_fails(&mut command, "cannot parse the kubeconfig at line 5");
}

#[test]
fn proxies_are_selected_as_by_kubectl() {
    let mut server =
        MockApiServer::with_certificate(&no_pods(), |params| params.is_ca = rcgen::IsCa::NoCa);
    let broken = serve(|_| Ok(()));
    let addr = server.addr;
    assert_status_fails(server.command().env("HTTPS_PROXY", format!("http://{broken}")), LISTED);
    let proxy = serve(move |mut client| {
        read_head(&mut BufReader::new(&client))?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        let mut upstream = TcpStream::connect(addr)?;
        let mut from = client.try_clone()?;
        let mut to = upstream.try_clone()?;
        std::thread::spawn(move || copy(&mut from, &mut to));
        copy(&mut upstream, &mut client).map(drop)
    });
    server.cluster["server"] = format!("https://{broken}").into();
    server.cluster["proxy-url"] = format!("http://{proxy}").into();
    assert_status_fails(server.command().env("NO_PROXY", "*"), LISTED);
}

#[test]
fn all_pages_of_a_list_are_read() {
    let mut first = list(&[]);
    first["metadata"] = json!({ "continue": "next" });
    let server = MockApiServer::start(&[("continue=next", list(&[gateway()])), (GATEWAYS, first)]);
    assert_status_fails(&mut server.command(), "reason: credential-unreadable");
}

#[test]
fn the_most_privileged_secret_is_used() {
    let mut answers = installation();
    answers.push(("-admin ", secret("not-written-yet", "")));
    // The error about an invalid context names its Secret.
    answers.push(("-operator ", secret("of-the-operator", "?")));
    assert_status_fails(&mut MockApiServer::start(&answers).command(), "of-the-operator");
}

#[test]
fn a_port_is_forwarded_without_kubectl() {
    let mut answers = installation();
    answers.push(("gateway-0/portforward", json!("this reply is not TLS")));
    let server = MockApiServer::start(&answers);
    assert_status_fails(&mut server.command(), "reason: not_tls");
    assert!(server.requests.lock().contains("ports=7444"));
}

#[test]
fn kubectl_forwards_the_port_if_the_websocket_is_refused() {
    let server = MockApiServer::start(&installation());
    let pod = serve(|_| Ok(()));
    let line = format!("Forwarding from {pod} -> 7444");
    assert_status_fails(&mut with_kubectl(&server, "port-forward", &line), &pod.to_string());
    assert_status_fails(&mut with_kubectl(&server, "nothing", ""), "ask for a Role");
    assert_status_fails(&mut server.command(), "reason: kubectl-missing");
    std::fs::write(server.dir.path().join("kubectl"), "not executable").unwrap();
    assert_status_fails(&mut server.command(), "reason: kubectl-failed");
}

#[test]
fn access_for_teams_does_not_hide_that_kubectl_is_missing() {
    let controller = json!({ "metadata": { "name": "causeway-controller" } });
    let mut answers = installation();
    answers.insert(0, ("/services?", list(&[controller])));
    let server = MockApiServer::start(&answers);
    assert_status_fails(&mut server.command(), "reason: kubectl-missing");
    assert_status_fails(&mut with_kubectl(&server, "nothing", ""), "--kube-team");
}

#[test]
fn kubectl_sends_the_requests_if_the_credential_is_refused_or_unsupported() {
    let mut server = MockApiServer::start(&[("GET", json!({ "code": 401 }))]);
    for user in [json!({}), json!({ "auth-provider": { "name": "other", "config": {} } })] {
        server.user = user;
        let answering = |answer: &str| with_kubectl(&server, "get --raw=/api/v1/", answer);
        assert_status_fails(&mut answering(&list(&[]).to_string()), LISTED);
        assert_status_fails(&mut answering("not JSON"), "reason: kubectl-failed");
        assert_status_fails(&mut server.command(), "reason: kubectl-missing");
    }
}
