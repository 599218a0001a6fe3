//! A command that keeps the previous release from starting says so, and others do not.

use super::Releases;
use crate::changes::{document, try_apply};
use causeway_test_mesh::{Mesh, SOON};
use serde_json::{Value, json};

const NOTICE: &str = "cannot start from this cluster's registry";

/// No earlier release can read it.
fn newest_feature() -> [Value; 1] {
    [document("Service", "db.shop", &json!({ "failover": true }))]
}

#[test]
fn only_the_first_change_that_ends_the_way_back_is_announced() {
    let Some(Releases { old, new }) = Releases::find("rollback_notice") else { return };
    let mut iad = old.mesh.cluster("iad").start();
    let mut restart_as = |release: &super::Release| {
        iad.gateways[0].process.terminate(SOON);
        iad.gateways[0].set_binary(&release.binary);
        iad.gateways[0].restart();
        iad.gateways[0].wait_ready();
    };
    let is_announced = |documents: &[Value], flags: &[&str]| {
        let output = try_apply(&new.mesh, documents, flags);
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        output.stderr.contains(NOTICE)
    };
    restart_as(&new);
    assert!(!is_announced(
        &[document("AccessPolicy", "a.shop", &json!({ "service": "a.shop" }))],
        &[]
    ));
    assert!(is_announced(&newest_feature(), &["--dry-run"]));
    restart_as(&old);
    restart_as(&new);
    assert!(is_announced(&newest_feature(), &[]));
    restart_as(&new);
    assert!(!is_announced(&[document("Service", "b.shop", &json!({ "failover": true }))], &[]));
}

#[test]
fn a_cluster_that_this_release_has_created_has_no_way_back_to_lose() {
    let mesh = Mesh::new("rollback-notice");
    let _iad = mesh.cluster("iad").start();
    let output = try_apply(&mesh, &newest_feature(), &[]);
    assert_eq!((output.code, output.stderr.as_str()), (Some(0), ""));
}
