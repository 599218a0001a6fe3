//! Which clusters and identities serve which services.

use causeway_gateway_state::ServiceViews;
use causeway_model::{ClusterId, ServiceName, SpiffeId};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Maximum number of services in a scan. Those with traffic are listed in any case.
const MAX_SCANNED: usize = 20_000;
/// Services looked up per hold of the state's locks.
const BATCH_SIZE: usize = 128;

/// The endpoints of a service in one cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OfferedEndpoints {
    pub(crate) cluster: ClusterId,
    pub(crate) healthy: u32,
    pub(crate) total: u32,
}

/// The offers of some services.
#[derive(Debug, Default)]
pub(crate) struct OfferIndex {
    pub(super) by_service: BTreeMap<ServiceName, Vec<OfferedEndpoints>>,
    by_identity: BTreeMap<SpiffeId, Vec<ServiceName>>,
}

impl OfferIndex {
    /// The offers of the first [`MAX_SCANNED`] services.
    pub(crate) async fn scan(services: &ServiceViews) -> Self {
        let (mut index, mut from) = (Self::default(), Bound::Unbounded);
        for _ in 0..MAX_SCANNED / BATCH_SIZE {
            let names = services.names(from.as_ref(), BATCH_SIZE);
            let Some(last) = names.last() else { break };
            from = Bound::Excluded(last.clone());
            index.load(services, names);
            tokio::task::yield_now().await;
        }
        index
    }

    /// Adds the offers of `names`.
    pub(crate) fn load(&mut self, services: &ServiceViews, mut names: Vec<ServiceName>) {
        names.sort();
        names.dedup();
        names.retain(|name| !self.by_service.contains_key(name));
        let requester = services.operator_requester();
        let batches = names.chunks(BATCH_SIZE);
        for view in batches.flat_map(|names| services.map_views(names, requester, |_, _, m| m.view))
        {
            for offer in view.offers {
                let (cluster, healthy, total) = (offer.cluster.id, offer.healthy, offer.total);
                let endpoints = OfferedEndpoints { cluster, healthy, total };
                self.by_service.entry(view.name.clone()).or_default().push(endpoints);
                for identity in offer.identities {
                    self.by_identity.entry(identity).or_default().push(view.name.clone());
                }
            }
        }
    }

    /// The clusters that offer `service`.
    pub(crate) fn of(&self, service: &ServiceName) -> &[OfferedEndpoints] {
        self.by_service.get(service).map_or(&[], Vec::as_slice)
    }

    /// The cluster of `service`, if only one offers it.
    pub(crate) fn only_cluster(&self, service: &ServiceName) -> Option<ClusterId> {
        if let [only] = self.of(service) { Some(only.cluster) } else { None }
    }

    /// The services that `identity` may serve.
    pub(crate) fn served_by(&self, identity: &SpiffeId) -> &[ServiceName] {
        self.by_identity.get(identity).map_or(&[], Vec::as_slice)
    }
}
