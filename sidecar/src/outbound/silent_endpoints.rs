//! Lets a call wait for a silent endpoint if no other can take it, as TCP would.
//!
//! An open connection shows that the endpoint has worked and is not known to be dead. So proof of
//! its death, or the connection's idle timeout, ends every wait here.

use super::attempts::{EndpointAttempt, is_unreachable};
use super::candidates::CandidateSelector;
use super::error::OutboundError;
use super::lost_endpoint::wait_lost;
use super::pool::PeerPool;
use crate::peer::{PeerConnection, StreamPeer};
use crate::routing::OutboundRoute;
use causeway_model::Defaults;
use causeway_wire::view::ServiceView;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// No connection becomes suspect within this time of a stream's header.
const CHECK_DELAY: Duration = Duration::from_millis(500);
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// Suspends the connect timeout during silence, with defaults 0.3.
pub(super) struct SilentEndpoints {
    pool: PeerPool,
    defaults: watch::Receiver<Defaults>,
    waiting: Semaphore,
}

/// Set once a call counts as waiting.
pub(super) type WaitPermit<'a> = Option<SemaphorePermit<'a>>;

impl SilentEndpoints {
    /// Waiting calls leave most of the sidecar's `max_connections` to other services.
    pub(super) fn new(
        pool: PeerPool,
        defaults: watch::Receiver<Defaults>,
        max_connections: u32,
    ) -> Self {
        Self { pool, defaults, waiting: Semaphore::new(max_connections.div_ceil(4) as usize) }
    }

    fn is_enabled(&self) -> bool {
        *self.defaults.borrow() >= Defaults::V0_3
    }

    /// The connections to the present and recent endpoints of `route`, if the call may wait.
    fn peers<'a>(
        &'a self,
        route: &OutboundRoute,
        permit: &mut WaitPermit<'a>,
    ) -> Vec<Arc<PeerConnection>> {
        if permit.is_none() && self.is_enabled() {
            *permit = self.waiting.try_acquire().ok();
        }
        if permit.is_none() {
            return Vec::new();
        }
        let known = self.pool.balancers().for_port(&route.service, route.port).endpoints();
        self.pool.peers_where(|target| known.contains(&target))
    }

    /// Waits while the service has no endpoint, and a former one does not respond.
    pub(super) async fn wait_for_lease<'a>(
        &'a self,
        route: &OutboundRoute,
        permit: &mut WaitPermit<'a>,
    ) {
        let mut view = route.view.clone();
        for peer in self.peers(route, permit) {
            let may_return = |view: &Arc<ServiceView>| {
                view.offers.iter().any(|offer| offer.cluster.id == peer.cluster)
                    && !CandidateSelector::has_healthy(view, route.port)
                    && !CandidateSelector::has_unhealthy(view, route.port)
            };
            tokio::select! {
                biased;
                _ = view.wait_for(|view| !view.as_ref().is_some_and(may_return)) => {}
                () = peer.wait_response() => {}
            }
        }
    }

    /// Whether silence explains the `failure` of a round. If so, pauses before the next one.
    pub(super) async fn wait_for_next_round<'a>(
        &'a self,
        failure: &OutboundError,
        route: &OutboundRoute,
        permit: &mut WaitPermit<'a>,
    ) -> bool {
        let is_silence =
            is_unreachable(failure) || matches!(failure, OutboundError::NoGateway { .. });
        if !is_silence || !self.peers(route, permit).iter().any(|peer| peer.was_silent()) {
            return false;
        }
        tracing::debug!("only silent endpoints are left: waiting for another round");
        sleep(ROUND_PAUSE).await;
        true
    }

    /// Gives an endpoint time to reply, if it has returned just before the deadline.
    pub(super) fn on_dialed(&self, attempt: &mut EndpointAttempt) {
        if self.is_enabled() {
            let least = attempt.timeout.min(attempt.limit);
            attempt.deadline = attempt.deadline.max(Instant::now() + least);
        }
    }

    /// Resolves when the reply to a header that was sent at `began` is overdue.
    pub(super) async fn wait_overdue(
        &self,
        peer: &StreamPeer,
        attempt: &EndpointAttempt,
        began: Instant,
        route: &OutboundRoute,
    ) {
        sleep_until(attempt.deadline.min(began + CHECK_DELAY)).await;
        let Some(sidecar) = peer.sidecar() else { return sleep_until(attempt.deadline).await };
        if !self.is_enabled() {
            return sleep_until(attempt.deadline).await;
        }
        // boxed, because few calls get here
        Box::pin(async {
            tokio::select! {
                () = wait_responsive(sidecar, attempt) => {}
                // a call that can move has left an earlier attempt by itself
                () = wait_lost(peer, route), if !attempt.may_abandon => {}
            }
        })
        .await;
    }
}

/// Waits for the deadline of `attempt`, which starts again after each silence.
async fn wait_responsive(peer: &PeerConnection, attempt: &EndpointAttempt) {
    let mut deadline = attempt.deadline;
    while timeout_at(deadline, peer.wait_suspect()).await.is_ok() {
        peer.wait_recovered().await;
        deadline = Instant::now() + attempt.limit;
    }
}
