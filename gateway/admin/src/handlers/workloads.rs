//! `/v1/workloads`: the cluster's live workloads.

use crate::scope::NamespaceScope;
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::WorkloadInfo;
use causeway_gateway_state::GatewayState;
use causeway_model::{Health, NodeId};
use causeway_presence::WorkloadRow;
use std::sync::Arc;

pub(super) async fn list(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
) -> Json<Vec<WorkloadInfo>> {
    // Hold the lock only while copying pointers.
    let rows: Vec<(Arc<WorkloadRow>, Vec<NodeId>)> = state
        .workloads
        .read()
        .presence
        .workloads()
        .filter(|view| scope.contains_identity(&view.row.identity))
        .map(|view| (view.row.clone(), view.gateways))
        .collect();
    Json(rows.iter().map(|(row, gateways)| workload_to_api(row, gateways)).collect())
}

fn workload_to_api(row: &WorkloadRow, gateways: &[NodeId]) -> WorkloadInfo {
    let worst = row.services.iter().map(|service| service.health).max().unwrap_or(Health::Healthy);
    WorkloadInfo {
        id: row.workload.to_string(),
        identity: row.identity.to_string(),
        services: row.services.iter().map(|service| service.name.to_string()).collect(),
        region: row.locality.region.clone(),
        zone: row.locality.zone.clone(),
        health: worst.to_string(),
        gateways: gateways.iter().map(ToString::to_string).collect(),
        release: row.release.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{Locality, PortSet, WorkloadId};
    use causeway_presence::WorkloadService;

    #[test]
    fn a_workload_reports_the_worst_health_of_its_services() {
        let service = |name: &str, health| WorkloadService {
            name: name.parse().unwrap(),
            ports: PortSet::default(),
            health,
        };
        let mut row = WorkloadRow {
            workload: WorkloadId(7),
            identity: "spiffe://iad.mesh/ns/shop/sa/payments".parse().unwrap(),
            services: vec![service("a.b", Health::Healthy), service("c.d", Health::Draining)],
            locality: Locality { region: "r".into(), zone: "z".into() },
            weight: 1,
            overlay: Vec::new(),
            release: "0.1.0".into(),
            svid_key: [0; 32],
            older_keys: Box::default(),
            seq: 1,
            attached: true,
            member: None,
            closed_ports: Default::default(),
            instance: None,
        };
        let workload = workload_to_api(&row, &[NodeId(1)]);
        assert_eq!(
            (workload.id.as_str(), workload.health.as_str()),
            ("0000000000000007", "draining")
        );
        assert_eq!(workload.services, ["a.b", "c.d"]);
        assert_eq!(workload.gateways, ["0000000000000001"]);
        row.services.clear();
        assert_eq!(workload_to_api(&row, &[]).health, "healthy");
    }
}
