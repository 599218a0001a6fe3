//! Lets a call wait for a silent endpoint if no other can take it, as TCP would.
//!
//! Gateways report such an endpoint, and an open connection shows one too. Proof of its death ends
//! every wait here.

use super::attempts::{EndpointAttempt, is_unreachable};
use super::candidates::CandidateSelector;
use super::dial::{DialPlan, EarlyUse};
use super::error::OutboundError;
use super::pool::PeerPool;
use crate::peer::{PeerConnection, PeerTarget, StreamPeer};
use crate::routing::OutboundRoute;
use causeway_balance::TrafficClass;
use causeway_model::{Defaults, PortKey, ReasonCode};
use causeway_wire::view::{MAX_SILENT_WAIT, ServiceView};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// No connection becomes suspect within this time of a stream's header.
const CHECK_DELAY: Duration = Duration::from_millis(500);
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// Without jitter. Each round may send the first data again.
const MAX_BACKLOG_PAUSE: Duration = Duration::from_secs(2);
/// How much later than a new connection an old one may respond after an outage.
const RECOVERY_GRACE: Duration = Duration::from_secs(1);

/// Suspends the connect timeout during silence, with defaults 0.3.
pub(super) struct SilentEndpoints {
    pool: PeerPool,
    selector: CandidateSelector,
    defaults: watch::Receiver<Defaults>,
    waiting: Semaphore,
}

/// Set once a call counts as waiting, with the end of its wait.
pub(super) type WaitPermit<'a> = Option<(SemaphorePermit<'a>, Instant)>;

impl SilentEndpoints {
    /// Waiting calls leave most of the sidecar's `max_connections` to other services.
    pub(super) fn new(
        pool: PeerPool,
        selector: CandidateSelector,
        defaults: watch::Receiver<Defaults>,
        max_connections: u32,
    ) -> Self {
        Self {
            pool,
            selector,
            defaults,
            waiting: Semaphore::new(max_connections.div_ceil(4) as usize),
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        *self.defaults.borrow() >= Defaults::V0_3
    }

    /// Until when the call may wait, if it may.
    fn deadline<'a>(&'a self, permit: &mut WaitPermit<'a>) -> Option<Instant> {
        self.is_enabled().then(|| self.start_waiting(permit))?
    }

    /// The same, whatever the defaults are.
    fn start_waiting<'a>(&'a self, permit: &mut WaitPermit<'a>) -> Option<Instant> {
        let now = Instant::now();
        if permit.is_none() {
            *permit = Some((self.waiting.try_acquire().ok()?, now + MAX_SILENT_WAIT));
        }
        permit.as_ref().map(|(_, deadline)| *deadline).filter(|deadline| now < *deadline)
    }

    /// The connections to the present and recent endpoints of `route`.
    fn peers(&self, route: &OutboundRoute) -> Vec<Arc<PeerConnection>> {
        let known = self.pool.balancers().for_port(&route.service, route.port).endpoints();
        self.pool.peers_where(|target| known.contains(&target))
    }

    /// Waits while the service has only silent endpoints. Returns whether one is usable then.
    pub(super) async fn wait_for_lease<'a>(
        &'a self,
        route: &OutboundRoute,
        permit: &mut WaitPermit<'a>,
    ) -> bool {
        let Some(deadline) = self.deadline(permit) else { return false };
        let mut view = route.view.clone();
        let silence = async {
            // without updates, there is nothing to wait for
            let _ = view.wait_for(|view| !has_only_silent(view.as_deref(), route.port)).await;
            // gateways do not report a single pod, or a silence from before their start
            join_all(self.peers(route).iter().map(|peer| wait_for_return(peer, route))).await;
        };
        timeout_at(deadline, silence).await.is_ok()
            && route.view.borrow().as_ref().is_some_and(|view| has_endpoint(view, route.port))
    }

    /// Pauses before the next round if silence or a backlog explains the `failure` of the last.
    pub(super) async fn wait_for_next_round<'a>(
        &'a self,
        failure: &OutboundError,
        route: &OutboundRoute,
        permit: &mut WaitPermit<'a>,
    ) -> bool {
        if let OutboundError::Backlog { .. } = failure {
            let Some(deadline) = self.start_waiting(permit) else { return false };
            let waited = MAX_SILENT_WAIT.saturating_sub(deadline - Instant::now());
            let pause = (waited / 2).clamp(ROUND_PAUSE, MAX_BACKLOG_PAUSE);
            sleep(pause.mul_f64(1.0 + rand::random::<f64>())).await;
            return true;
        }
        let is_silence = is_unreachable(failure)
            || matches!(failure, OutboundError::NoGateway { .. })
            || is_view_outdated(failure, route)
            // the endpoint has given up a handshake that the silence has delayed
            || permit.is_some() && failure.reason() == ReasonCode::ClosedByPeer;
        let may_return = is_silence
            && (crosses_link(route)
                || has_only_endpoint_changed(route)
                || self.peers(route).iter().any(|peer| peer.was_silent()));
        if !may_return || self.deadline(permit).is_none() {
            return false;
        }
        tracing::debug!("only silent endpoints are left: waiting for another round");
        sleep(ROUND_PAUSE).await;
        true
    }

    /// Starts the timeout again after a silence, at whose end all waiting calls arrive together.
    pub(super) fn extend_deadline(&self, attempt: &mut EndpointAttempt) {
        if self.is_enabled() {
            attempt.deadline = Instant::now() + attempt.limit;
        }
    }

    /// Resolves when the reply to a header that was sent at `began` is overdue.
    pub(super) async fn wait_overdue(
        &self,
        peer: &StreamPeer,
        attempt: &EndpointAttempt,
        began: Instant,
    ) {
        let Some(sidecar) = peer.sidecar() else { return sleep_until(attempt.deadline).await };
        let first_check = attempt.deadline.min(began + CHECK_DELAY);
        sidecar.readers.flow_control().wait_for_deadline(first_check).await;
        // boxed, because few calls get here
        Box::pin(self.wait_responsive(sidecar, attempt)).await;
    }

    /// Waits for the deadline of `attempt`, and while the call is in the peer's backlog. The
    /// deadline starts again after each silence, and while the path delays the call.
    async fn wait_responsive(&self, peer: &PeerConnection, attempt: &EndpointAttempt) {
        let mut deadline = attempt.deadline;
        let last_deadline = deadline + MAX_SILENT_WAIT;
        loop {
            let lost_packets = peer.connection.stats().path.lost_packets;
            let overdue = async {
                peer.readers.flow_control().wait_for_deadline(deadline).await;
                wait_for_backlog(peer).await;
            };
            tokio::select! {
                biased;
                () = peer.wait_suspect(), if self.is_enabled() => peer.wait_recovered().await,
                () = overdue => {
                    let may_wait = self.is_enabled() && deadline < last_deadline;
                    if !may_wait || !is_delayed_by_path(peer, lost_packets).await {
                        return;
                    }
                }
            }
            deadline = Instant::now() + attempt.limit;
        }
    }

    /// Resolves when the endpoint responds on another connection, but not on `peer`.
    pub(super) async fn wait_forgotten(&self, peer: &Arc<PeerConnection>, route: &OutboundRoute) {
        loop {
            peer.wait_suspect().await;
            if let Some(dial) = self.dial_plan(peer, route)
                && let Ok(other) = self.pool.get(dial, TrafficClass::Small, EarlyUse::Never).await
                && other.responds().await
                && timeout(RECOVERY_GRACE, peer.wait_recovered()).await.is_err()
                && !peer.responds().await
            {
                return tracing::debug!("the endpoint has lost the connection");
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    fn dial_plan(&self, peer: &PeerConnection, route: &OutboundRoute) -> Option<DialPlan> {
        let view = route.view.borrow().clone()?;
        let candidates = self.selector.candidates(&view, route.port, |_| 0);
        let same = candidates.iter().find(|candidate| match candidate.target {
            PeerTarget::Endpoint(cluster, instance) => {
                cluster == peer.cluster && instance == peer.instance
            }
            PeerTarget::Service(cluster, _) => cluster == peer.cluster,
        })?;
        Some(DialPlan::new(same, &route.service))
    }
}

/// Waits while `peer` delays the streams that are open. Its stream limit bounds their number.
pub(super) async fn wait_for_backlog(peer: &PeerConnection) {
    // the caller reports the timeout
    let _ = timeout(MAX_SILENT_WAIT, peer.readers.flow_control().wait_for_backlog()).await;
}

/// Whether the path to `peer` has lost more than `lost_packets`, or is silent without being suspect
/// yet. A server that gets the call enforces its timeout itself.
async fn is_delayed_by_path(peer: &PeerConnection, lost_packets: u64) -> bool {
    peer.connection.stats().path.lost_packets > lost_packets || !peer.responds().await
}

/// Waits while `route` has no endpoint, and its former endpoint `peer` does not respond.
async fn wait_for_return(peer: &Arc<PeerConnection>, route: &OutboundRoute) {
    let may_return = |view: &Arc<ServiceView>| {
        view.offers.iter().any(|offer| offer.cluster.id == peer.cluster)
            && !has_endpoint(view, route.port)
    };
    let mut view = route.view.clone();
    tokio::select! {
        biased;
        _ = view.wait_for(|view| !view.as_ref().is_some_and(may_return)) => {}
        () = peer.wait_response() => {}
    }
}

fn has_endpoint(view: &ServiceView, port: PortKey) -> bool {
    CandidateSelector::has_healthy(view, port) || CandidateSelector::has_unhealthy(view, port)
}

fn has_only_silent(view: Option<&ServiceView>, port: PortKey) -> bool {
    view.is_some_and(|view| {
        view.offers.iter().any(|offer| offer.has_silent && offer.ports.protocol(port).is_some())
            && !has_endpoint(view, port)
    })
}

/// Whether a linked cluster offers the port. The link may be down before anyone has noticed.
fn crosses_link(route: &OutboundRoute) -> bool {
    let view = route.view.borrow();
    let mut offers = view.iter().flat_map(|view| &view.offers);
    offers.any(|offer| offer.handle.is_some() && offer.ports.protocol(route.port).is_some())
}

/// Whether a listed endpoint is draining. After a silence, its successor is listed a moment later.
fn is_view_outdated(failure: &OutboundError, route: &OutboundRoute) -> bool {
    failure.reason() == ReasonCode::Draining
        && route.view.borrow().as_ref().is_some_and(|view| has_endpoint(view, route.port))
}

/// Whether the last endpoint has lost its lease during this round, or has regained it.
fn has_only_endpoint_changed(route: &OutboundRoute) -> bool {
    let view = route.view.borrow();
    let offers = view.iter().flat_map(|view| &view.offers);
    let total: u64 = offers.map(|offer| u64::from(offer.total)).sum();
    view.has_changed() && (total == 1 || has_only_silent(view.as_deref(), route.port))
}
