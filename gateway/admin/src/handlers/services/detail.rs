//! Builds the detailed view of one service.

use super::view::{OfferContext, endpoint, service_to_api};
use causeway_api::{
    EndpointInfo, ExcludedOffer, OfferDetail, OfferOrigin, PathGateway, ServiceDetail, ServiceLink,
    ServiceVip,
};
use causeway_catalog::{Catalog, LinkRecord};
use causeway_forwarder::PathStatus;
use causeway_gateway_links as links;
use causeway_gateway_state::{ClusterReplica, GatewayState, OfferSources};
use causeway_links::{MergedOffers, OfferConflict};
use causeway_model::{ClusterId, GatewayFacts, Health, HostPort, NodeId, ServiceName, VipName};
use causeway_presence::WorkloadRow;
use std::time::Instant;

/// Maximum number of local endpoints listed.
const MAX_ENDPOINTS: usize = 1000;

/// Returns the details of a service, or `None` if no cluster offers it.
pub(super) async fn detail(state: &GatewayState, name: &ServiceName) -> Option<ServiceDetail> {
    let started = Instant::now();
    let own = state.replica.node.cluster().id;
    let read = |catalog: &Catalog, sources: &OfferSources<'_>, merged: MergedOffers| {
        let shown =
            service_to_api(&merged.view, &OfferContext::new(own, catalog, sources, &merged.view));
        let left_out: Vec<ExcludedOffer> =
            merged.conflicts.iter().map(|conflict| left_out(catalog, conflict)).collect();
        let endpoints: Vec<(Health, EndpointInfo)> =
            sources.presence.endpoints(name).filter_map(|row| local_endpoint(row, name)).collect();
        (catalog.revision(), shown, left_out, endpoints)
    };
    let names = std::slice::from_ref(name);
    let (revision, service, left_out, mut endpoints) =
        state.services.map_views(names, state.services.operator_requester(), read).pop()?;
    if service.offers.is_empty() && left_out.is_empty() {
        return None;
    }
    endpoints.sort_by(|(a_health, a), (b_health, b)| {
        (*a_health != Health::Healthy, &a.zone, &a.workload).cmp(&(
            *b_health != Health::Healthy,
            &b.zone,
            &b.workload,
        ))
    });
    let mut endpoints: Vec<EndpointInfo> =
        endpoints.into_iter().take(MAX_ENDPOINTS).map(|(_, endpoint)| endpoint).collect();
    let catalog = state.replica.catalog();
    let paths = state.forwarder.paths();
    let vips = vips(&state.replica, &catalog, name);
    let offers = service.offers.into_iter().map(|mut offer| {
        let link = catalog.links().find(|link| link.peer.name.as_str() == offer.cluster);
        if let Some(link) = link
            && offer.origin != OfferOrigin::Local
        {
            let across = |facts: &GatewayFacts| {
                gateway(facts, &facts.link_addrs, Some(link.peer.id), None, &paths)
            };
            let gateways = link.gateways.values().map(across).collect();
            return OfferDetail { offer, link: Some(link_to_api(state, link)), gateways };
        }
        offer.endpoints = std::mem::take(&mut endpoints);
        let here = Some(state.replica.node.id());
        let sibling =
            |facts: &GatewayFacts| gateway(facts, &facts.cluster_addrs, None, here, &paths);
        OfferDetail {
            offer,
            link: None,
            gateways: state.replica.gateways().iter().map(sibling).collect(),
        }
    });
    Some(ServiceDetail {
        name: service.name,
        node: state.replica.node.id().to_string(),
        revision: revision.0,
        vips,
        offers: offers.collect(),
        left_out,
        took_us: u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX),
    })
}

/// Returns the service's virtual addresses: the unpinned one first, then one per cluster.
fn vips(replica: &ClusterReplica, catalog: &Catalog, service: &ServiceName) -> Vec<ServiceVip> {
    let clusters =
        catalog.links().map(|link| &link.peer.name).chain([&replica.node.cluster().name]);
    let pinned = clusters
        .map(|cluster| VipName { service: service.clone(), cluster: Some(cluster.clone()) });
    let mut names: Vec<VipName> = pinned.collect();
    names.push(service.clone().into());
    names.sort_unstable();
    let shown = |name: VipName| {
        let vip = catalog.vip(&name)?;
        Some(ServiceVip { name: name.to_string(), v4: vip.v4(), v6: vip.v6() })
    };
    names.into_iter().filter_map(shown).collect()
}

fn left_out(catalog: &Catalog, conflict: &OfferConflict) -> ExcludedOffer {
    let link = catalog.link_by_id(conflict.cluster);
    ExcludedOffer {
        cluster: link
            .map_or_else(|| conflict.cluster.to_string(), |link| link.peer.name.to_string()),
        reason: conflict.reason.reason().to_owned(),
        why: conflict.reason.to_string(),
    }
}

/// Converts an endpoint of this cluster.
fn local_endpoint(row: &WorkloadRow, name: &ServiceName) -> Option<(Health, EndpointInfo)> {
    let health: Health = row.service(name)?.health;
    Some((health, endpoint(row.workload, &row.locality, health, row.weight.clamp(1, 1000))))
}

fn link_to_api(gateway_state: &GatewayState, link: &LinkRecord) -> ServiceLink {
    let (state, stale_for) = links::link_state(gateway_state, link);
    ServiceLink {
        state: state.into(),
        stale_for: stale_for.map(|silent| silent.as_secs()),
        established_at: link.established_at,
    }
}

/// Describes a gateway of `cluster`, or of the local cluster if `None`. `here` is the responding
/// gateway, which does not probe itself.
fn gateway(
    facts: &GatewayFacts,
    addrs: &[HostPort],
    cluster: Option<ClusterId>,
    here: Option<NodeId>,
    paths: &[PathStatus],
) -> PathGateway {
    if here == Some(facts.node) {
        return PathGateway {
            node: facts.node.to_string(),
            addr: None,
            answers: true,
            rtt_us: None,
        };
    }
    let path = paths.iter().find(|path| path.cluster == cluster && path.node == facts.node);
    let named = || addrs.first().map(ToString::to_string);
    PathGateway {
        node: facts.node.to_string(),
        addr: path.map(|path| path.addr.to_string()).or_else(named),
        answers: path.is_some_and(|path| path.ports_alive > 0),
        rtt_us: path.and_then(|path| path.srtt_us),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{GatewayRole, Locality};

    #[test]
    fn a_gateway_responds_if_any_port_does() {
        let facts = GatewayFacts {
            node: NodeId(3),
            role: GatewayRole::Gateway,
            locality: Locality { region: "r".into(), zone: "z".into() },
            cluster_addrs: Vec::new(),
            link_addrs: vec!["gw.example.org:7443".parse().unwrap()],
        };
        let cluster = ClusterId::new(9);
        let path = |ports_alive| PathStatus {
            cluster,
            node: NodeId(3),
            addr: "192.0.2.1:7443".parse().unwrap(),
            over_tcp: false,
            is_return_path: false,
            drops_large_packets: false,
            ports_alive,
            ports_draining: 0,
            ports: 2,
            srtt_us: Some(80_000),
        };
        let shown = |paths: &[PathStatus]| {
            gateway(&facts, &facts.link_addrs, cluster, Some(NodeId(1)), paths)
        };
        assert!(shown(&[path(1)]).answers && !shown(&[path(0)]).answers);
        let unknown = shown(&[]);
        assert_eq!(
            (unknown.addr.as_deref(), unknown.answers),
            (Some("gw.example.org:7443"), false)
        );
        let own = gateway(&facts, &[], None, Some(NodeId(3)), &[path(1)]);
        assert_eq!((own.addr, own.answers, own.rtt_us), (None, true, None));
    }
}
