//! Converts services to their admin API form.

use causeway_api::{EndpointInfo, OfferInfo, OfferOrigin, ServiceInfo};
use causeway_catalog::Catalog;
use causeway_documents::target_clusters;
use causeway_gateway_state::{ClusterReplica, GatewayState, OfferSources, ServiceViews};
use causeway_links::MergedOffers;
use causeway_model::{ClusterId, Health, Locality, ServiceName, WorkloadId};
use causeway_wire::view::{EndpointView, Offer as Offered, ServiceView};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the service, or `None` if no cluster offers it.
pub(super) fn service(state: &GatewayState, name: &ServiceName) -> Option<ServiceInfo> {
    services(&state.replica, &state.services, std::slice::from_ref(name)).pop()
}

/// Returns the named services, omitting those without offers. Holds the state's locks, so keep
/// `names` short.
pub(super) fn services(
    replica: &ClusterReplica,
    services: &ServiceViews,
    names: &[ServiceName],
) -> Vec<ServiceInfo> {
    let own = replica.node.cluster().id;
    let read = |catalog: &Catalog, sources: &OfferSources<'_>, merged: MergedOffers| {
        let view = merged.view;
        (!view.offers.is_empty())
            .then(|| service_to_api(&view, &OfferContext::new(own, catalog, sources, &view)))
    };
    services.map_views(names, services.operator_requester(), read).into_iter().flatten().collect()
}

/// Data needed to convert an offer that the offer itself lacks.
#[derive(Debug)]
pub(super) struct OfferContext {
    own: ClusterId,
    exported_to: Vec<String>,
    zones: BTreeMap<ClusterId, BTreeSet<String>>,
}

impl OfferContext {
    pub(super) fn new(
        own: ClusterId,
        catalog: &Catalog,
        sources: &OfferSources<'_>,
        view: &ServiceView,
    ) -> Self {
        let zones_of = |cluster: ClusterId| -> BTreeSet<String> {
            if cluster == own {
                return sources
                    .presence
                    .endpoints(&view.name)
                    .map(|row| row.locality.zone.clone())
                    .collect();
            }
            let import =
                sources.peers.get(&cluster).and_then(|peer| peer.imports.by_name(&view.name));
            let localities = import.into_iter().flat_map(|import| import.localities());
            localities.map(|(locality, _)| locality.zone).collect()
        };
        Self {
            own,
            exported_to: catalog
                .export_of(&view.name)
                .map(|export| target_clusters(&export.to))
                .unwrap_or_default(),
            zones: view
                .offers
                .iter()
                .map(|offer| (offer.cluster.id, zones_of(offer.cluster.id)))
                .collect(),
        }
    }
}

pub(super) fn service_to_api(view: &ServiceView, context: &OfferContext) -> ServiceInfo {
    ServiceInfo {
        name: view.name.to_string(),
        offers: view.offers.iter().map(|offered| offer(offered, context)).collect(),
    }
}

fn offer(offered: &Offered, context: &OfferContext) -> OfferInfo {
    let cluster = &offered.cluster;
    let local = cluster.id == context.own;
    OfferInfo {
        cluster: cluster.name.to_string(),
        region: cluster.locality.region.clone(),
        zones: context.zones.get(&cluster.id).into_iter().flatten().cloned().collect(),
        ports: offered.ports.iter().map(|port| port.to_string()).collect(),
        healthy: offered.healthy,
        total: offered.total,
        origin: if local { OfferOrigin::Local } else { OfferOrigin::Imported }.into(),
        exported_to: if local { context.exported_to.clone() } else { Vec::new() },
        identities: offered.identities.iter().map(ToString::to_string).collect(),
        stale_for: offered.stale_for.map(u64::from),
        endpoints: offered.endpoints.iter().map(endpoint_view_to_api).collect(),
    }
}

fn endpoint_view_to_api(view: &EndpointView) -> EndpointInfo {
    endpoint(view.instance, &view.locality, view.health, view.weight)
}

/// Builds the API form of an endpoint.
pub(super) fn endpoint(
    instance: WorkloadId,
    locality: &Locality,
    health: Health,
    weight: u16,
) -> EndpointInfo {
    EndpointInfo {
        workload: instance.to_string(),
        region: locality.region.clone(),
        zone: locality.zone.clone(),
        health: health.to_string(),
        weight,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use causeway_model::{ClusterFacts, Epoch};
    use causeway_wire::Cid;

    /// A service with these offers.
    pub(in crate::handlers::services) fn service(
        name: &str,
        offers: Vec<OfferInfo>,
    ) -> ServiceInfo {
        ServiceInfo { name: name.to_owned(), offers }
    }

    /// An offer from `cluster` in `region`.
    pub(in crate::handlers::services) fn offer(cluster: &str, region: &str) -> OfferInfo {
        OfferInfo {
            cluster: cluster.to_owned(),
            region: region.to_owned(),
            zones: vec!["AD-1".into()],
            ports: vec!["80/tcp".into()],
            healthy: 1,
            total: 1,
            origin: "imported".into(),
            exported_to: Vec::new(),
            identities: Vec::new(),
            stale_for: None,
            endpoints: Vec::new(),
        }
    }

    fn offered(name: &str, id: u32) -> Offered {
        let cluster = ClusterFacts {
            name: name.parse().unwrap(),
            id: ClusterId::new(id).unwrap(),
            trust_domain: format!("{name}.mesh").parse().unwrap(),
            locality: Locality { region: format!("us-{name}-1"), zone: "AD-1".into() },
        };
        let endpoint = EndpointView {
            instance: WorkloadId(5),
            cid: Cid::endpoint(cluster.id, Epoch(1), 5, 0),
            locality: Locality { region: format!("us-{name}-1"), zone: "AD-2".into() },
            weight: 100,
            health: Health::Draining,
        };
        Offered {
            evacuated: Default::default(),
            policy_digest: None,
            has_silent: false,
            listing: Default::default(),
            scope: Default::default(),
            identities: vec![format!("spiffe://{name}.mesh/ns/shop/sa/payments").parse().unwrap()],
            cluster,
            handle: None,
            ports: vec!["80/http".parse().unwrap(), "53/udp".parse().unwrap()].try_into().unwrap(),
            healthy: 2,
            total: 3,
            stale_for: (id != 1).then_some(9),
            endpoints: vec![endpoint],
        }
    }

    #[test]
    fn local_and_imported_offers_are_distinguished() {
        let view = ServiceView {
            name: "payments.shop".parse().unwrap(),
            offers: vec![offered("iad", 1), offered("phx", 2)],
        };
        let zones = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let context = OfferContext {
            own: ClusterId::new(1).unwrap(),
            exported_to: vec!["*".into()],
            zones: [
                (ClusterId::new(1).unwrap(), zones(&["AD-1", "AD-2"])),
                (ClusterId::new(2).unwrap(), zones(&["AD-3"])),
            ]
            .into(),
        };
        let shown = service_to_api(&view, &context);
        let [local, imported] = shown.offers.as_slice() else { unreachable!() };
        assert_eq!((local.origin.as_str(), imported.origin.as_str()), ("local", "imported"));
        assert_eq!(
            (local.exported_to.as_slice(), imported.exported_to.len()),
            (&["*".to_owned()][..], 0)
        );
        assert_eq!(
            (&local.zones, &imported.zones),
            (&vec!["AD-1".into(), "AD-2".into()], &vec!["AD-3".into()])
        );
        assert_eq!((local.stale_for, imported.stale_for), (None, Some(9)));
        assert_eq!(local.ports, ["53/udp", "80/http"]);
        assert_eq!(local.endpoints[0].workload, "0000000000000005");
        assert_eq!(
            (local.endpoints[0].health.as_str(), local.endpoints[0].zone.as_str()),
            ("draining", "AD-2")
        );
    }
}
