//! Which endpoints of a service a new stream may go to. Pure.
//!
//! Owns how near each is, and that this sidecar keeps to a few of one tier, picked by rendezvous hashing of its own instance, so that
//! other sidecars keep to others. Which of them is taken is `causeway-balance`'s, and whether a connection to it stands the pool's
//! concern.

use causeway_balance::LocalityTier;
use causeway_model::{ClusterId, Health, Locality, PortKey, ServiceHandle, WorkloadId};
use causeway_transport::OverlayDestination;
use causeway_wire::cid::rendezvous;
use causeway_wire::view::{EndpointView, Offer, ServiceView};

/// What a connection can be made to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum PeerTarget {
    /// One instance.
    Endpoint(ClusterId, WorkloadId),
    /// Whichever endpoint of a service the exporting cluster's gateway picks.
    Service(ClusterId, ServiceHandle),
}

impl PeerTarget {
    /// Its number, the same for every sidecar.
    pub(crate) fn id(self) -> u64 {
        match self {
            Self::Endpoint(_, instance) => instance.0,
            Self::Service(_, handle) => handle.0,
        }
    }

    /// The cluster that it is in.
    pub(crate) fn cluster(self) -> ClusterId {
        match self {
            Self::Endpoint(cluster, _) | Self::Service(cluster, _) => cluster,
        }
    }
}

/// What one endpoint weighs that a gateway picks for first contact.
const DEFAULT_WEIGHT: u32 = 100;

/// Somewhere a stream may go.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OfferCandidate<'a> {
    /// What to connect to.
    pub(crate) target: PeerTarget,
    /// Whose offer it is in.
    pub(crate) offer: &'a Offer,
    /// Where its first flight goes.
    pub(crate) destination: OverlayDestination,
    /// Its share of the load of its tier; at least 1.
    pub(crate) weight: u16,
    /// How near it is.
    pub(crate) tier: LocalityTier,
    /// It takes connections, by what its cluster says.
    pub(crate) healthy: bool,
}

/// Who chooses.
#[derive(Clone, Debug)]
pub(crate) struct CandidateSelector {
    /// This instance.
    pub(crate) instance: WorkloadId,
    /// Where it runs.
    pub(crate) locality: Locality,
    /// How many endpoints of a tier it keeps to.
    pub(crate) subset_size: usize,
}

impl CandidateSelector {
    /// The candidates of each tier, at most `most` that take connections, in this instance's own order. Those that take none are there
    /// in proportion: they show how well a tier is. `path` is the class of the path to a cluster.
    pub(crate) fn candidates<'a>(
        &self,
        view: &'a ServiceView,
        port: PortKey,
        path: impl Fn(ClusterId) -> u8,
    ) -> Vec<OfferCandidate<'a>> {
        let serves = |offer: &&Offer| offer.ports.protocol(port).is_some() && !offer.identities.is_empty();
        let all = view.offers.iter().filter(serves);
        let mut found: Vec<OfferCandidate<'a>> =
            all.flat_map(|offer| self.offer_candidates(offer, path(offer.cluster.id))).collect();
        if found.len() <= 1 {
            return found;
        }
        found.sort_by_key(|candidate| {
            (candidate.tier, !candidate.healthy, std::cmp::Reverse(self.rank(candidate.target)))
        });
        let mut kept = Vec::with_capacity(found.len());
        for tier in found.chunk_by(|one, next| one.tier == next.tier) {
            let healthy = tier.iter().take_while(|candidate| candidate.healthy).count();
            let (available, unhealthy) = tier.split_at(healthy);
            let subset_size = healthy.min(self.subset_size.max(1));
            let shown = (unhealthy.len() * subset_size).checked_div(healthy).unwrap_or(unhealthy.len());
            kept.extend(available.iter().take(subset_size).chain(unhealthy.iter().take(shown)).copied());
        }
        kept
    }

    /// Whether any candidate takes connections, without making them.
    pub(crate) fn has_healthy(view: &ServiceView, port: PortKey) -> bool {
        view.offers.iter().any(|offer| Self::offer_has_healthy(offer, port))
    }

    /// Whether there is a candidate that takes none by what its cluster says, but may all the same.
    pub(crate) fn has_unhealthy(view: &ServiceView, port: PortKey) -> bool {
        let unhealthy = |endpoint: &EndpointView| endpoint.health == Health::Unhealthy;
        let serves = |offer: &&Offer| offer.ports.protocol(port).is_some() && !offer.identities.is_empty();
        view.offers.iter().filter(serves).any(|offer| offer.endpoints.iter().any(unhealthy))
    }

    /// Whether any candidate in `offer` takes connections.
    pub(crate) fn offer_has_healthy(offer: &Offer, port: PortKey) -> bool {
        let takes = offer.endpoints.iter().any(|endpoint| endpoint.health == Health::Healthy);
        offer.ports.protocol(port).is_some()
            && !offer.identities.is_empty()
            && (takes || offer.handle.is_some() && offer.healthy > 0)
    }

    fn offer_candidates<'a>(&self, offer: &'a Offer, path: u8) -> impl Iterator<Item = OfferCandidate<'a>> {
        let cluster = offer.cluster.id;
        let tier = move |place: &Locality| LocalityTier {
            stale: offer.stale_for.is_some(),
            ..LocalityTier::new(&self.locality, place, path)
        };
        let known = !offer.endpoints.is_empty();
        let all = offer.healthy.saturating_mul(DEFAULT_WEIGHT);
        let any = offer.handle.filter(|_| offer.healthy > 0).map(|handle| OfferCandidate {
            target: PeerTarget::Service(cluster, handle),
            offer,
            destination: OverlayDestination::Service { cluster, handle },
            weight: if known { 1 } else { u16::try_from(all).unwrap_or(u16::MAX) },
            tier: LocalityTier { last_resort: known, ..tier(&offer.cluster.locality) },
            healthy: true,
        });
        let there = offer.endpoints.iter().filter(|endpoint| endpoint.health != Health::Draining);
        let endpoints = there.map(move |endpoint| OfferCandidate {
            target: PeerTarget::Endpoint(cluster, endpoint.instance),
            offer,
            destination: OverlayDestination::Workload(endpoint.cid),
            weight: endpoint.weight.max(1),
            tier: tier(&endpoint.locality),
            healthy: endpoint.health == Health::Healthy,
        });
        endpoints.chain(any)
    }

    fn rank(&self, target: PeerTarget) -> u64 {
        rendezvous(self.instance.0, target.id())
    }
}

#[cfg(test)]
mod tests;
