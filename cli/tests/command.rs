//! Runs the binary with an empty environment and checks exit codes and output streams.

#![expect(clippy::unwrap_used, reason = "a failed unwrap shows where the test stopped")]

use std::process::{Command, Output};

/// The binary under test: `$CAUSEWAY_BIN`, else the one that was built with this test.
fn binary() -> Command {
    let named = std::env::var_os("CAUSEWAY_BIN").filter(|path| !path.is_empty());
    Command::new(named.unwrap_or_else(|| env!("CARGO_BIN_EXE_causeway").into()))
}

fn causeway(args: &[&str], contexts: &std::path::Path) -> Output {
    binary().args(args).env_clear().env("CAUSEWAY_CONTEXT_DIR", contexts).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn help_and_version_go_to_stdout() {
    let dir = tempfile::tempdir().unwrap();
    let help = causeway(&["--help"], dir.path());
    assert!(help.status.success() && text(&help.stdout).contains("causeway demo"), "{help:?}");
    let version = causeway(&["--version"], dir.path());
    assert_eq!(text(&version.stdout), format!("causeway {}\n", env!("CAUSEWAY_RELEASE")));
}

#[test]
fn a_wrong_command_line_exits_2_and_a_failure_1() {
    let dir = tempfile::tempdir().unwrap();
    for args in [
        &["exprot"][..],
        &["export"],
        &["export", "Payments"],
        &["token", "create", "--ttl", "soon"],
        &[],
    ] {
        let output = causeway(args, dir.path());
        assert_eq!(output.status.code(), Some(2), "{args:?}: {output:?}");
        assert!(output.stdout.is_empty() && !output.stderr.is_empty(), "{args:?}: {output:?}");
    }
    let output = causeway(&["status"], dir.path());
    assert_eq!(output.status.code(), Some(1));
    let reported = text(&output.stderr);
    assert!(
        reported.starts_with("error: no cluster configured\ncause: no context found in "),
        "{reported}"
    );
    assert!(reported.contains("\ntry: "), "{reported}");
    assert!(!reported.contains("stack backtrace"), "{reported}");
}

#[test]
fn all_configuration_errors_are_reported_and_nothing_starts() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("gateway.toml");
    std::fs::write(&file, "cluster = \"IAD\"\nregoin = \"r\"\nzone = \"z\"\ndrain = \"soon\"\n")
        .unwrap();
    let output = causeway(&["gateway", "--config", file.to_str().unwrap(), "--check"], dir.path());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let reported = text(&output.stderr);
    for part in ["cluster", "regoin", "drain"] {
        assert!(reported.contains(&format!(": {part}")), "{part} is not in {reported}");
    }
}

#[test]
fn a_token_in_the_wrong_place_is_not_shown() {
    let dir = tempfile::tempdir().unwrap();
    for (command, flag, code) in [
        ("gateway", "--join-file", 1),
        ("gateway", "--join=", 2),
        ("sidecar", "--token-file", 1),
        ("sidecar", "--pin", 2),
    ] {
        let output = causeway(&[command, "--check", flag, "cwj1_hunter2"], dir.path());
        let reported = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{reported}");
        assert!(reported.contains("cwj1_***") && !reported.contains("hunter2"), "{reported}");
    }
}

#[test]
fn check_prints_the_effective_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let args = [
        "sidecar",
        "--check",
        "--state-dir",
        "/s",
        "--listen",
        "127.0.0.1:8080=orders.shop:80",
        "--drain",
        "1m",
    ];
    let output = causeway(&args, dir.path());
    assert!(output.status.success(), "{output:?}");
    let shown = text(&output.stdout);
    for line in ["drain = \"1m\"", "state-dir = \"/s\"", "[limits]", "[transport]"] {
        assert!(shown.contains(line), "{line} is not in {shown}");
    }
}

/// The parts of `init` and `cleanup` that need no privileges.
#[test]
fn capture_rules_are_printed_and_errors_reported() {
    let dir = tempfile::tempdir().unwrap();
    let init = |words: &str| {
        let args: Vec<_> = ["sidecar", "init"].into_iter().chain(words.split(' ')).collect();
        causeway(&args, dir.path())
    };
    let output = init("--capture redirect --uid 1337 --ipv6 on --dns-port 5353 --print");
    assert!(output.status.success(), "{output:?}");
    let shown = text(&output.stdout);
    for part in ["meta skuid { 1337 } return", "redirect to :5353", "ip -6 route replace local"] {
        assert!(shown.contains(part), "{part} is not in {shown}");
    }
    let shown = text(&init("--capture listen").stdout);
    assert!(shown.starts_with("nothing to install"), "{shown}");
    let output = init("--capture vip --uid 1337 --dns 127.0.0.1:53");
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let reported = text(&output.stderr);
    for part in ["--uid: ", "--dns 127.0.0.1:53: ", "--resolv-conf: "] {
        assert!(reported.contains(part), "{part} is not in {reported}");
    }
    let output = causeway(&["sidecar", "cleanup", "--print"], dir.path());
    assert!(text(&output.stdout).contains("delete table inet causeway"), "{output:?}");
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    use std::process::Stdio;
    let dir = tempfile::tempdir().unwrap();
    let mut command = binary();
    command.args(["completions", "bash"]).env_clear().env("CAUSEWAY_CONTEXT_DIR", dir.path());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}

/// Every example configuration that ships in the packages passes `--check`.
#[test]
fn every_example_configuration_is_valid() {
    let dir = tempfile::tempdir().unwrap();
    let examples = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples");
    let mut checked = Vec::new();
    for entry in std::fs::read_dir(&examples).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "toml") {
            continue;
        }
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let process = if name.starts_with("sidecar") { "sidecar" } else { "gateway" };
        let mut args = vec![process, "--check", "--config", path.to_str().unwrap()];
        if process == "sidecar" {
            // The example refers to an installed path.
            let output = causeway(&args, dir.path());
            assert!(text(&output.stderr).contains("token-file"), "{output:?}");
            std::fs::write(dir.path().join("identity.pem"), "").unwrap();
            args.extend(["--state-dir", dir.path().to_str().unwrap()]);
        }
        let output = causeway(&args, dir.path());
        assert!(output.status.success(), "{}: {output:?}", path.display());
        checked.push(process);
    }
    checked.sort_unstable();
    checked.dedup();
    assert_eq!(checked, ["gateway", "sidecar"]);
}

/// The example documents are valid, and so are those that `explain` prints.
#[test]
fn every_example_document_is_valid() {
    let dir = tempfile::tempdir().unwrap();
    let examples = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples");
    let output = causeway(&["apply", "--check", "-f", examples.to_str().unwrap()], dir.path());
    assert!(output.status.success(), "{output:?}");
    assert!(!text(&output.stdout).starts_with("0 "), "{output:?}");
    for kind in ["service", "accesspolicy", "route", "export", "link", "attestor"] {
        let explained = text(&causeway(&["explain", kind], dir.path()).stdout);
        let (_, example) = explained.split_once("\nExample:\n").unwrap();
        let file = dir.path().join("example.yaml");
        std::fs::write(&file, example).unwrap();
        let output = causeway(&["apply", "--check", "-f", file.to_str().unwrap()], dir.path());
        assert!(output.status.success(), "{kind}: {output:?}");
    }
}

/// The sidecar that `causeway inject` adds to the Kubernetes example passes `--check` and reads its
/// token from the path where the pod mounts it.
#[test]
fn an_injected_sidecar_has_a_valid_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("shop.yaml");
    let config = "redundancy = ['a.shop', 'b.shop']\nhandover = false\ntrace-sampling = 0.25\n\
        inbound.loopback-ports = [81]\ntransport.max-streams = 77";
    let namespace = serde_json::json!({
        "kind": "Namespace",
        "metadata": { "name": "shop", "annotations": { "causeway.mesh/config": config } },
    });
    let workload = include_str!("../../deploy/kubernetes/workload.yaml");
    std::fs::write(&file, format!("{workload}---\n{namespace}")).unwrap();
    let output =
        causeway(&["inject", "-f", file.to_str().unwrap(), "--image", "causeway:1"], dir.path());
    assert!(output.status.success(), "{output:?}");
    let manifests = text(&output.stdout);
    let deployment = manifests.split("---\n").nth(1).unwrap();
    let manifest: serde_json::Value = serde_saphyr::from_str(deployment).unwrap();
    let pod = &manifest["spec"]["template"]["spec"];
    let container = pod["initContainers"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["name"] == "causeway")
        .unwrap();
    let args = container["args"].as_array().unwrap().iter().map(|arg| arg.as_str().unwrap());
    let pin = causeway_wire::join_token::ClusterPin {
        cluster: "iad".parse().unwrap(),
        cluster_id: causeway_model::ClusterId::new(1).unwrap(),
        trust_domain: "iad.mesh".parse().unwrap(),
        roots: vec![[1; 32]],
        gateways: vec!["10.0.0.1:7443".parse().unwrap()],
    };
    let mut command = binary();
    let output = command
        .args(args)
        .arg("--check")
        .env_clear()
        .env("CAUSEWAY_PIN", pin.to_string())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let token = &pod["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"]["path"];
    let mounted = format!(
        "{}/{}",
        container["volumeMounts"][0]["mountPath"].as_str().unwrap(),
        token.as_str().unwrap()
    );
    let shown = text(&output.stdout);
    assert!(shown.contains(&format!("join-with = \"kubernetes:{mounted}\"")), "{shown}");
    assert!(shown.contains("payments.shop:80/http=127.0.0.1:8080"), "{shown}");
    for part in ["b.shop", "handover = false", "= 0.25", "= [81]", "= 77", "plaintext = \"dry-run"]
    {
        assert!(shown.contains(part), "{part}: {shown}");
    }
}

#[test]
fn every_document_error_is_reported_with_its_line() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("mesh.yaml");
    let documents = "apiVersion: causeway/v1\nkind: Export\nmetadata: { name: a.b }\nspec:\n  \
        to:\n    - PHX\n  too: 1\n---\nkind: Lnik\nmetadata: { name: phx }\n";
    std::fs::write(&file, documents).unwrap();
    let output = causeway(&["apply", "--check", "-f", file.to_str().unwrap()], dir.path());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let reported = text(&output.stderr);
    for part in [
        "mesh.yaml:6: export/a.b: spec.to[0] \"PHX\"",
        "mesh.yaml:7: ",
        "did you mean \"to\"?",
        "mesh.yaml:9: ",
        "did you mean \"Link\"?",
    ] {
        assert!(reported.contains(part), "{part} is not in {reported}");
    }
    assert_eq!(reported.matches("cause: ").count(), 4, "{reported}");
    // `diff` uses a separate exit code for failures.
    let output = causeway(&["diff", "-f", file.to_str().unwrap()], dir.path());
    assert_eq!(output.status.code(), Some(2), "{output:?}");
}

/// The agent identifies a pod by its source address, so the request must not go through a proxy.
#[test]
fn the_request_to_the_node_agent_ignores_http_proxy() {
    use std::io::ErrorKind;
    use std::net::TcpListener;
    use std::time::{Duration, Instant};

    let [agent, proxy] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let mut init = binary()
        .args(["sidecar", "init", "--capture=redirect"])
        .arg(format!("--agent={}", agent.local_addr().unwrap()))
        .env_clear()
        .env("HTTP_PROXY", format!("http://{}", proxy.local_addr().unwrap()))
        .spawn()
        .unwrap();
    let was_called = |listener: &TcpListener| {
        listener.set_nonblocking(true).unwrap();
        !listener.accept().is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    let mut called = None;
    while called.is_none() && Instant::now() < deadline {
        let mut listeners = [("agent", &agent), ("proxy", &proxy)].into_iter();
        called = listeners.find(|(_, listener)| was_called(listener)).map(|(name, _)| name);
        std::thread::sleep(Duration::from_millis(10));
    }
    init.kill().unwrap();
    init.wait().unwrap();
    assert_eq!(called, Some("agent"));
}
