//! The running demo as data, for scripts.

use super::cluster::DemoCluster;
use super::mesh::DemoMesh;
use serde_json::{Value, json};

/// The directories, clusters and processes of `mesh`.
pub(super) fn describe(mesh: &DemoMesh) -> Value {
    let clusters = mesh.plan.clusters().map(|cluster| {
        json!({ "name": cluster.name(), "region": cluster.region(), "context": cluster.name() })
    });
    let gateways = mesh.gateways.iter().map(|(plan, child)| {
        json!({
            "name": plan.name(),
            "cluster": plan.cluster.name(),
            "pid": child.pid(),
            "voter": plan.is_voter(),
            "context": plan.context(),
            "admin": plan.admin(),
            "telemetry": plan.telemetry(),
        })
    });
    let sidecars = mesh.sidecars.iter().map(|(plan, child)| {
        json!({
            "name": plan.name(),
            "cluster": plan.cluster().name(),
            "service": plan.app.service(),
            "pid": child.pid(),
            "telemetry": plan.telemetry(),
        })
    });
    json!({
        "directory": mesh.env.dir.to_string_lossy(),
        "context_dir": mesh.env.contexts().to_string_lossy(),
        "fault_url": fault_url(),
        "clusters": clusters.collect::<Value>(),
        "gateways": gateways.collect::<Value>(),
        "sidecars": sidecars.collect::<Value>(),
    })
}

/// `PUT` makes payments.shop faulty, and `DELETE` repairs it.
pub(super) fn fault_url() -> String {
    format!("http://{}/fault", DemoCluster::Iad.listen_addr())
}
