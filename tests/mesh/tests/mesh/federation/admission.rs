//! Who may admit members, and what each cluster decides for itself.

use super::{OperatedCluster, ServingCluster, column, federate, wait_all_calls};
use crate::traffic::{echo, ended};
use causeway_test_mesh::Mesh;
use serde_json::json;

#[test]
fn only_admitters_decide_about_members() {
    let mesh = Mesh::new("admitters");
    let [iad, phx, lhr] = ["iad", "phx", "lhr"].map(|name| OperatedCluster::start(&mesh, name));
    iad.run("federation invite").refused(&["not a member"]);
    iad.ok("federation create");
    iad.run("federation create other").refused(&["already a member"]);
    let token = iad.ok("federation invite --label env=dev --allow-label team");
    phx.run(&format!("link accept {token}")).refused(&["causeway federation join"]);
    phx.join(&token, "--label env=prod").refused(&["env"]);
    phx.join(&token, "--label team=a").ok();
    assert_eq!(mesh.wait_member("iad", "phx", "up")["labels"], json!({"env": "dev", "team": "a"}));
    lhr.join(&token, "").refused(&["no uses left", "causeway federation invite"]);
    assert_eq!(column(&iad.json("token list"), "role"), ["federation"]);
    lhr.join(&iad.ok("federation invite --for fra"), "").refused(&["for another cluster"]);

    for command in ["invite", "remove iad", "promote phx", "demote iad", "label phx env=prod"] {
        phx.run(&format!("federation {command}")).refused(&["not an admitter"]);
    }
    iad.run("federation leave").refused(&["only admitter"]);
    iad.run("federation label phx taem-").refused(&["did you mean \"team\""]);
    iad.ok("federation label phx team- tier=1");
    iad.ok("federation promote phx");
    phx.wait_output("status", "an admitter with env=dev,tier=1");
    let token = phx.ok("federation invite");
    lhr.join(&token, "--dry-run").ok();
    iad.ok("federation demote phx");
    phx.wait_output("audit", "demote-member");
    lhr.join(&token, "").refused(&["no longer an admitter"]);

    let token = iad.ok("federation invite --uses 5");
    lhr.join(&token, "").ok();
    mesh.wait_member("iad", "lhr", "up");
    iad.ok("federation remove lhr");
    lhr.wait_output("status", "was removed");
    lhr.join(&token, "").refused(&["revoked"]);
    iad.ok("federation leave --force");
    phx.wait_output("diagnose", "without an admitter");
    phx.wait_links(&[]);
}

#[test]
fn a_cluster_refuses_a_member_for_itself() {
    let mesh = Mesh::new("refusal");
    let [iad, phx, lhr] = ServingCluster::start_all(&mesh, ["iad", "phx", "lhr"]);
    federate(&[&iad, &phx, &lhr]);
    let refused = lhr.connect(&phx);
    let unrelated = lhr.connect(&iad);
    phx.run("link remove lhr").refused(&["causeway federation refuse lhr"]);
    phx.ok("federation refuse lhr");
    ended(&refused);
    mesh.wait_member("phx", "lhr", "refused");
    mesh.wait_member("lhr", "phx", "refused-by-peer");
    assert!(!lhr.calls(&phx) && !phx.calls(&lhr));
    assert!(!lhr.ok("services").contains("us-phoenix-1"));
    lhr.wait_output("diagnose", "phx does not accept this cluster");
    echo(&unrelated).unwrap();
    phx.ok("federation accept lhr");
    wait_all_calls(&[&phx, &lhr]);
}

#[test]
fn an_admitter_cannot_give_a_members_name_to_another_cluster() {
    let mesh = Mesh::new("same-name");
    let elsewhere = Mesh::new("same-name-other");
    let [iad, phx, lhr] = ["iad", "phx", "lhr"].map(|name| OperatedCluster::start(&mesh, name));
    mesh.federate(&[&iad.cluster, &phx.cluster, &lhr.cluster]);
    let roots = phx.json("link show lhr")["roots"].clone();
    let rebuilt = OperatedCluster::start(&elsewhere, "lhr");
    let token = iad.ok("federation invite");
    rebuilt.join(&token, "").refused(&["already has the name lhr"]);

    iad.ok("federation remove lhr");
    rebuilt.join(&token, "").ok();
    mesh.wait_member("phx", "lhr", "key-changed");
    assert_eq!(phx.links(), ["iad"]);
    phx.wait_output("diagnose", "but another key");
    phx.ok("federation accept lhr");
    mesh.wait_member("phx", "lhr", "up");
    assert_ne!(phx.json("link show lhr")["roots"], roots);
}

#[test]
fn pairwise_links_stay_as_they_are() {
    let mesh = Mesh::new("pairwise");
    let [iad, phx, lhr] = ServingCluster::start_all(&mesh, ["iad", "phx", "lhr"]);
    mesh.link(&iad.cluster, &phx.cluster);
    mesh.link(&iad.cluster, &lhr.cluster);
    iad.ok("link set phx --merge shop --stale fence");
    iad.export();
    let streams = [phx.connect(&iad), lhr.connect(&iad)];
    let before = iad.ok("get links -o yaml");
    let assert_unchanged = || {
        assert_eq!(iad.ok("get links -o yaml"), before);
        streams.iter().for_each(|stream| echo(stream).unwrap());
        assert!(phx.calls(&iad) && lhr.calls(&iad));
        assert_eq!([phx.links(), lhr.links()], [["iad"], ["iad"]]);
    };
    iad.ok("federation create --existing-exports hold");
    phx.join(&iad.ok("federation invite"), "").ok();
    assert_eq!(mesh.wait_member("iad", "phx", "up")["pairwise"], true);
    assert_unchanged();
    assert!(iad.run("federation remove phx").stderr.contains("keeps its pairwise link"));
    phx.wait_output("status", "was removed");
    iad.wait_output("diagnose", "is still linked");
    assert_unchanged();

    phx.join(&iad.ok("federation invite"), "").ok();
    assert!(iad.ok("link remove phx").contains("stays linked as a member"));
    phx.wait_output("link list", "federation");
    ended(&streams[0]);
    iad.ok("federation set --share-exports");
    phx.wait_call(&iad);
}
