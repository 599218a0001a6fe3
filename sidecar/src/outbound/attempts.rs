//! The attempt loop: tries endpoints in turn while retrying is safe.

use super::connect::DialPlan;
use super::endpoint_selection::{NextAttempt, PeerAccess};
use super::open_stream::{self, OpenAttemptError, StreamOpener};
use super::{OutboundProxy, OutboundRoute};
use crate::access_log::AccessLogEntry;
use crate::candidates::{CandidateSelector, PeerTarget};
use crate::load_balancing::{SuspicionOutcome, endpoint_fault};
use crate::outbound_error::OutboundError;
use crate::peer::PeerConnection;
use causeway_balance::{EndpointFault, TrafficClass};
use causeway_model::Protocol;
use causeway_wire::CloseCode;
use causeway_wire::view::ServiceView;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long a connection waits for a service that is unknown or has no endpoint.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before retrying endpoints whose application was down. Doubles each round.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);

/// The result of a round of failed attempts.
struct FailedAttempts {
    /// The failure to report.
    failure: OutboundError,
    /// Every sidecar tried was reachable, but its application was down or draining.
    all_absent: bool,
}

/// The time limits of an attempt.
#[derive(Clone, Copy)]
struct AttemptLimits {
    /// The timeout for all attempts together.
    limit: Duration,
    /// When that timeout expires.
    deadline: Instant,
    /// Whether another attempt may follow.
    may_abandon: bool,
    /// There is no alternative endpoint.
    is_only_choice: bool,
    /// The timeout of one attempt while alternatives remain.
    attempt: Duration,
}

impl AttemptLimits {
    /// Whether another endpoint can be tried.
    fn has_alternatives(&self) -> bool {
        self.may_abandon && !self.is_only_choice
    }

    /// The deadline for a step that starts at `now`.
    fn until(&self, now: Instant) -> Instant {
        if self.has_alternatives() { self.deadline.min(now + self.attempt) } else { self.deadline }
    }

    /// The endpoint's fault in an attempt that started at `began`. `alive` is whether its
    /// connection is responsive.
    fn fault(&self, failure: &OutboundError, began: Instant, alive: bool) -> Option<EndpointFault> {
        let late = match failure {
            OutboundError::Timeout { .. } => alive,
            OutboundError::Refused { code, .. } => {
                CloseCode::from_code(*code) == Some(CloseCode::DeadlineExceeded)
            }
            _ => false,
        };
        // earlier attempts may have left too little time
        let fair = began.elapsed() >= self.attempt.min(self.limit) / 2;
        if late { fair.then_some(EndpointFault::Unresponsive) } else { endpoint_fault(failure) }
    }
}

impl OutboundProxy {
    /// Opens a stream with `opening`, trying other endpoints while that is safe.
    pub(crate) async fn open_with_retries<O: StreamOpener>(
        &self,
        opening: &mut O,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<O::Opened, OutboundError> {
        let limit = self.admission.limits.connect_timeout.get();
        let deadline = Instant::now() + limit;
        self.wait_for_endpoints(route, deadline).await?;
        let mut pause = INITIAL_BACKOFF;
        loop {
            let failure =
                match Box::pin(self.try_each(opening, route, access, (limit, deadline))).await {
                    Err(FailedAttempts { failure, all_absent: true }) => failure,
                    ended => return ended.map_err(|failed| failed.failure),
                };
            // during a rolling restart, all applications may be down briefly
            let now = Instant::now();
            let balancer = self.balancers.for_port(&route.service, route.port);
            let until = deadline
                .min(balancer.healthy_wait_deadline(now.into_std(), DISCOVERY_TIMEOUT).into());
            if O::UDP || now + pause >= until {
                return Err(failure);
            }
            sleep(pause).await;
            pause *= 2;
            if self.wait_for_endpoints(route, deadline).await.is_err() {
                return Err(failure);
            }
        }
    }

    /// Makes one round of attempts on different endpoints.
    async fn try_each<O: StreamOpener>(
        &self,
        opening: &mut O,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
        (limit, deadline): (Duration, Instant),
    ) -> Result<O::Opened, FailedAttempts> {
        let balancer = self.balancers.for_port(&route.service, route.port);
        let attempts = self.balancers.config.attempts;
        let mut tried = opening.avoided().to_vec();
        let mut last: Option<OutboundError> = None;
        let mut all_absent = true;
        for attempt in 1..=attempts {
            let mut next =
                self.select_endpoint(route, &balancer, (&tried, opening.session()), !O::UDP);
            if next.is_none() && attempt == 1 && !tried.is_empty() {
                tried.clear();
                next = self.select_endpoint(route, &balancer, (&tried, opening.session()), !O::UDP);
            }
            let Some(NextAttempt { peer_access, protocol, pick, is_only_choice }) = next else {
                break;
            };
            if attempt > 1 {
                self.admission.metrics.retries.inc();
                self.admission
                    .metrics
                    .balance()
                    .record_retry(last.as_ref().map_or("unknown", OutboundError::reason));
            }
            access.set_pick(pick);
            let found = protocol == Protocol::Tcp && access.http.is_some();
            access.protocol = if found { Protocol::Http } else { protocol };
            access.attempts += 1;
            let may_abandon = attempt < attempts;
            let attempt = self.balancers.config.attempt_timeout.get();
            let limits = AttemptLimits { limit, deadline, may_abandon, is_only_choice, attempt };
            // boxed, so that the state for opening is freed afterwards
            let attempt =
                Box::pin(self.attempt(opening, peer_access, limits, &mut tried, route, access));
            match attempt.await {
                Ok(opened) => return Ok(opened),
                Err(OpenAttemptError { failure, retryable: true }) => {
                    all_absent &= is_application_absent(&failure);
                    last = Some(most_informative(last, failure));
                }
                Err(OpenAttemptError { failure, .. }) => {
                    return Err(FailedAttempts { failure, all_absent: false });
                }
            }
        }
        all_absent &= last.is_some();
        Err(FailedAttempts { failure: self.explain(last, route), all_absent })
    }

    /// Makes one attempt. Adds targets that should not be retried to `tried`.
    async fn attempt<O: StreamOpener>(
        &self,
        opening: &mut O,
        peer_access: PeerAccess,
        limits: AttemptLimits,
        tried: &mut Vec<PeerTarget>,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<O::Opened, OpenAttemptError> {
        let target = peer_access.target();
        // a gateway may pick another endpoint next time, and a suspect connection may recover or be
        // replaced before the deadline
        let again = matches!(
            &peer_access,
            PeerAccess::Dial(dial, _) if matches!(dial.target, PeerTarget::Service(..))
        ) || self.pool.is_suspect(target);
        if !again {
            tried.push(target);
        }
        let peer = self.connect(peer_access, limits, route).await.map_err(|failure| {
            if limits.is_only_choice && matches!(failure, OutboundError::Timeout { .. }) {
                // the dial is still in progress and there is no alternative
                tried.retain(|tried| *tried != target);
            }
            if let (OutboundError::WrongIdentity { .. }, Some(pick)) = (&failure, access.pick()) {
                pick.record_failure(EndpointFault::Refused);
            }
            OpenAttemptError { failure, retryable: true }
        })?;
        access.dst = Some((peer.cluster, peer.instance));
        access.dst_identity = Some(peer.identity.clone());
        // now that it is connected, the service target would lead to the same peer
        let endpoint = PeerTarget::Endpoint(peer.cluster, peer.instance);
        tried.extend([target, endpoint]);
        let (began, received) = (Instant::now(), peer.received());
        let may_abandon = limits.may_abandon && opening.is_retryable();
        let opened = pin!(self.open(opening, &peer, (limits, began), route, access));
        let result =
            self.unless_unresponsive(opened, (&peer, received), access, may_abandon, route).await;
        let result = result.map_err(|attempt| self.with_names(attempt, &peer, route));
        if matches!(
            &result,
            Err(OpenAttemptError { failure: OutboundError::Unresponsive { .. }, .. })
        ) {
            // the next attempt replaces the connection
            tried.retain(|tried| *tried != target && *tried != endpoint);
        }
        if let Some(pick) = access.pick() {
            match &result {
                // a request has always sent its head
                Ok(_) => pick.record_accepted(
                    began.into_std(),
                    access.http.is_some() || access.meter.bytes().0 > 0,
                ),
                Err(OpenAttemptError { failure, .. }) => {
                    // if unread data fills the receive window, no reply can arrive
                    let alive = peer.received() != received && !peer.readers.lacks_windows();
                    limits
                        .fault(failure, began, alive)
                        .into_iter()
                        .for_each(|fault| pick.record_failure(fault));
                }
            }
        }
        result
    }

    /// Adds the service, cluster and client names to a refusal.
    fn with_names(
        &self,
        attempt: OpenAttemptError,
        peer: &PeerConnection,
        route: &OutboundRoute,
    ) -> OpenAttemptError {
        let OutboundError::Refused { code, .. } = attempt.failure else { return attempt };
        let view = route.view.borrow();
        let mut offers = view.iter().flat_map(|view| &view.offers);
        let cluster = offers.find(|offer| offer.cluster.id == peer.cluster);
        let cluster = cluster
            .map_or_else(|| peer.cluster.to_string(), |offer| offer.cluster.name.to_string());
        let (caller, instance) = (self.svid.current().id().clone(), peer.instance);
        let endpoint =
            format!("{route} of cluster {cluster} (endpoint {instance}), called by {caller},");
        OpenAttemptError { failure: OutboundError::Refused { endpoint, code }, ..attempt }
    }

    /// Opens a stream on `peer` with `opening`. While alternatives remain, the server's sidecar
    /// gets only the attempt timeout to connect, and then reports that nothing was delivered.
    async fn open<O: StreamOpener>(
        &self,
        opening: &mut O,
        peer: &Arc<PeerConnection>,
        (limits, began): (AttemptLimits, Instant),
        route: &OutboundRoute,
        access: &AccessLogEntry,
    ) -> Result<O::Opened, OpenAttemptError> {
        let until = limits.until(began);
        let begun =
            open_stream::open_halves(peer, until, limits.has_alternatives(), limits.may_abandon)
                .await?;
        let left = millis_until(until);
        let header = open_stream::header(
            &route.service,
            route.port.port,
            O::stream_protocol(access.protocol),
            left,
        );
        let opened = opening.open(begun, &header, &access.meter, limits.may_abandon);
        timeout_at(limits.deadline, opened).await.unwrap_or_else(|_| {
            let failure =
                OutboundError::Timeout { what: "the service did not respond", limit: limits.limit };
            Err(OpenAttemptError { failure, retryable: false })
        })
    }

    /// Waits up to [`DISCOVERY_TIMEOUT`] for a healthy endpoint. Also succeeds if there are only
    /// unhealthy ones then.
    pub(crate) async fn wait_for_endpoints(
        &self,
        route: &mut OutboundRoute,
        deadline: Instant,
    ) -> Result<(), OutboundError> {
        let port = route.port;
        let has_healthy = |view: &Option<Arc<ServiceView>>| {
            view.as_ref().is_some_and(|view| CandidateSelector::has_healthy(view, port))
        };
        let ill = |view: &Option<Arc<ServiceView>>| {
            view.as_ref().is_some_and(|view| {
                !CandidateSelector::has_healthy(view, port)
                    && CandidateSelector::has_unhealthy(view, port)
            })
        };
        let now = Instant::now();
        let mut until = deadline.min(now + DISCOVERY_TIMEOUT);
        if ill(&route.view.borrow()) {
            let balancer = self.balancers.for_port(&route.service, port);
            // leave time to try the unhealthy endpoints
            let half = now + deadline.saturating_duration_since(now) / 2;
            until =
                half.min(balancer.healthy_wait_deadline(now.into_std(), DISCOVERY_TIMEOUT).into());
        }
        let found = timeout_at(until, route.view.wait_for(has_healthy))
            .await
            .is_ok_and(|found| found.is_ok());
        if found || ill(&route.view.borrow()) { Ok(()) } else { Err(self.explain(None, route)) }
    }

    /// Returns the peer connection, dialing if needed. Waits only for the attempt timeout while
    /// alternatives remain.
    async fn connect(
        &self,
        peer_access: PeerAccess,
        limits: AttemptLimits,
        route: &OutboundRoute,
    ) -> Result<Arc<PeerConnection>, OutboundError> {
        let peer = match peer_access {
            PeerAccess::Connected(_, peer) => peer,
            PeerAccess::Dial(dial, class) => self.dial(dial, class, limits, route).await?,
        };
        self.check_identity(&peer, route)?;
        Ok(peer)
    }

    async fn dial(
        &self,
        dial: DialPlan,
        class: TrafficClass,
        limits: AttemptLimits,
        route: &OutboundRoute,
    ) -> Result<Arc<PeerConnection>, OutboundError> {
        let (target, cluster) = (dial.target, dial.target.cluster());
        let (began, snapshot) = (Instant::now(), self.pool.receive_snapshot(cluster, Some(target)));
        let attempt = self.balancers.config.attempt_timeout.get();
        let max_wait = if limits.is_only_choice {
            attempt
        } else {
            attempt.min(self.balancers.suspect_after(cluster))
        };
        let left = limits.deadline.saturating_duration_since(began);
        let limit = if limits.may_abandon { left.min(max_wait) } else { left };
        if let Ok(got) = timeout(limit, self.pool.get(dial, class)).await {
            return got;
        }
        // the dial continues in the background while this caller tries another endpoint
        if limit >= max_wait
            && self.balancers.record_attempt_timeout(target, began.into_std(), &snapshot)
                == SuspicionOutcome::NewlySuspected
        {
            self.probe(cluster, route);
        }
        Err(OutboundError::Timeout { what: "could not connect to any endpoint", limit })
    }

    /// Checks that the peer may serve the service *now*. The connection may have been dialed for
    /// another service, or before the allowed identities changed.
    fn check_identity(
        &self,
        peer: &PeerConnection,
        route: &OutboundRoute,
    ) -> Result<(), OutboundError> {
        let view = route.view.borrow();
        let mut offers = view.iter().flat_map(|view| &view.offers);
        if offers.any(|offer| {
            offer.cluster.id == peer.cluster && offer.identities.contains(&peer.identity)
        }) {
            return Ok(());
        }
        Err(OutboundError::WrongIdentity {
            endpoint: peer.to_string(),
            identity: peer.identity.clone(),
            service: route.service.clone(),
        })
    }

    /// The error, if it is known that no cluster offers the service or port.
    pub(crate) fn unroutable(&self, route: &OutboundRoute) -> Option<OutboundError> {
        let has_view = route.view.borrow().is_some();
        let failure = has_view.then(|| self.explain(None, route))?;
        matches!(failure, OutboundError::ServiceUnknown { .. } | OutboundError::PortUnknown { .. })
            .then_some(failure)
    }

    /// Chooses the error to report, given the `last` failure.
    fn explain(&self, last: Option<OutboundError>, route: &OutboundRoute) -> OutboundError {
        let service = route.service.clone();
        let view = route.view.borrow();
        let offers = || view.iter().flat_map(|view| &view.offers);
        let unreachable = |failure: &OutboundError| {
            matches!(
                failure,
                OutboundError::Timeout { .. }
                    | OutboundError::Unresponsive { .. }
                    | OutboundError::Connection { reason: "timed-out", .. }
            )
        };
        match last {
            Some(failure) if unreachable(&failure) && !*self.gateway_alive.borrow() => {
                OutboundError::NoGateway { service }
            }
            Some(failure) => failure,
            None if view.is_none() && !*self.gateway_alive.borrow() => {
                OutboundError::NoGateway { service }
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

/// Whether the sidecar is reachable but its application is down or draining. A replacement may be
/// starting.
fn is_application_absent(failure: &OutboundError) -> bool {
    let OutboundError::Refused { code, .. } = failure else { return false };
    matches!(CloseCode::from_code(*code), Some(CloseCode::UpstreamRefused | CloseCode::Draining))
}

/// Picks which of two failures to report. A refusal is more informative than an unreachable
/// endpoint.
fn most_informative(before: Option<OutboundError>, now: OutboundError) -> OutboundError {
    match before {
        Some(refused @ OutboundError::Refused { .. })
            if !matches!(now, OutboundError::Refused { .. }) =>
        {
            refused
        }
        _ => now,
    }
}

fn millis_until(deadline: Instant) -> u32 {
    let left = deadline.saturating_duration_since(Instant::now()).as_millis();
    // 0 would mean no deadline
    u32::try_from(left).unwrap_or(u32::MAX).max(1)
}
