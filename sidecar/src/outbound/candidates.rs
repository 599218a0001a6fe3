//! Lists the candidate endpoints for a new stream. No I/O.
//!
//! Assigns locality tiers and limits each tier to a subset, chosen by rendezvous hashing of this
//! instance's id so that sidecars use different subsets. `causeway-balance` picks among the
//! candidates.

use crate::peer::PeerTarget;
use causeway_balance::LocalityTier;
use causeway_model::{ClusterId, EvacuatedShares, Health, Locality, PortKey, WorkloadId};
use causeway_transport::OverlayDestination;
use causeway_wire::addresses::BalancingRules;
use causeway_wire::cid::rendezvous;
use causeway_wire::view::{EndpointView, Offer, ServiceView};

/// Assumed weight of each endpoint when a gateway picks for first contact.
const DEFAULT_WEIGHT: u32 = 100;

/// A possible destination for a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OfferCandidate<'a> {
    /// What to dial.
    pub(crate) target: PeerTarget,
    /// The offer that lists it.
    pub(crate) offer: &'a Offer,
    /// Destination of the QUIC first flight.
    pub(crate) destination: OverlayDestination,
    /// Its weight within its tier; at least 1.
    pub(crate) weight: u16,
    /// Its locality tier.
    pub(crate) tier: LocalityTier,
    /// Whether its cluster reports it as healthy.
    pub(crate) healthy: bool,
    /// See [`EvacuatedShares::avoidance`].
    pub(crate) avoidance: u8,
}

/// Selects this sidecar's subset of endpoints.
#[derive(Clone, Debug)]
pub(crate) struct CandidateSelector {
    /// This instance.
    pub(crate) instance: WorkloadId,
    /// This instance's locality.
    pub(crate) locality: Locality,
    /// Maximum number of healthy endpoints per tier.
    pub(crate) subset_size: usize,
}

impl CandidateSelector {
    /// Lists up to `subset_size` healthy candidates per tier, in rendezvous order. Unhealthy ones
    /// are included in proportion, so that the balancer sees each tier's health. `path` returns a
    /// cluster's path class.
    pub(crate) fn candidates<'a>(
        &self,
        view: &'a ServiceView,
        port: PortKey,
        path: impl Fn(ClusterId) -> u8,
    ) -> Vec<OfferCandidate<'a>> {
        self.candidates_under(
            BalancingRules::default(),
            EvacuatedShares::LAST_DRAW,
            view,
            port,
            path,
        )
    }

    /// Like [`Self::candidates`], under the platform's `rules`, for a call with the evacuation
    /// `draw`. The endpoints that it avoids come last, and take no place in the others' subset.
    pub(crate) fn candidates_under<'a>(
        &self,
        rules: BalancingRules,
        draw: u8,
        view: &'a ServiceView,
        port: PortKey,
        path: impl Fn(ClusterId) -> u8,
    ) -> Vec<OfferCandidate<'a>> {
        let serves =
            |offer: &&Offer| offer.ports.protocol(port).is_some() && !offer.identities.is_empty();
        let all = view.offers.iter().filter(serves);
        let mut found: Vec<OfferCandidate<'a>> = all
            .flat_map(|offer| self.offer_candidates(offer, path(offer.cluster.id), draw))
            .collect();
        if rules.ignores_zones {
            let local = found.iter_mut().filter(|candidate| candidate.offer.handle.is_none());
            local.for_each(|candidate| (candidate.tier.distance, candidate.tier.path) = (0, 0));
        }
        // a new endpoint must not displace the one that the client has affinity to
        let most = if rules.affinity_seconds > 0 { usize::MAX } else { self.subset_size.max(1) };
        if found.len() <= 1 {
            return found;
        }
        found.sort_by_key(|candidate| {
            let rank = std::cmp::Reverse(self.rank(candidate.target));
            (candidate.avoidance, candidate.tier, !candidate.healthy, rank)
        });
        let mut kept = Vec::with_capacity(found.len());
        for tier in
            found.chunk_by(|one, next| one.tier == next.tier && one.avoidance == next.avoidance)
        {
            let healthy = tier.iter().take_while(|candidate| candidate.healthy).count();
            let (available, unhealthy) = tier.split_at(healthy);
            let subset_size = healthy.min(most);
            let shown =
                (unhealthy.len() * subset_size).checked_div(healthy).unwrap_or(unhealthy.len());
            kept.extend(
                available.iter().take(subset_size).chain(unhealthy.iter().take(shown)).copied(),
            );
        }
        kept
    }

    /// Whether any candidate is healthy, without building the list.
    pub(crate) fn has_healthy(view: &ServiceView, port: PortKey) -> bool {
        view.offers.iter().any(|offer| Self::offer_has_healthy(offer, port))
    }

    /// Whether any candidate is reported unhealthy. It may still accept connections.
    pub(crate) fn has_unhealthy(view: &ServiceView, port: PortKey) -> bool {
        let unhealthy = |endpoint: &EndpointView| endpoint.health == Health::Unhealthy;
        let serves =
            |offer: &&Offer| offer.ports.protocol(port).is_some() && !offer.identities.is_empty();
        view.offers.iter().filter(serves).any(|offer| offer.endpoints.iter().any(unhealthy))
    }

    /// Whether any candidate in `offer` is healthy.
    pub(crate) fn offer_has_healthy(offer: &Offer, port: PortKey) -> bool {
        let has_healthy = offer.endpoints.iter().any(|endpoint| endpoint.health == Health::Healthy);
        offer.ports.protocol(port).is_some()
            && !offer.identities.is_empty()
            && (has_healthy || offer.handle.is_some() && offer.healthy > 0)
    }

    fn offer_candidates<'a>(
        &self,
        offer: &'a Offer,
        path: u8,
        draw: u8,
    ) -> impl Iterator<Item = OfferCandidate<'a>> {
        let cluster = offer.cluster.id;
        let tier = move |locality: &Locality| LocalityTier {
            stale: offer.stale_for.is_some(),
            ..LocalityTier::new(&self.locality, locality, path)
        };
        let whole = u8::from(offer.evacuated.avoids(None, draw));
        let avoidance =
            move |one: &EndpointView| offer.evacuated.avoidance(&one.locality.zone, draw);
        let known = !offer.endpoints.is_empty();
        let all = offer.healthy.saturating_mul(DEFAULT_WEIGHT);
        let handle = if offer.healthy > 0 { offer.handle } else { None };
        let any = handle.map(|handle| OfferCandidate {
            target: PeerTarget::Service(cluster, handle),
            offer,
            destination: OverlayDestination::Service { cluster, handle },
            weight: if known { 1 } else { u16::try_from(all).unwrap_or(u16::MAX) },
            tier: LocalityTier { last_resort: known, ..tier(&offer.cluster.locality) },
            healthy: true,
            // the gateway may pick any of its endpoints
            avoidance: offer.endpoints.iter().map(avoidance).fold(whole, u8::max),
        });
        let not_draining =
            offer.endpoints.iter().filter(|endpoint| endpoint.health != Health::Draining);
        let endpoints = not_draining.map(move |endpoint| OfferCandidate {
            target: PeerTarget::Endpoint(cluster, endpoint.instance),
            offer,
            destination: OverlayDestination::Workload(endpoint.cid),
            weight: endpoint.weight.max(1),
            tier: tier(&endpoint.locality),
            healthy: endpoint.health == Health::Healthy,
            avoidance: avoidance(endpoint),
        });
        endpoints.chain(any)
    }

    fn rank(&self, target: PeerTarget) -> u64 {
        rendezvous(self.instance.0, target.id())
    }
}

#[cfg(test)]
mod tests;
