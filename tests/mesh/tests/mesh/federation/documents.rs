//! Membership as a document that is applied again and again.

use super::{OperatedCluster, ServingCluster};
use causeway_test_mesh::{CommandOutput, Mesh};
use serde_json::{Value, json};

fn apply(cluster: &OperatedCluster, name: &str, spec: &Value) -> CommandOutput {
    let document = json!({
        "apiVersion": "causeway/v1", "kind": "Federation", "metadata": {"name": name}, "spec": spec
    });
    let path = cluster.mesh.path("federation.json");
    std::fs::write(&path, document.to_string()).unwrap();
    let output = cluster.run(&format!("apply -f {}", path.display()));
    assert!(!format!("{output:?}").contains("cwf1_"), "{output:?}");
    output
}

#[track_caller]
fn converge(cluster: &OperatedCluster, spec: &Value, action: &str) {
    for expected in [action, "unchanged"] {
        let output = apply(cluster, "shops", spec).ok();
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn documents_create_join_configure_and_leave() {
    let mesh = Mesh::new("federation-documents");
    let [iad, phx] = ServingCluster::start_all(&mesh, ["iad", "phx"]);
    apply(&iad, "shops", &json!({})).refused(&["has no invitation"]);
    let first = json!({ "create": true, "labels": { "env": "prod" } });
    converge(&iad, &first, "created");
    apply(&iad, "other", &first).refused(&["already a member of federation shops"]);

    phx.export();
    let mut spec = json!({ "token": iad.ok("federation invite"), "mergeNamespaces": "*" });
    apply(&phx, "shop", &spec).refused(&["is to federation shops"]);
    apply(&phx, "shops", &spec).refused(&["spec.existingExports", "app.phx"]);
    spec["existingExports"] = json!("hold");
    converge(&phx, &spec, "created");
    assert_eq!(mesh.wait_member("phx", "iad", "up")["labels"], first["labels"]);
    assert_eq!(phx.json("link show iad")["merge_namespaces"], json!(["*"]));
    let stored = phx.json("get federation shops")[0].take();
    assert_eq!(stored["status"], json!({ "members": 2, "admitters": ["iad"], "heldExports": 1 }));
    converge(&phx, &stored["spec"], "unchanged");

    converge(&phx, &json!({ "existingExports": "share", "refuse": ["iad"] }), "configured");
    assert!(phx.links().is_empty());
    converge(&phx, &json!({}), "configured");
    iad.wait_call(&phx);
    let link = mesh.path("link.yaml");
    let paused =
        "{apiVersion: causeway/v1, kind: Link, metadata: {name: iad}, spec: {paused: true}}";
    std::fs::write(&link, paused).unwrap();
    phx.run(&format!("apply -f {}", link.display())).refused(&["would merge all services"]);
    let warned = apply(&phx, "shops", &json!({ "labels": { "env": "prod" }, "refuse": ["iadd"] }));
    for part in ["causeway federation label phx env=prod", "did you mean \"iad\""] {
        assert!(warned.stderr.contains(part), "{warned:?}");
    }

    iad.run("delete federation shops").refused(&["only admitter"]);
    phx.run("delete federation shop").refused(&["did you mean \"shops\""]);
    phx.ok("delete federation shops");
    iad.wait_links(&[]);

    spec["token"] = json!(iad.ok("federation invite --admitter"));
    apply(&phx, "shops", &spec).ok();
    mesh.wait_member("phx", "iad", "up");
    phx.ok("federation remove iad");
    iad.wait_links(&[]);
    apply(&iad, "shops", &first).refused(&["was removed from shops"]);
}
