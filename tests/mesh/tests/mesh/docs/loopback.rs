//! The pages whose commands need nothing but loopback.

use super::coverage::{loopback_commands, marked_commands};
use super::terminal::Terminal;
use causeway_test_mesh::{SOON, wait_until, within};
use std::time::Duration;

/// The longest allowed gap between acknowledged writes while a leader is killed. The goal is 1 s,
/// but other tests share the cores.
const MAX_WRITE_GAP: Duration = Duration::from_secs(3);
const DIRECTORY_LISTING: &str = "Directory listing for /";

/// Follows getting-started.md and then `path`. Returns `None` if the test is skipped.
fn follow(path: &str) -> Option<Terminal> {
    let mut terminal = Terminal::after_getting_started(path)?;
    terminal.follow(path);
    Some(terminal)
}

#[test]
fn getting_started() {
    let Some(mut terminal) = Terminal::open("getting_started") else { return };
    terminal.follow("docs/getting-started.md");

    let link = terminal.output("causeway link invite");
    let state = link.lines().find(|line| line.starts_with("state")).expect(link);
    assert_eq!(state.split_whitespace().last(), Some("up"), "{link}");
    assert!(terminal.output("curl").contains(DIRECTORY_LISTING), "{}", terminal.output("curl"));
    let services = terminal.output("causeway services");
    let row = services.lines().find(|line| line.contains("payments.shop")).expect(services);
    for part in ["phx", "us-phoenix-1", "AD-1", "1/1"] {
        assert!(row.contains(part), "{part} is not in {row}");
    }

    // "Kill either gateway of either cluster and run `curl` again"
    for gateway in ["--name iad-1", "--name phx-2"] {
        terminal.job(gateway).kill();
        assert!(terminal.execute("curl http://127.0.0.1:8080/").contains(DIRECTORY_LISTING));
    }
}

/// `causeway apply` warns about names that do not exist.
fn assert_applied_without_warning(terminal: &Terminal, file: &str) {
    let output = terminal.output(&format!("apply -f {file}"));
    assert!(output.lines().count() == 1 && !output.contains("warning"), "{output}");
}

#[test]
fn access_policies() {
    let Some(terminal) = follow("docs/access-policies.md") else { return };
    assert_applied_without_warning(&terminal, "policy.yaml");
}

#[test]
fn routes() {
    let Some(terminal) = follow("docs/routes.md") else { return };
    assert_applied_without_warning(&terminal, "route.yaml");
}

#[test]
fn defaults() {
    let Some(mut terminal) = Terminal::open("defaults") else { return };
    terminal.follow("docs/defaults.md");
}

#[test]
fn credentials() {
    follow("docs/credentials.md");
}

#[test]
fn ingress() {
    let Some(terminal) = follow("docs/ingress.md") else { return };
    assert!(terminal.output("curl --cacert").contains(DIRECTORY_LISTING));
}

#[test]
fn end_user_tokens() {
    follow("docs/end-user-tokens.md");
}

#[test]
fn evacuation() {
    follow("docs/evacuation.md");
}

#[test]
fn http() {
    follow("docs/http.md");
}

#[test]
fn links() {
    follow("docs/links.md");
}

#[test]
fn federation() {
    follow("docs/federation.md");
}

#[test]
fn federation_documents() {
    follow("docs/federation-documents.md");
}

#[test]
fn operations() {
    follow("docs/operations.md");
}

#[test]
fn changes() {
    follow("docs/changes.md");
}

#[test]
fn disaster_recovery() {
    follow("docs/disaster-recovery.md");
}

#[test]
fn disaster_recovery_in_a_federation() {
    let Some(mut terminal) = Terminal::after_getting_started("lost_admitter") else { return };
    let setup = loopback_commands("docs/federation.md");
    for command in setup.iter().take_while(|command| !command.text.contains("promote")) {
        terminal.run(command);
    }
    for command in marked_commands("docs/disaster-recovery.md", "reconnect") {
        terminal.run(&command);
    }
    for gateway in ["--name iad-1", "--name iad-2"] {
        terminal.job(gateway).kill();
    }
    for context in ["lhr", "phx"] {
        terminal.mesh.wait_member(context, "iad", "down");
    }
    for command in marked_commands("docs/disaster-recovery.md", "takeover") {
        terminal.run(&command);
    }
    wait_until(SOON, "phx drops iad", || {
        let federation = terminal.mesh.json(&["federation", "list", "--context", "phx"]);
        federation["members"].as_array().unwrap().iter().all(|member| member["cluster"] != "iad")
    });
}

#[test]
fn sidecars() {
    let Some(mut terminal) = follow("docs/sidecars.md") else { return };
    let replaced = terminal.job("--service payments.shop:80");
    assert!(replaced.wait_exit(SOON).success(), "{}", replaced.tail());
}

#[test]
fn virtual_machines() {
    let Some(mut terminal) = Terminal::after_getting_started("virtual_machines") else { return };
    // Any root certificate can stand in for those of OCI.
    terminal.execute("causeway ca show --pem --context iad > oci-roots.pem");
    terminal.follow("docs/virtual-machines.md");
}

#[test]
fn kubernetes_host_gateways() {
    let Some(mut terminal) = Terminal::after_getting_started("host_gateways") else { return };
    // What the page's kubectl commands write. The key is the example from RFC 8037.
    let key = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
    terminal.write("issuer", "https://kubernetes.default.svc.cluster.local\n");
    let keys = serde_json::json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": key }] });
    terminal.write("jwks.json", &keys.to_string());
    terminal.follow("docs/kubernetes-host-gateways.md");
    assert!(terminal.execute("cat injected.yaml").contains("causeway-image"));
}

#[test]
fn migrate() {
    let Some(mut terminal) = Terminal::open("migrate") else { return };
    terminal.write(
        "istio.yaml",
        "apiVersion: networking.istio.io/v1\nkind: VirtualService\n\
         metadata: { name: orders, namespace: shop }\n\
         spec:\n  hosts: [orders]\n  \
         http: [{ timeout: 2s, route: [{ destination: { host: orders } }] }]\n",
    );
    terminal.follow("docs/migrate.md");
    assert!(terminal.execute("cat causeway.yaml").contains("kind: Route"));
}

#[test]
fn metrics() {
    follow("docs/reference/metrics.md");
}

/// The time and service name of each write that the page's loop reports as acknowledged.
fn acknowledged_writes(terminal: &mut Terminal) -> Vec<(f64, String)> {
    let parse = |line: &str| {
        let (time, service) = line.split_once(' ')?;
        if !service.ends_with(".loop") {
            return None;
        }
        Some((time.parse().ok()?, service.to_owned()))
    };
    terminal.job("while sleep").log().lines().filter_map(parse).collect()
}

fn wait_for_more_writes(terminal: &mut Terminal, count: usize) {
    let target = acknowledged_writes(terminal).len() + count;
    wait_until(SOON, &format!("{count} more writes are acknowledged"), || {
        acknowledged_writes(terminal).len() >= target
    });
}

fn assert_writes_resume_quickly(terminal: &mut Terminal) {
    wait_for_more_writes(terminal, 15);
    terminal.job("while sleep").kill();
    let writes = acknowledged_writes(terminal);
    let gap = writes.windows(2).map(|pair| pair[1].0 - pair[0].0).fold(0.0, f64::max);
    println!("{} writes, longest gap {gap:.3} s", writes.len());
    assert!(gap < within(MAX_WRITE_GAP).as_secs_f64(), "no write was acknowledged for {gap} s");
}

/// Every gateway has every acknowledged write, and the watch has shown each one once.
fn assert_no_write_is_lost(terminal: &mut Terminal) {
    let writes = acknowledged_writes(terminal);
    for context in ["fra", "fra-2", "fra-3"] {
        wait_until(SOON, &format!("{context} has every acknowledged write"), || {
            let all = terminal.mesh.ok(&["services", "--all", "-o", "name", "--context", context]);
            writes.iter().all(|(_, service)| all.lines().any(|line| line == service))
        });
    }
    let watch = terminal.job("--watch");
    for (_, service) in &writes {
        let is_about_service = |line: &&str| line.split_whitespace().nth(1) == Some(service);
        let times_shown = || watch.log().lines().filter(is_about_service).count();
        wait_until(SOON, &format!("{service} is shown"), || times_shown() > 0);
        assert_eq!(times_shown(), 1, "{service} in\n{}", watch.log());
    }
}

#[test]
fn high_availability() {
    let Some(mut terminal) = Terminal::open("high_availability") else { return };
    let commands = loopback_commands("docs/high-availability.md");
    let position =
        |start| commands.iter().position(|command| command.text.starts_with(start)).expect(start);
    let kill = position("kill -9");
    let drain = position("causeway gateways drain");
    for (index, command) in commands.iter().enumerate() {
        if index == kill {
            assert_eq!(terminal.mesh.wait_voters("fra", 3).len(), 3);
            wait_for_more_writes(&mut terminal, 10);
        } else if index == kill + 1 {
            assert_writes_resume_quickly(&mut terminal);
        } else if index == drain {
            assert_no_write_is_lost(&mut terminal);
        }
        terminal.run(command);
    }
}
