//! `/v1/status`: summary of this gateway and its registry.

use super::links::link_summary;
use crate::scope::NamespaceScope;
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::{PacketTotals, RegistryInfo, StatusResponse};
use causeway_forwarder::{DropReason, ForwarderTotals};
use causeway_gateway_state::GatewayState;
use causeway_runtime::clock::unix_secs;
use causeway_store::RegistryStatus;
use causeway_wire::view::VersionInfo;

pub(super) async fn show(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
) -> Json<StatusResponse> {
    let (attached, workloads, imports) = {
        let live = state.workloads.read();
        let imports: usize = state.links.read().values().map(|peer| peer.imports.len()).sum();
        (live.attached.len(), live.presence.workload_count(), imports)
    };
    let cluster = state.replica.cluster();
    let catalog = state.replica.catalog();
    let node = &state.replica.node;
    let registry_status = state.replica.registry.status();
    let names = state.siblings.names().into_iter();
    let not_ready = state.status.readiness_blockers();
    Json(StatusResponse {
        cluster: cluster.name.to_string(),
        cluster_id: cluster.id.get(),
        trust_domain: cluster.trust_domain.to_string(),
        node: node.id().to_string(),
        names: names.map(|(node, name)| (node.to_string(), name.to_string())).collect(),
        role: node.role().to_string(),
        release: VersionInfo::current().release,
        region: node.locality().region.clone(),
        zone: node.locality().zone.clone(),
        ready: not_ready.is_empty(),
        not_ready,
        listen: to_strings(&state.forwarder.sockets().listen),
        advertised: to_strings(node.addresses()),
        registry: registry(&registry_status),
        attached: attached as u64,
        workloads: workloads as u64,
        services: catalog.services().len() as u64,
        imports: imports as u64,
        links: catalog.links().map(|link| link_summary(&state, link)).collect(),
        // they name the services that they have harmed
        evacuations: match scope.is_limited() {
            true => Vec::new(),
            false => super::evacuations::current(&state),
        },
        federation: super::federation::view::describe(&state).summary(),
        packets: packets(&state.forwarder.totals()),
        svid_expires_at: unix_secs(node.svid().current().not_after()),
        namespaces: scope.names(),
    })
}

fn registry(status: &RegistryStatus) -> RegistryInfo {
    RegistryInfo {
        role: status.role.to_string(),
        leader: status.leader.map(|node| node.to_string()),
        writable: status.leader.is_some() && status.failure.is_none(),
        term: status.term,
        revision: status.applied.0,
        voters: to_strings(&status.voters),
        learners: to_strings(&status.learners),
    }
}

fn packets(totals: &ForwarderTotals) -> PacketTotals {
    let dropped =
        DropReason::ALL.iter().map(|&reason| (reason.reason().to_owned(), totals.dropped(reason)));
    PacketTotals {
        received: totals.packets_in,
        forwarded: totals.packets_out,
        dropped: dropped.filter(|(_, count)| *count > 0).collect(),
    }
}

pub(super) fn to_strings(values: impl IntoIterator<Item: ToString>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::tests::follower;

    #[test]
    fn a_registry_without_a_leader_is_not_writable() {
        assert!(registry(&follower()).writable);
        assert!(!registry(&RegistryStatus { leader: None, ..follower() }).writable);
        assert!(!registry(&RegistryStatus { failure: Some("disk".into()), ..follower() }).writable);
        assert_eq!(registry(&follower()).revision, 41);
    }

    #[test]
    fn zero_drop_counters_are_omitted() {
        let mut totals =
            ForwarderTotals { packets_in: 10, packets_out: 7, ..ForwarderTotals::default() };
        totals.drops[DropReason::NoPath as usize] = 3;
        let packets = packets(&totals);
        assert_eq!((packets.received, packets.forwarded), (10, 7));
        assert_eq!(packets.dropped.into_iter().collect::<Vec<_>>(), [("no-path".to_owned(), 3)]);
    }
}
