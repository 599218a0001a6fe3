//! Cached endpoints of the peer services that are in use locally.

use crate::offer_validation::check_locality;
use causeway_model::{ClusterId, ServiceHandle};
use causeway_wire::cid::CidKind;
use causeway_wire::link::{Endpoints, MAX_LINK_ENDPOINTS};
use causeway_wire::view::{EndpointView, OfferDnsListing, PolicyDigest};
use std::collections::{BTreeMap, BTreeSet};

/// Valid endpoint weights.
const WEIGHTS: std::ops::RangeInclusive<u16> = 1..=1000;

/// The result of handling an endpoints frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointChange {
    /// Whether the service's endpoints changed.
    pub changed: bool,
    /// The number of endpoints dropped.
    pub dropped: usize,
    /// Whether the frame was ignored because the service is not in use.
    pub unsolicited: bool,
}

/// The endpoints of one peer's services that are in use.
///
/// Only services passed to [`Self::set_used`] are cached, which bounds the size.
#[derive(Debug)]
pub struct EndpointCache {
    peer: ClusterId,
    used: BTreeSet<ServiceHandle>,
    /// One endpoint per instance. The random half of each connection ID is 0.
    cached: BTreeMap<ServiceHandle, Endpoints>,
}

impl EndpointCache {
    /// An empty cache for the cluster `peer`.
    pub fn new(peer: ClusterId) -> Self {
        Self { peer, used: BTreeSet::new(), cached: BTreeMap::new() }
    }

    /// Sets the services in use and drops the endpoints of all others.
    pub fn set_used(&mut self, used: BTreeSet<ServiceHandle>) {
        self.cached.retain(|handle, _| used.contains(handle));
        self.used = used;
    }

    /// Stores the endpoints that the peer sent, dropping invalid ones and those over the limit.
    pub fn handle_endpoints(&mut self, frame: Endpoints) -> EndpointChange {
        let count = frame.endpoints.len();
        if !self.used.contains(&frame.handle) {
            return EndpointChange { unsolicited: true, dropped: count, changed: false };
        }
        let mut instances = BTreeSet::new();
        let endpoints: Vec<EndpointView> = frame
            .endpoints
            .into_iter()
            .filter(|endpoint| self.is_acceptable(endpoint) && instances.insert(endpoint.instance))
            .take(MAX_LINK_ENDPOINTS)
            // the client chooses the random half; clearing it makes different gateways' reports
            // equal
            .map(|endpoint| EndpointView { cid: endpoint.cid.with_random(0), ..endpoint })
            .collect();
        let mut accepted = Endpoints { endpoints, ..frame };
        accepted.listing.is_pending = false;
        for member in &mut accepted.listing.members {
            member.endpoint.take_if(|endpoint| !self.is_acceptable(endpoint));
        }
        if let Some(cached) = self.cached.get(&accepted.handle) {
            accepted.listing.complete_from(&cached.listing);
        }
        let change = EndpointChange {
            changed: self.cached.get(&frame.handle) != Some(&accepted),
            dropped: count - accepted.endpoints.len(),
            unsolicited: false,
        };
        self.cached.insert(frame.handle, accepted);
        change
    }

    /// The endpoints of `handle`; `None` until the peer has sent them.
    pub fn get(&self, handle: ServiceHandle) -> Option<&[EndpointView]> {
        self.cached.get(&handle).map(|cached| cached.endpoints.as_slice())
    }

    /// The digest that came with the endpoints of `handle`.
    pub fn policy_digest(&self, handle: ServiceHandle) -> Option<PolicyDigest> {
        self.cached.get(&handle)?.policy_digest
    }

    /// Whether the peer expects a silent endpoint of `handle` to return.
    pub fn has_silent(&self, handle: ServiceHandle) -> bool {
        self.cached.get(&handle).is_some_and(|cached| cached.has_silent)
    }

    /// Whether any endpoint of the service has a name.
    pub fn has_members(&self, handle: ServiceHandle) -> bool {
        self.cached.get(&handle).is_some_and(|cached| !cached.listing.members.is_empty())
    }

    /// The names that came with the endpoints of `handle`.
    pub fn listing(&self, handle: ServiceHandle) -> OfferDnsListing {
        match self.cached.get(&handle) {
            Some(cached) => cached.listing.clone(),
            None => OfferDnsListing { is_pending: true, ..OfferDnsListing::default() },
        }
    }

    fn is_acceptable(&self, endpoint: &EndpointView) -> bool {
        endpoint.cid.kind() == Some(CidKind::Endpoint)
            && endpoint.cid.cluster() == Some(self.peer)
            && WEIGHTS.contains(&endpoint.weight)
            && check_locality(&endpoint.locality).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{Epoch, Health, Locality, NodeId, WorkloadId};
    use causeway_wire::{Cid, CidKey};

    fn locality(zone: &str) -> Locality {
        Locality { region: "phx".into(), zone: zone.into() }
    }

    fn id(id: u32) -> ClusterId {
        ClusterId::new(id).unwrap()
    }

    fn cache() -> EndpointCache {
        let mut cache = EndpointCache::new(id(2));
        cache.set_used([ServiceHandle(1)].into());
        cache
    }

    fn endpoint(instance: u64, cluster: u32, epoch: u64, random: u64) -> EndpointView {
        let tag = CidKey::new(Epoch(epoch), [1; 16]).endpoint_tag(WorkloadId(instance));
        let cid = Cid::endpoint(id(cluster), Epoch(epoch), tag, random);
        EndpointView {
            instance: WorkloadId(instance),
            cid,
            locality: locality("a"),
            weight: 100,
            health: Health::Healthy,
        }
    }

    fn told(endpoints: Vec<EndpointView>) -> Endpoints {
        Endpoints {
            handle: ServiceHandle(1),
            endpoints,
            policy_digest: None,
            has_silent: false,
            listing: Default::default(),
        }
    }

    #[test]
    fn only_valid_endpoints_of_the_peer_are_accepted() {
        let mut cache = cache();
        let good = endpoint(1, 2, 1, 0);
        let workload = CidKey::new(Epoch(1), [1; 16]).encode(id(2), WorkloadId(9), 1);
        let bad = [
            endpoint(2, 3, 1, 1),
            EndpointView { cid: Cid::service(id(2), ServiceHandle(1), 9), ..endpoint(3, 2, 1, 1) },
            EndpointView { cid: Cid::gateway(id(2), NodeId(1), 9), ..endpoint(4, 2, 1, 1) },
            EndpointView { cid: workload, ..endpoint(9, 2, 1, 1) },
            EndpointView { cid: Cid([0; 20]), ..endpoint(5, 2, 1, 1) },
            EndpointView { weight: 0, ..endpoint(6, 2, 1, 1) },
            EndpointView { weight: 1001, ..endpoint(7, 2, 1, 1) },
            EndpointView { locality: locality(&"z".repeat(129)), ..endpoint(8, 2, 1, 1) },
            endpoint(1, 2, 1, 2),
        ];
        let change = cache.handle_endpoints(told([vec![good.clone()], bad.into()].concat()));
        assert_eq!(change, EndpointChange { changed: true, dropped: 9, unsolicited: false });
        assert_eq!(cache.get(ServiceHandle(1)).unwrap(), [good]);
    }

    #[test]
    fn the_cache_is_bounded_and_holds_only_used_services() {
        let mut cache = cache();
        let many = (0..100).map(|i| endpoint(i, 2, 1, i)).collect();
        assert_eq!(cache.handle_endpoints(told(many)).dropped, 100 - MAX_LINK_ENDPOINTS);
        let unsolicited =
            Endpoints { handle: ServiceHandle(7), ..told(vec![endpoint(1, 2, 1, 1)]) };
        assert!(cache.handle_endpoints(unsolicited).unsolicited);
        assert!(cache.get(ServiceHandle(7)).is_none());
        cache.set_used(BTreeSet::new());
        assert!(cache.get(ServiceHandle(1)).is_none());
    }

    #[test]
    fn a_new_random_part_of_a_cid_is_not_a_change() {
        let mut cache = cache();
        assert!(cache.handle_endpoints(told(Vec::new())).changed, "none is news, too");
        assert!(cache.handle_endpoints(told(vec![endpoint(1, 2, 1, 1)])).changed);
        assert!(!cache.handle_endpoints(told(vec![endpoint(1, 2, 1, 2)])).changed);
        assert!(cache.handle_endpoints(told(vec![endpoint(1, 2, 2, 3)])).changed);
    }
}
