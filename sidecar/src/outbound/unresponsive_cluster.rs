//! Detects an unresponsive cluster while a stream is being opened, and fails over to another.

use super::attempts::EndpointAttempt;
use super::candidates::CandidateSelector;
use super::dial::{DialPlan, EarlyUse};
use super::error::{OpenAttemptError, OutboundError, unresponsive};
use super::pool::{PeerPool, ProbeTargets};
use crate::access_log::AccessLogEntry;
use crate::load_balancing::{LoadBalancers, SuspicionOutcome};
use crate::peer::PeerConnection;
use crate::routing::OutboundRoute;
use causeway_balance::TrafficClass;
use causeway_model::ClusterId;
use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::Arc;
use tokio::time::{Instant, sleep, timeout};

/// Limits the waits of an attempt, and marks a cluster suspect if nothing arrives from it.
pub(super) struct ClusterFailover {
    pool: PeerPool,
    balancers: Arc<LoadBalancers>,
    selector: CandidateSelector,
}

impl ClusterFailover {
    pub(super) fn new(pool: PeerPool, selector: CandidateSelector) -> Self {
        Self { balancers: pool.balancers(), pool, selector }
    }

    /// Dials the picked endpoint, and again if it wants a background connection for the service.
    pub(super) async fn dial(
        &self,
        dial: DialPlan,
        class: TrafficClass,
        early: EarlyUse,
        attempt: &EndpointAttempt,
        route: &OutboundRoute,
    ) -> Result<Arc<PeerConnection>, OutboundError> {
        if class != TrafficClass::Background {
            let peer = self.dial_class(dial.clone(), class, early, attempt, route).await?;
            if !peer.is_background(&route.service) {
                return Ok(peer);
            }
        }
        let peer = self
            .dial_class(dial, TrafficClass::Background, EarlyUse::Never, attempt, route)
            .await?;
        // a gateway may have picked another endpoint
        if let Some(background) = peer.background.get()
            && peer.is_background(&route.service)
        {
            peer.readers.flow_control().request_background(background.dscp);
        }
        Ok(peer)
    }

    /// Waits only for the attempt timeout while alternatives remain.
    async fn dial_class(
        &self,
        dial: DialPlan,
        class: TrafficClass,
        early: EarlyUse,
        attempt: &EndpointAttempt,
        route: &OutboundRoute,
    ) -> Result<Arc<PeerConnection>, OutboundError> {
        let target = dial.target;
        let cluster = dial.target.cluster();
        let began = Instant::now();
        let snapshot = self.pool.receive_snapshot(cluster, Some(target));

        let max_wait = if attempt.is_only_choice {
            attempt.timeout
        } else {
            attempt.timeout.min(self.balancers.suspect_after(cluster))
        };
        let left = attempt.deadline.saturating_duration_since(began);
        let limit = if attempt.may_abandon { left.min(max_wait) } else { left };
        tracing::debug!(peer = %dial, ?limit, "waiting for a connection");
        if let Ok(got) = timeout(limit, self.pool.get(dial, class, early)).await {
            return got;
        }
        // the dial continues in the background while this caller tries another endpoint
        if limit >= max_wait
            && self.balancers.record_attempt_timeout(target, began.into_std(), &snapshot)
                == SuspicionOutcome::NewlySuspected
        {
            self.probe(cluster, route);
        }
        Err(attempt.dial_timeout(Instant::now()))
    }

    /// Awaits `open`, and marks the peer's cluster suspect if nothing arrives from it. Then
    /// abandons the attempt if `may_abandon`, no data was sent and another cluster is available.
    pub(super) async fn unless_unresponsive<T>(
        &self,
        mut open: Pin<&mut impl Future<Output = Result<T, OpenAttemptError>>>,
        peer: &Arc<PeerConnection>,
        received: u64,
        access: &AccessLogEntry,
        may_abandon: bool,
        route: &OutboundRoute,
    ) -> Result<T, OpenAttemptError> {
        tokio::select! {
            opened = &mut open => return opened,
            () = self.wait_cluster_suspect(peer, received, route) => {}
        }
        if may_abandon && access.meter.bytes().0 == 0 && self.has_other_cluster(peer.cluster, route)
        {
            return Err(unresponsive(peer));
        }
        open.await
    }

    /// Resolves when the peer's cluster is suspect and the peer's receive count is still
    /// `received`.
    async fn wait_cluster_suspect(
        &self,
        peer: &Arc<PeerConnection>,
        received: u64,
        route: &OutboundRoute,
    ) {
        if self.balancers.is_own(peer.cluster) {
            return pending().await;
        }
        let mut own = pin!(self.detect_unresponsive(peer, received, route));
        let mut detected = false;
        let mut suspicion = pin!(self.balancers.wait_for_suspicion());
        loop {
            tokio::select! {
                () = &mut own, if !detected => detected = true,
                () = &mut suspicion => suspicion.set(self.balancers.wait_for_suspicion()),
            }
            if peer.received() == received && self.balancers.is_suspect(peer.cluster) {
                return;
            }
        }
    }

    /// Marks the peer's cluster suspect if sent packets go unanswered for too long. Resolves only
    /// if the cluster is then suspect.
    async fn detect_unresponsive(
        &self,
        peer: &Arc<PeerConnection>,
        received: u64,
        route: &OutboundRoute,
    ) {
        let half = self.balancers.suspect_after(peer.cluster) / 2;
        let sent = peer.sent();
        sleep(half).await;
        if peer.received() != received {
            return pending().await;
        }
        let snapshot = self.pool.receive_snapshot(peer.cluster, None);
        sleep(half).await;
        if peer.received() != received || peer.sent() == sent {
            return pending().await;
        }
        if self.balancers.record_unresponsive(peer.cluster, &snapshot)
            == SuspicionOutcome::NewlySuspected
        {
            self.probe(peer.cluster, route);
        }
        if !self.balancers.is_suspect(peer.cluster) {
            pending().await
        }
    }

    /// Starts probing a suspect cluster.
    fn probe(&self, cluster: ClusterId, route: &OutboundRoute) {
        let targets = ProbeTargets {
            selector: self.selector.clone(),
            view: route.view.clone(),
            service: route.service.clone(),
            port: route.port,
        };
        self.pool.probe(cluster, targets);
    }

    /// Whether `cluster` is remote and another, non-suspect cluster has healthy endpoints.
    fn has_other_cluster(&self, cluster: ClusterId, route: &OutboundRoute) -> bool {
        if self.balancers.is_own(cluster) {
            return false;
        }
        let view = route.view.borrow();
        let mut offers = view.iter().flat_map(|view| &view.offers);
        offers.any(|offer| {
            offer.cluster.id != cluster
                && CandidateSelector::offer_has_healthy(offer, route.port)
                && !self.balancers.is_suspect(offer.cluster.id)
        })
    }
}
