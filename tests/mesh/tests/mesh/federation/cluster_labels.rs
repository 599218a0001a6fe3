//! Exports and access policies that select members by label.

use super::{OperatedCluster, ServingCluster, federate};
use crate::traffic::{echo, ended};
use causeway_test_mesh::{CommandOutput, Mesh, SOON, wait_until};

/// `iad` admits, `phx` has `env=prod` and `lhr` has `env=dev`.
fn labelled(mesh: &Mesh) -> [ServingCluster; 3] {
    let all = ServingCluster::start_all(mesh, ["iad", "phx", "lhr"]);
    federate(&all.each_ref());
    all[0].ok("federation label phx env=prod");
    all[0].ok("federation label lhr env=dev");
    all
}

fn apply(at: &OperatedCluster, kind: &str, spec: &str) -> CommandOutput {
    let file = at.mesh.path("document.yaml");
    let head = format!("apiVersion: causeway/v1\nkind: {kind}\nmetadata: {{ name: app.iad }}");
    std::fs::write(&file, format!("{head}\nspec: {{ {spec} }}\n")).unwrap();
    at.run(&format!("apply -f {}", file.display()))
}

fn apply_policy(at: &OperatedCluster, mode: &str, rules: &str) -> CommandOutput {
    apply(at, "AccessPolicy", &format!("service: app.iad, mode: {mode}, rules: [{rules}]"))
}

const DENY_DEV: &str = "{ action: allow }, { action: deny, from: [{ clusterSelector: env=dev }] }";

#[test]
fn an_export_follows_label_changes_on_open_streams() {
    let mesh = Mesh::new("export-labels");
    let [iad, phx, lhr] = labelled(&mesh);
    let from_phx = phx.connect(&iad);
    let from_lhr = lhr.connect(&iad);
    assert_eq!(iad.json("export app.iad -l env=prod")["selected"], serde_json::json!(["phx"]));
    ended(&from_lhr);
    lhr.run("federation label lhr env=prod").refused(&["admit"]);
    assert!(!lhr.calls(&iad));

    iad.ok("federation label lhr env=prod");
    let from_lhr = lhr.connect(&iad);
    echo(&from_phx).unwrap();
    iad.ok("federation label phx env-");
    println!("the stream ends {:?} after the label change", ended(&from_phx));
    wait_until(SOON, "phx no longer sees the service", || !phx.ok("services").contains("app.iad"));
    assert!(!phx.calls(&iad));

    apply(&iad, "Export", "clusterSelector: env=prod, to: [phx]").ok();
    phx.wait_call(&iad);
    echo(&from_lhr).unwrap();
    apply(&iad, "Export", "to: [phx]").ok();
    ended(&from_lhr);
}

#[test]
fn a_policy_follows_label_changes_on_open_streams() {
    let mesh = Mesh::new("policy-labels");
    let [iad, phx, lhr] = labelled(&mesh);
    let local = iad.connect(&iad);
    let from_phx = phx.connect(&iad);
    let from_lhr = lhr.connect(&iad);
    apply_policy(&iad, "dry-run", DENY_DEV).ok();
    wait_until(SOON, "the dry run reports lhr", || {
        assert!(lhr.calls(&iad) && phx.calls(&iad));
        iad.ok("policy report").contains("lhr")
    });
    assert!(!iad.ok("policy report").contains("phx"));

    apply_policy(&iad, "enforce", DENY_DEV).ok();
    ended(&from_lhr);
    echo(&from_phx).unwrap();
    let domain = phx.json("status")["trust_domain"].as_str().unwrap().to_owned();
    let test = format!("policy test --from spiffe://{domain}/ns/test/sa/app --to app.iad:80");
    iad.ok(&test);
    iad.ok("federation label phx env=dev");
    println!("the stream ends {:?} after the label change", ended(&from_phx));
    assert!(iad.run(&test).stdout.contains("rule 1 (deny)"));
    echo(&local).unwrap();
    iad.ok("federation label iad env=dev");
    ended(&local);

    apply_policy(&iad, "enforce", "{ action: allow, from: [{ clusterSelector: pci }] }").ok();
    iad.ok("federation label lhr pci=yes");
    lhr.wait_call(&iad);
    assert!(!phx.calls(&iad));
}

#[test]
fn surprising_selectors_and_held_exports_get_warnings() {
    let mesh = Mesh::new("label-warnings");
    let [iad, phx] = ServingCluster::start_all(&mesh, ["iad", "phx"]);
    mesh.link(&iad.cluster, &phx.cluster);
    iad.export();
    iad.ok("federation create --label env=prod --existing-exports hold");
    for (output, warning) in [
        (apply_policy(&iad, "dry-run", DENY_DEV), "outside the federation (phx)"),
        (apply_policy(&iad, "enforce", DENY_DEV), "no cluster matches the selector \"env=dev\""),
        (iad.run("export app.iad -l env=prdo"), "did you mean \"env=prod\""),
        (apply(&iad, "Export", "clusterSelector: env!=prdo"), "has the label \"env=prdo\""),
        (iad.run("check"), "has the label \"env=prdo\""),
        (iad.run("export app.iad"), "export app.iad --share"),
    ] {
        let text = format!("{} {}", output.stdout, output.stderr);
        assert!(Vec::from_iter(text.split_whitespace()).join(" ").contains(warning), "{text}");
    }
    iad.ok("export app.iad --to lhr");
    assert_eq!(iad.json("export app.iad --share")["to"], serde_json::json!(["lhr"]));
    assert_eq!(iad.run("export app.iad").stderr, "");
    iad.run("export other.iad --share").refused(&["not exported"]);
}
