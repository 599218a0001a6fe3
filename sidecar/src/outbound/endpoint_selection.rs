//! Selects the endpoint for the next attempt, and preconnects to likely later picks.

use super::connect::DialPlan;
use super::pool::PooledCandidate;
use super::{OutboundProxy, OutboundRoute};
use crate::candidates::PeerTarget;
use crate::load_balancing::{EndpointPick, PortBalancer};
use crate::peer::PeerConnection;
use causeway_balance::{LocalityTier, TrafficClass};
use causeway_model::{ClusterId, Protocol};
use causeway_policy::route::rendezvous;
use std::sync::Arc;

/// Maximum number of clusters dialed at once to measure their round-trip time.
const MAX_CONCURRENT_MEASUREMENTS: usize = 3;

/// How to reach the selected endpoint.
pub(super) enum PeerAccess {
    /// Use an open connection.
    Connected(PeerTarget, Arc<PeerConnection>),
    /// Dial a new connection.
    Dial(DialPlan, TrafficClass),
}

/// The endpoint selected for the next attempt.
pub(super) struct NextAttempt {
    pub(super) peer_access: PeerAccess,
    pub(super) protocol: Protocol,
    pub(super) pick: EndpointPick,
    /// There is no alternative endpoint.
    pub(super) is_only_choice: bool,
}

/// A candidate as the balancer sees it.
type BalancerCandidate = causeway_balance::EndpointCandidate<PeerTarget>;

impl PeerAccess {
    pub(super) fn target(&self) -> PeerTarget {
        match self {
            Self::Connected(target, _) => *target,
            Self::Dial(dial, _) => dial.target,
        }
    }
}

/// The endpoint for `session` among the healthy ones of the nearest tier.
fn session_endpoint(
    session: u64,
    offered: &[BalancerCandidate],
    balancer: &PortBalancer,
) -> Option<BalancerCandidate> {
    let eligible = |one: &&BalancerCandidate| {
        one.healthy
            && one.reachable
            && !one.tried
            && !one.tier.last_resort
            && balancer.may_connect(one.key)
    };
    let nearest = offered.iter().filter(eligible).map(|one| one.tier).min()?;
    let near = offered.iter().filter(eligible).filter(|one| one.tier == nearest);
    rendezvous(session, near.map(|one| (*one, one.key.id(), one.weight)))
}

impl OutboundProxy {
    /// Dials one of the nearest endpoints of `route`, unless it is connected or being dialed.
    pub(crate) fn preconnect(&self, route: &OutboundRoute) {
        let Some(view) = route.view.borrow().clone() else { return };
        let found = self
            .selector
            .candidates(&view, route.port, |cluster| self.balancers.path_class(cluster));
        let balancer = self.balancers.for_port(&route.service, route.port);
        let mut eligible = found.iter().filter(|candidate| {
            candidate.healthy
                && !self.balancers.is_suspect(candidate.target.cluster())
                && balancer.may_connect(candidate.target)
        });
        if let Some(first) = eligible.next()
            && !self.pool.has(first.target, TrafficClass::Small)
        {
            self.pool.warm(DialPlan::new(first, &route.service), TrafficClass::Small);
        }
    }

    /// Selects an untried endpoint, honoring `session` affinity, and preconnects to equally near
    /// ones. `timed` is whether bytes are counted as they are transferred.
    pub(super) fn select_endpoint(
        &self,
        route: &OutboundRoute,
        balancer: &Arc<PortBalancer>,
        (tried, session): (&[PeerTarget], Option<u64>),
        timed: bool,
    ) -> Option<NextAttempt> {
        let view = route.view.borrow().clone()?;
        self.balancers.measure(|| self.pool.peers());
        let found = self
            .selector
            .candidates(&view, route.port, |cluster| self.balancers.path_class(cluster));
        let class = balancer.class();
        let found = self.pool.with_connections(found, class);
        let offer = |(candidate, peer): &PooledCandidate<'_>| causeway_balance::EndpointCandidate {
            key: candidate.target,
            tier: candidate.tier,
            weight: candidate.weight,
            healthy: candidate.healthy,
            reachable: !self.balancers.is_suspect(candidate.target.cluster()),
            connected: peer.is_some(),
            tried: tried.contains(&candidate.target),
        };
        let offered: Vec<_> = found.iter().map(offer).collect();
        let bound = session.and_then(|session| session_endpoint(session, &offered, balancer));
        let pick = EndpointPick::new(
            balancer,
            bound.as_ref().map_or(&offered[..], std::slice::from_ref),
            timed,
        )?;
        let choice = pick.choice();
        let other = |candidate: &&causeway_balance::EndpointCandidate<PeerTarget>| {
            candidate.healthy
                && candidate.reachable
                && !candidate.tried
                && candidate.key != choice.key
        };
        let is_only_choice = !offered.iter().any(|candidate| other(&candidate));
        let (chosen, peer) = found.iter().find(|(candidate, _)| candidate.target == choice.key)?;
        let protocol = chosen.offer.ports.protocol(route.port).unwrap_or_default();
        let peer_access = match peer {
            Some(peer) => {
                if class == TrafficClass::Bulk && !self.pool.has(choice.key, class) {
                    self.pool.warm(DialPlan::new(chosen, &route.service), class);
                }
                self.warm(&found, choice.tier, balancer, route);
                PeerAccess::Connected(choice.key, Arc::clone(peer))
            }
            None => PeerAccess::Dial(DialPlan::new(chosen, &route.service), class),
        };
        Some(NextAttempt { peer_access, protocol, pick, is_only_choice })
    }

    /// Preconnects to endpoints at least as near as `chosen`, and to one endpoint of each cluster
    /// that needs a new measurement.
    fn warm(
        &self,
        found: &[PooledCandidate<'_>],
        chosen: LocalityTier,
        balancer: &PortBalancer,
        route: &OutboundRoute,
    ) {
        let mut measured: Vec<ClusterId> = Vec::new();
        for (candidate, _) in found.iter().filter(|(_, peer)| peer.is_none()) {
            let (target, tier) = (candidate.target, candidate.tier);
            if !candidate.healthy || tier.last_resort || self.balancers.is_suspect(target.cluster())
            {
                continue;
            }
            if tier > chosen {
                let as_far = chosen.distance == tier.distance && !tier.stale;
                if !as_far
                    || measured.len() >= MAX_CONCURRENT_MEASUREMENTS
                    || measured.contains(&target.cluster())
                    || !self.balancers.needs_measurement(target.cluster())
                {
                    continue;
                }
                measured.push(target.cluster());
            }
            if balancer.may_connect(target) && !self.pool.has(target, TrafficClass::Small) {
                self.pool.warm(DialPlan::new(candidate, &route.service), TrafficClass::Small);
            }
        }
    }
}
