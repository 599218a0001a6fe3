//! Creating or joining a federation widens no export without consent.

use super::{OperatedCluster, ServingCluster};
use causeway_test_mesh::{Mesh, Process, SOON};
use serde_json::json;

#[test]
fn existing_exports_reach_members_only_with_consent() {
    let mesh = Mesh::new("consent");
    let [iad, phx] = ServingCluster::start_all(&mesh, ["iad", "phx"]);
    iad.export();
    phx.export();
    iad.run("federation create").refused(&["app.iad", "--existing-exports"]);
    iad.ok("federation create --existing-exports share");
    let token = iad.ok("federation invite");
    for (flags, members) in [("", json!(["iad"])), ("--refuse iad", json!([]))] {
        let preview = phx.json(&format!("federation join {token} --dry-run {flags}"));
        let export = json!({"service": "app.phx", "to": ["*"], "members": members, "omitted": 0});
        assert_eq!(preview["exports"], json!([export]));
    }
    phx.join(&token, "").refused(&["app.phx", "nothing was changed"]);
    assert!(iad.links().is_empty());

    phx.join(&token, "--existing-exports hold").ok();
    phx.wait_call(&iad);
    export_new(&phx, "later.phx");
    iad.wait_output("services", "later.phx");
    assert!(!iad.ok("services").contains("app.phx") && !iad.calls(&phx));
    phx.ok("federation set --share-exports");
    iad.wait_call(&phx);
}

fn export_new(cluster: &OperatedCluster, service: &str) {
    cluster.ok(&format!("token create --service {service}:80"));
    cluster.ok(&format!("export {service}"));
}

#[test]
fn a_terminal_is_asked_even_if_the_token_is_piped() {
    let mesh = Mesh::new("consent-prompt");
    let [iad, phx] = ["iad", "phx"].map(|name| OperatedCluster::start(&mesh, name));
    iad.ok("federation create");
    std::fs::write(mesh.path("token"), iad.ok("federation invite")).unwrap();
    export_new(&phx, "first.phx");
    let join = |name: &str, answer: &str, meanwhile: &dyn Fn()| {
        let line = format!(
            "mkfifo {name}; python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' \
             sh -c 'causeway federation join - --context phx <token' <>{name}"
        );
        let mut terminal = Process::shell(mesh.dir(), name, &line);
        terminal.wait_log("Anything else cancels");
        meanwhile();
        std::fs::write(mesh.path(name), answer).unwrap();
        terminal.wait_exit(SOON);
        terminal.log()
    };
    assert!(join("cancelled", "\n", &|| ()).contains("nothing was changed"));
    let outdated = join("outdated", "share\n", &|| export_new(&phx, "second.phx"));
    assert!(outdated.contains("changed since the preview"), "{outdated}");
    assert!(iad.links().is_empty());
    assert!(join("shared", "share\n", &|| ()).contains("second.phx"));
    iad.wait_output("services", "second.phx");
}
