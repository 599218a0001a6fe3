//! Earlier versions of documents, and the commands that restore or delete documents.

use super::{apply, document, route_to, try_apply};
use causeway_test_mesh::{Mesh, SOON, Service, wait_until};
use serde_json::{Value, json};

fn run(mesh: &Mesh, line: &str) -> causeway_test_mesh::CommandOutput {
    mesh.run(&Vec::from_iter(line.split(' ').chain(["--context", "iad"])))
}

fn policy(name: &str) -> Value {
    let (_, namespace) = name.split_once('.').unwrap();
    document("AccessPolicy", name, &json!({ "service": format!("pay.{namespace}") }))
}

fn latest_revision(mesh: &Mesh) -> u64 {
    mesh.json(&["history", "--context", "iad"])[0]["revision"].as_u64().unwrap()
}

#[test]
fn one_command_undoes_a_change_unless_a_later_one_would_be_lost() {
    let mesh = Mesh::new("undo");
    let _iad = mesh.cluster("iad").start();
    let stored = || run(&mesh, "get all -o yaml").ok();
    apply(&mesh, "iad", &[route_to("v1.shop")]);
    let first = stored();
    apply(&mesh, "iad", &[route_to("v2.shop"), policy("a.shop")]);
    let (second, revision) = (stored(), latest_revision(&mesh));
    let diff = run(&mesh, "history route/pay.shop --diff --limit 1").ok();
    assert!(diff.contains("by gateways at") && diff.contains("v1.shop\n+"), "{diff}");

    run(&mesh, "delete route/pay.shop").ok();
    run(&mesh, &format!("undo {revision}"))
        .refused(&["Route pay.shop has changed again", "--force"]);
    assert_eq!(run(&mesh, "undo route/pay.shop").ok(), "route/pay.shop created");
    run(&mesh, &format!("undo {revision} --dry-run")).ok();
    assert_eq!(stored(), second);
    let undone = run(&mesh, &format!("undo {revision}")).ok();
    assert_eq!(undone, "route/pay.shop configured\naccesspolicy/a.shop deleted");
    assert_eq!(stored(), first);

    apply(&mesh, "iad", &[route_to("v3.shop")]);
    run(&mesh, &format!("undo route/pay.shop --revision {revision} --force")).ok();
    assert_eq!(stored(), first);
    run(&mesh, "undo route/other.shop").refused(&["no such change"]);
    run(&mesh, "undo route pay.shop --dry-run").ok();
    run(&mesh, "undo route").refused(&["KIND/NAME"]);
}

#[test]
fn the_history_outlasts_a_crash_and_reaches_a_new_gateway() {
    let mesh = Mesh::new("history-gateways");
    let mut iad = mesh.cluster("iad").start();
    for backend in ["v1.shop", "v2.shop", "v3.shop"] {
        apply(&mesh, "iad", &[route_to(backend)]);
    }
    iad.gateways[0].process.kill();
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    let history = mesh.json(&["history", "--context", "iad"]);
    assert_eq!(history.as_array().unwrap().len(), 3);
    let admin = iad.add_at(causeway_test_mesh::loopback(), &[]).admin().to_string();
    let context = mesh.path("contexts/iad.toml");
    let at_new = ["history", "--credential", context.to_str().unwrap(), "--admin", &admin];
    wait_until(SOON, "the new gateway has it", || mesh.json(&at_new) == history);
}

#[test]
fn a_team_sees_and_undoes_only_its_own_changes() {
    let mesh = Mesh::new("history-team");
    let _iad = mesh.cluster("iad").start();
    let file = mesh.path("contexts/shop.toml");
    run(
        &mesh,
        &format!("credential create shop --role operator --namespace shop -o {}", file.display()),
    )
    .ok();
    apply(&mesh, "iad", &[policy("a.shop"), policy("a.zebra")]);
    let revision = latest_revision(&mesh).to_string();
    let as_team = |args: &[&str]| mesh.run(&[args, &["--context", "shop"]].concat());
    assert!(!as_team(&["undo", &revision]).refused(&["only 1 of the 2"]).contains("zebra"));
    as_team(&["undo", "accesspolicy/a.zebra"]).refused(&["no such change"]);
    as_team(&["undo", "accesspolicy/a.shop"]).ok();
    try_apply(&mesh, &[policy("b.shop")], &["--prune=zebra", "--context", "shop"])
        .refused(&["outside"]);
    try_apply(&mesh, &[policy("b.shop")], &["--prune=*", "--context", "shop"]).ok();
    assert_eq!(run(&mesh, "get all -o name").ok(), "accesspolicy/b.shop\naccesspolicy/a.zebra");
}

#[test]
fn pruning_deletes_only_in_the_selected_namespaces() {
    let mesh = Mesh::new("prune");
    let _iad = mesh.cluster("iad").start();
    let export = document("Export", "pay.shop", &json!({}));
    apply(&mesh, "iad", &[policy("a.shop"), policy("b.shop"), policy("a.bank"), export]);
    let prune = |flag| try_apply(&mesh, &[policy("a.shop")], &[flag, "--context", "iad"]).ok();
    let deleted =
        "accesspolicy/a.shop unchanged\naccesspolicy/b.shop deleted\nexport/pay.shop deleted";
    assert_eq!(prune("--prune"), deleted);
    // the service must not be open to other clusters for a moment
    let changes = mesh.json(&["history", "--context", "iad"]);
    assert_eq!([&changes[0]["documents"], &changes[1]["documents"]], [2, 2]);
    assert!(prune("--prune=*").ends_with("accesspolicy/a.bank deleted"));
    assert_eq!(run(&mesh, "get all -o name").ok(), "service/pay.shop\naccesspolicy/a.shop");
}

#[test]
fn saved_documents_apply_again_after_workloads_have_declared_their_ports() {
    let mesh = Mesh::new("saved-documents");
    let iad = mesh.cluster("iad").flag("--defaults", "0.3").start();
    let phx = mesh.cluster("phx").start();
    mesh.federate(&[&iad, &phx]);
    let token = run(&mesh, "token create --service pay.shop").ok();
    apply(
        &mesh,
        "iad",
        &[policy("a.shop"), route_to("pay.shop"), document("Export", "pay.shop", &json!({}))],
    );
    let saved = mesh.path("saved.yaml");
    std::fs::write(&saved, run(&mesh, "get all -o yaml").ok()).unwrap();
    let app = Service::http("ok");
    let _pay = mesh.sidecar(&iad, "pay").token(&token).serve("pay.shop:80", app.addr()).start();
    let applied = run(&mesh, &format!("apply -f {}", saved.display())).ok();
    assert!(applied.lines().all(|line| line.ends_with(" unchanged")), "{applied}");
    assert!(run(&mesh, "get service pay.shop").ok().contains("80"));
}

#[test]
fn kubernetes_objects_apply_like_their_documents() {
    let mesh = Mesh::new("kubernetes-form");
    let _iad = mesh.cluster("iad").start();
    let list = |service: &str| {
        let object = json!({
            "apiVersion": "causeway.mesh/v1", "kind": "AccessPolicy",
            "spec": { "service": service },
            "metadata": { "name": "a", "namespace": "shop", "uid": "1" }, "status": {},
        });
        [json!({ "apiVersion": "v1", "kind": "List", "items": [object] })]
    };
    assert_eq!(apply(&mesh, "iad", &list("pay")), "accesspolicy/a.shop created");
    assert_eq!(apply(&mesh, "iad", &[policy("a.shop")]), "accesspolicy/a.shop unchanged");
    let error = try_apply(&mesh, &list("PAY"), &["--check"]).refused(&["spec.service"]);
    let text = std::fs::read_to_string(mesh.path("documents.json")).unwrap();
    let line = text.lines().position(|line| line.contains("PAY")).unwrap() + 1;
    assert!(error.contains(&format!("documents.json:{line}:")), "{error}");
}
