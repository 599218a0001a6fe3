//! Selects the endpoint for the next attempt, and preconnects to likely later picks.

mod spill_reason;

use super::attempts::{
    AttemptRound, DISCOVERY_TIMEOUT, EndpointAttempt, FailedAttempts, is_unreachable,
};
use super::candidates::{CandidateSelector, OfferCandidate};
use super::dial::DialPlan;
use super::error::OutboundError;
use super::last_resort;
use super::pool::{PeerPool, PooledCandidate};
use crate::access_log::AccessLogEntry;
use crate::load_balancing::{ByteCounting, EndpointPick, LoadBalancers, PortBalancer};
use crate::metrics::SidecarMetrics;
use crate::peer::{LocalIngress, PeerConnection, PeerTarget};
use crate::routing::OutboundRoute;
use causeway_balance::{CallAttributes, LocalityTier, TrafficClass};
use causeway_control::BalancingWatch;
use causeway_model::{ClusterId, EvacuatedShares, Protocol, SpillReason};
use causeway_policy::route::weighted_rendezvous;
use causeway_wire::addresses::BalancingRules;
use causeway_wire::view::ServiceView;
use spill_reason::spill_reason;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Maximum number of clusters dialed at once to measure their round-trip time.
const MAX_CONCURRENT_MEASUREMENTS: usize = 3;

/// How to reach the selected endpoint.
pub(super) enum PeerAccess {
    /// Use an open connection.
    Connected(Arc<PeerConnection>),
    /// It is this ingress itself.
    InProcess(Arc<LocalIngress>),
    /// Dial a new connection.
    Dial(DialPlan, TrafficClass),
}

/// A candidate as the balancer sees it.
type BalancerCandidate = causeway_balance::EndpointCandidate<PeerTarget>;

/// The endpoint that `session` names, or else its choice among the nearest healthy ones.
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
    if let Some(named) = offered.iter().filter(|one| one.key.id() == session).find(eligible) {
        return Some(*named);
    }
    let nearest = offered.iter().filter(eligible).map(|one| one.tier).min()?;
    let near = offered.iter().filter(eligible).filter(|one| one.tier == nearest);
    weighted_rendezvous(session, near, |one| (one.key.id(), one.weight)).copied()
}

/// The `previous` endpoint, while it is usable.
fn previous_endpoint(
    previous: Option<PeerTarget>,
    offered: &[BalancerCandidate],
    balancer: &PortBalancer,
) -> Option<BalancerCandidate> {
    let previous = previous.filter(|previous| balancer.may_connect(*previous))?;
    let found = offered.iter().find(|one| one.key == previous)?;
    (found.healthy && found.reachable && !found.tried).then_some(*found)
}

fn is_usable(one: &BalancerCandidate, balancer: &PortBalancer) -> bool {
    let is_known = !one.tier.stale && !one.tier.last_resort;
    is_known && one.healthy && one.reachable && !one.tried && balancer.may_connect(one.key)
}

/// Excludes the endpoints of `cluster`, if another one has a usable endpoint.
fn leave_cluster(cluster: ClusterId, all: &mut [BalancerCandidate], balancer: &PortBalancer) {
    if all.iter().any(|one| one.key.cluster() != cluster && is_usable(one, balancer)) {
        tracing::debug!(%cluster, "avoiding a cluster that two attempts have not reached");
        all.iter_mut().for_each(|one| one.tried |= one.key.cluster() == cluster);
    }
}

/// How many of the first candidates a call may use. It only gets evacuated ones if no other works.
fn count_least_avoided(
    found: &[PooledCandidate<'_>],
    offered: &[BalancerCandidate],
    balancer: &PortBalancer,
) -> usize {
    if found.last().is_none_or(|(last, _)| last.avoidance == 0) {
        return found.len();
    }
    let first =
        offered.iter().position(|one| is_usable(one, balancer)).and_then(|at| found.get(at));
    let least = first.map_or(u8::MAX, |(first, _)| first.avoidance);
    found.partition_point(|(one, _)| one.avoidance <= least)
}

/// How many evacuations a call with `draw` follows.
fn count_evacuations(view: &ServiceView, draw: u8) -> u8 {
    let followed = view.offers.iter().flat_map(|offer| offer.evacuated.followed(draw));
    u8::try_from(followed.count()).unwrap_or(u8::MAX)
}

/// Decides which endpoint of a service gets a stream, or why there is none.
pub(super) struct EndpointPicker {
    pool: PeerPool,
    selector: CandidateSelector,
    balancers: Arc<LoadBalancers>,
    /// The platform's rules for choosing endpoints.
    balancing: BalancingWatch,
    metrics: SidecarMetrics,
    connect_timeout: Duration,
    /// Set in an ingress that is the endpoint of its backends without a sidecar.
    pub(super) ingress: OnceLock<Arc<LocalIngress>>,
}

impl EndpointPicker {
    pub(super) fn new(
        pool: PeerPool,
        selector: CandidateSelector,
        balancing: BalancingWatch,
        metrics: SidecarMetrics,
        connect_timeout: Duration,
    ) -> Self {
        Self {
            balancers: pool.balancers(),
            pool,
            selector,
            balancing,
            metrics,
            connect_timeout,
            ingress: OnceLock::new(),
        }
    }

    /// When the connect timeout of a call that starts now expires.
    pub(super) fn connect_deadline(&self) -> Instant {
        Instant::now() + self.connect_timeout
    }

    pub(super) fn balancer(&self, route: &OutboundRoute) -> Arc<PortBalancer> {
        self.balancers.for_port(&route.service, route.port)
    }

    /// The ingress in this process, if it is `target`.
    fn in_process(&self, target: PeerTarget) -> Option<&Arc<LocalIngress>> {
        self.ingress.get().filter(|ingress| ingress.target() == target)
    }

    /// The platform's rules for `route`.
    fn balancing_rules(&self, route: &OutboundRoute) -> BalancingRules {
        let rules = self.balancing.borrow().get(&route.service).copied().unwrap_or_default();
        match route.is_direct() {
            true => BalancingRules { ignores_zones: true, ..BalancingRules::default() },
            false => rules,
        }
    }

    /// The endpoints in `view` that this sidecar uses, nearest first.
    fn candidates<'a>(
        &self,
        view: &'a ServiceView,
        route: &OutboundRoute,
        rules: BalancingRules,
        draw: u8,
    ) -> Vec<OfferCandidate<'a>> {
        let path = |cluster| self.balancers.path_class(cluster);
        self.selector.candidates_under(rules, draw, view, route.port, path)
    }

    /// The endpoints that may be dialed, nearest first.
    pub(super) fn dialable<'a>(
        &self,
        view: &'a ServiceView,
        route: &OutboundRoute,
    ) -> Vec<OfferCandidate<'a>> {
        let mut found =
            self.candidates(view, route, self.balancing_rules(route), EvacuatedShares::LAST_DRAW);
        let balancer = self.balancer(route);
        found.retain(|candidate| {
            candidate.healthy
                && !self.balancers.is_suspect(candidate.target.cluster())
                && balancer.may_connect(candidate.target)
        });
        found
    }

    /// Picks the endpoint for the next attempt of `round`; `None` if none is left, or no attempt
    /// is.
    pub(super) fn pick_endpoint(
        &self,
        round: &mut AttemptRound,
        session: Option<u64>,
        counting: ByteCounting,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Option<(PeerAccess, EndpointAttempt)> {
        if round.started >= self.balancers.config.attempts {
            tracing::debug!(attempts = round.started, "no attempts are left");
            return None;
        }
        round.started += 1;
        let mut next = self.select_endpoint(round, session, counting, route, access);
        if next.is_none() && round.started == 1 && !round.tried.is_empty() {
            tracing::debug!("all endpoints were tried: choosing among them again");
            round.tried.clear();
            next = self.select_endpoint(round, session, counting, route, access);
        }
        if next.is_some()
            && let Some(failure) = &round.failure
        {
            self.metrics.proxy.retries.inc();
            self.metrics.balance.record_retry(failure.reason());
        }
        next
    }

    /// The [draw](EvacuatedShares) of an attempt. Calls with affinity keep theirs, so that they
    /// move only once. An authenticated connection and a last attempt follow no evacuation.
    fn evacuation_draw(
        &self,
        view: &ServiceView,
        round: &AttemptRound,
        session: Option<u64>,
        rules: BalancingRules,
    ) -> u8 {
        if view.offers.iter().all(|offer| offer.evacuated.is_empty())
            || round.pinned.is_some()
            || round.started >= self.balancers.config.attempts.max(2)
        {
            return u8::MAX;
        }
        let client = (rules.affinity_seconds > 0).then_some(self.selector.instance.0);
        EvacuatedShares::stable_draw(session.or(client).unwrap_or_else(rand::random))
    }

    /// Selects an untried endpoint, honoring `session` affinity, and preconnects to equally near
    /// ones. Records the pick in `access`.
    fn select_endpoint(
        &self,
        round: &AttemptRound,
        session: Option<u64>,
        counting: ByteCounting,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Option<(PeerAccess, EndpointAttempt)> {
        let AttemptRound { balancer, tried, .. } = round;
        let mut view = route.view.borrow().clone()?;
        last_resort::add_endpoints(&mut view, &round.last_resort);
        self.balancers.measure(|| self.pool.peers());
        let rules = self.balancing_rules(route);
        let draw = self.evacuation_draw(&view, round, session, rules);
        let found = self.candidates(&view, route, rules, draw);
        let class = balancer.class();
        let mut found = self.pool.with_connections(found, class);
        let has_gateway = self.balancers.has_gateway();
        if !has_gateway {
            tracing::debug!("no gateway responds: preferring endpoints with a direct path");
            self.pool.prefer_direct(&mut found, tried);
        }
        // a connection, or a client with affinity, would stay away long after the load has passed
        let may_leave_cluster =
            access.http.as_ref().is_some_and(|http| !http.is_tunnel) || route.tcp_overflow;
        let offer = |(candidate, peer): &PooledCandidate<'_>| BalancerCandidate {
            key: candidate.target,
            tier: candidate.tier,
            weight: candidate.weight,
            healthy: candidate.healthy,
            reachable: !self.balancers.is_suspect(candidate.target.cluster()),
            connected: peer.is_some() || self.in_process(candidate.target).is_some(),
            tried: tried.contains(&candidate.target),
            policy_digest: candidate.offer.policy_digest.map(|digest| digest.0),
            takes_overflow: rules.affinity_seconds == 0
                && (may_leave_cluster || self.balancers.is_own(candidate.target.cluster())),
        };
        let mut all: Vec<_> = found.iter().map(offer).collect();
        if let Some(cluster) = round.failing_cluster()
            && has_gateway
        {
            leave_cluster(cluster, &mut all, balancer);
        }
        let kept = count_least_avoided(&found, &all, balancer);
        let evacuations = if kept < all.len() { count_evacuations(&view, draw) } else { 0 };
        let found = &found[..kept];
        let offered = &all[..kept];
        let bound = session.and_then(|session| session_endpoint(session, offered, balancer));
        let affinity = Duration::from_secs(rules.affinity_seconds.into());
        let favored = (!affinity.is_zero() && session.is_none()).then(|| balancer.affinity());
        let previous = round.pinned.or_else(|| favored.as_ref()?.map(|(target, _)| target));
        let bound = previous_endpoint(previous, offered, balancer).or(bound);
        tracing::debug!(
            candidates = all.len(),
            unhealthy = offered.iter().filter(|one| !one.healthy).count(),
            unreachable = offered.iter().filter(|one| !one.reachable).count(),
            tried = offered.iter().filter(|one| one.tried).count(),
            evacuated = all.len() - kept,
            has_affinity = bound.is_some(),
            "considering endpoints"
        );
        let operation = match &access.http {
            Some(http) if offered.len() > 1 => Some(http.operation()),
            _ => None,
        };
        let pick = EndpointPick::new(
            balancer,
            bound.as_ref().map_or(offered, std::slice::from_ref),
            CallAttributes { evacuations, operation },
            counting,
        )?;
        let choice = pick.choice();
        access.spill_reason = match spill_reason(choice, offered, &all[kept..], balancer) {
            SpillReason::Other | SpillReason::Load if bound.is_some() => SpillReason::Affinity,
            reason => reason,
        };
        if let Some(mut favored) = favored {
            *favored = Instant::now().checked_add(affinity).map(|until| (choice.key, until.into()));
        }
        let is_alternative = |candidate: &BalancerCandidate| {
            candidate.healthy
                && candidate.reachable
                && !candidate.tried
                && candidate.key != choice.key
        };
        let is_only_choice = !all.iter().any(is_alternative);
        let (chosen, peer) = found.iter().find(|(candidate, _)| candidate.target == choice.key)?;
        let protocol = chosen.offer.ports.protocol(route.port).unwrap_or_default();
        let peer_access = self.peer_access(chosen, peer.as_ref(), class, route);
        if peer.is_some() {
            self.warm(found, choice.tier, balancer, route);
        }
        let attempt = EndpointAttempt {
            target: choice.key,
            limit: self.connect_timeout,
            deadline: round.deadline,
            may_abandon: round.started < self.balancers.config.attempts,
            is_only_choice,
            timeout: self.balancers.config.attempt_timeout.get(),
        };
        access.set_pick(pick);
        let detected_http = protocol == Protocol::Tcp && access.http.is_some();
        access.protocol = if detected_http { Protocol::Http } else { protocol };
        access.attempts += 1;
        Some((peer_access, attempt))
    }

    /// How to reach `chosen`. Also dials its connection for bulk traffic, if that is missing.
    fn peer_access(
        &self,
        chosen: &OfferCandidate<'_>,
        peer: Option<&Arc<PeerConnection>>,
        class: TrafficClass,
        route: &OutboundRoute,
    ) -> PeerAccess {
        let Some(peer) = peer else {
            return match self.in_process(chosen.target) {
                Some(ingress) => PeerAccess::InProcess(Arc::clone(ingress)),
                None => PeerAccess::Dial(DialPlan::new(chosen, &route.service), class),
            };
        };
        if peer.is_background(&route.service) {
            let dial = DialPlan::new(chosen, &route.service);
            return PeerAccess::Dial(dial, TrafficClass::Background);
        }
        if class == TrafficClass::Bulk
            && self.balancers.has_gateway()
            && !self.pool.has(chosen.target, class)
        {
            self.pool.warm(DialPlan::new(chosen, &route.service), class);
        }
        PeerAccess::Connected(Arc::clone(peer))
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
            let target = candidate.target;
            let tier = candidate.tier;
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

    /// Ends a `round` that has no endpoints or attempts left.
    pub(super) fn end_round(&self, round: AttemptRound, route: &OutboundRoute) -> FailedAttempts {
        let all_absent = round.all_absent && round.failure.is_some();
        FailedAttempts { failure: self.explain(round.failure, route), retryable: true, all_absent }
    }

    /// Waits for `pause` after a round in which all applications were down, as during a rolling
    /// restart. Returns whether another round should follow.
    pub(super) async fn wait_for_next_round(
        &self,
        route: &mut OutboundRoute,
        pause: Duration,
        deadline: Instant,
    ) -> bool {
        let now = Instant::now();
        let balancer = self.balancer(route);
        let until = balancer.healthy_wait_deadline(now.into_std(), DISCOVERY_TIMEOUT);
        if now + pause >= deadline.min(until.into()) {
            return false;
        }
        tracing::debug!(?pause, "all applications are down: waiting for another round");
        sleep(pause).await;
        self.wait_for_endpoints(route, deadline).await.is_ok()
    }

    /// Waits up to [`DISCOVERY_TIMEOUT`] for a healthy endpoint. Also succeeds if there are only
    /// unhealthy ones then.
    pub(super) async fn wait_for_endpoints(
        &self,
        route: &mut OutboundRoute,
        deadline: Instant,
    ) -> Result<(), OutboundError> {
        let port = route.port;
        let has_healthy = |view: &Option<Arc<ServiceView>>| {
            view.as_ref().is_some_and(|view| CandidateSelector::has_healthy(view, port))
        };
        let only_unhealthy = |view: &Option<Arc<ServiceView>>| {
            view.as_ref().is_some_and(|view| {
                !CandidateSelector::has_healthy(view, port)
                    && CandidateSelector::has_unhealthy(view, port)
            })
        };
        let now = Instant::now();
        let mut until = deadline.min(now + DISCOVERY_TIMEOUT);
        if only_unhealthy(&route.view.borrow()) {
            let balancer = self.balancer(route);
            // leave time to try the unhealthy endpoints
            let half = now + deadline.saturating_duration_since(now) / 2;
            until =
                half.min(balancer.healthy_wait_deadline(now.into_std(), DISCOVERY_TIMEOUT).into());
        }
        let found = timeout_at(until, route.view.wait_for(has_healthy))
            .await
            .is_ok_and(|found| found.is_ok());
        if !found {
            tracing::debug!(waited = ?now.elapsed(), "found no healthy endpoint");
        }
        if found || only_unhealthy(&route.view.borrow()) {
            Ok(())
        } else {
            Err(self.explain(None, route))
        }
    }

    /// The error, if it is known that no cluster offers the service or port.
    pub(super) fn unroutable(&self, route: &OutboundRoute) -> Option<OutboundError> {
        let has_view = route.view.borrow().is_some();
        let failure = has_view.then(|| self.explain(None, route))?;
        matches!(failure, OutboundError::ServiceUnknown { .. } | OutboundError::PortUnknown { .. })
            .then_some(failure)
    }

    /// Chooses the error to report, given the `last` failure.
    fn explain(&self, last: Option<OutboundError>, route: &OutboundRoute) -> OutboundError {
        let service = route.service.clone();
        // not borrowed, because the control plane locks the balancing rules before the view
        let view = route.view.borrow().clone();
        let offers = || view.iter().flat_map(|view| &view.offers);
        match last {
            Some(failure) if is_unreachable(&failure) && !self.balancers.has_gateway() => {
                OutboundError::NoGateway { service }
            }
            Some(failure) => failure,
            None if view.is_none() && !self.balancers.has_gateway() => {
                OutboundError::NoGateway { service }
            }
            None if self.balancing_rules(route).is_restricted => {
                OutboundError::EgressDenied { service }
            }
            None if offers().next().is_none() => OutboundError::ServiceUnknown { service },
            None if offers().all(|offer| offer.ports.protocol(route.port).is_none()) => {
                OutboundError::PortUnknown { service, port: route.port.port }
            }
            None => OutboundError::NoEndpoint {
                service,
                total: offers().map(|offer| offer.total).sum(),
            },
        }
    }
}
