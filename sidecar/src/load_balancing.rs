//! What this sidecar knows of the endpoints that it calls, for all services and the connections to them.
//!
//! Owns a balancer for each port of each service in use, which clusters are silent, how far they are, and what is counted of
//! all that. How one is chosen is `causeway-balance`'s; connecting, and trying again, is `outbound`'s.

mod cluster_rtt;
mod fault;
mod metrics;
mod pick;
mod port_balancer;

pub(crate) use fault::{endpoint_fault, relay_end_fault};
pub(crate) use metrics::BalanceMetrics;
pub(crate) use pick::EndpointPick;
pub(crate) use port_balancer::PortBalancer;

use crate::candidates::PeerTarget;
use crate::config::BalanceConfig;
use crate::outbound_error::OutboundError;
use crate::peer::PeerConnection;
use causeway_balance::{EndpointFault, SuspectClusters};
use causeway_model::{ClusterId, PortKey, ServiceName};
use causeway_wire::CloseCode;
use cluster_rtt::ClusterRtts;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

const LOG_TARGET: &str = "causeway_sidecar::balance";

/// The most ports of services that are remembered while no connection to them is open.
const MAX_PORT_BALANCERS: usize = 1024;
/// However far a cluster is, so many round trips to it must have passed before it is suspected.
const SUSPECT_ROUND_TRIPS: u32 = 5;

#[derive(Default)]
struct PortBalancers {
    by_service: FxHashMap<ServiceName, Vec<(PortKey, Arc<PortBalancer>)>>,
    count: usize,
}

/// The balancers of all services, and what they share.
pub(crate) struct LoadBalancers {
    pub(crate) config: BalanceConfig,
    own_cluster: ClusterId,
    /// This sidecar's own number around 1, by which its returns differ from those of others.
    return_jitter: f64,
    metrics: BalanceMetrics,
    /// Whether any gateway answers. While none does, nobody else is to blame for anything.
    gateway_alive: watch::Receiver<bool>,
    balancers: Mutex<PortBalancers>,
    suspects: Mutex<SuspicionState>,
    /// How many clusters are suspected, to be read without the lock.
    suspected: AtomicUsize,
    /// Wakes connections that wait for a cluster when one is suspected.
    suspicion_notify: Notify,
    paths: Mutex<ClusterRtts>,
}

/// Which clusters are silent, and were.
#[derive(Default)]
struct SuspicionState {
    suspects: SuspectClusters<ClusterId, PeerTarget>,
    /// When each was suspected last.
    last_suspected: FxHashMap<ClusterId, Instant>,
}

/// What was received of a cluster until now: shows later whether anything was since.
pub(crate) struct ReceiveSnapshot(Vec<(Arc<PeerConnection>, u64)>);

impl ReceiveSnapshot {
    /// Listens to `peers` from now on.
    pub(crate) fn new(peers: impl Iterator<Item = Arc<PeerConnection>>) -> Self {
        Self(
            peers
                .map(|peer| {
                    let count = peer.received();
                    (peer, count)
                })
                .collect(),
        )
    }

    /// Whether anything was heard.
    pub(crate) fn has_received(&self) -> bool {
        self.0.iter().any(|(peer, before)| peer.received() != *before)
    }
}

/// What an endpoint that did not answer means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SuspicionOutcome {
    /// It is to blame, or nobody is.
    Unchanged,
    /// Its whole cluster is suspected from now on, which was not before.
    NewlySuspected,
}

impl LoadBalancers {
    /// Nothing is known yet. `own` is this sidecar's cluster, and `random` from 0 to 1.
    pub(crate) fn new(
        config: BalanceConfig,
        own_cluster: ClusterId,
        metrics: BalanceMetrics,
        gateway_alive: watch::Receiver<bool>,
        random: f64,
    ) -> Self {
        Self {
            config,
            own_cluster,
            return_jitter: 0.8 + 0.4 * random,
            metrics,
            gateway_alive,
            balancers: Mutex::default(),
            suspects: Mutex::default(),
            suspected: AtomicUsize::new(0),
            suspicion_notify: Notify::new(),
            paths: Mutex::default(),
        }
    }

    /// What is known of the endpoints of `port` of `service`.
    pub(crate) fn for_port(&self, service: &ServiceName, port: PortKey) -> Arc<PortBalancer> {
        let mut balancers = lock(&self.balancers);
        let known = balancers
            .by_service
            .get(service)
            .and_then(|balancers| balancers.iter().find(|(of, _)| *of == port));
        if let Some((_, for_port)) = known {
            return Arc::clone(for_port);
        }
        if balancers.count >= MAX_PORT_BALANCERS {
            // whoever has a connection holds its line
            let unused = |for_port: &Arc<PortBalancer>| Arc::strong_count(for_port) == 1;
            balancers
                .by_service
                .values_mut()
                .for_each(|balancers| balancers.retain(|(_, for_port)| !unused(for_port)));
            balancers.by_service.retain(|_, balancers| !balancers.is_empty());
            balancers.count = balancers.by_service.values().map(Vec::len).sum();
        }
        let for_port = Arc::new(PortBalancer::new(
            self.config.settings(),
            self.return_jitter,
            (service, port),
            &self.metrics,
        ));
        balancers.by_service.entry(service.clone()).or_default().push((port, Arc::clone(&for_port)));
        balancers.count += 1;
        for_port
    }

    /// Whether `cluster` is this sidecar's own. Its endpoints are reached one by one, so it is never suspected as a whole.
    pub(crate) fn is_own(&self, cluster: ClusterId) -> bool {
        cluster == self.own_cluster
    }

    /// Whether `cluster` is suspected to be silent.
    pub(crate) fn is_suspect(&self, cluster: ClusterId) -> bool {
        self.suspected.load(Relaxed) > 0 && lock(&self.suspects).suspects.contains(cluster)
    }

    /// Waits until a cluster is suspected.
    pub(crate) async fn wait_for_suspicion(&self) {
        self.suspicion_notify.notified().await;
    }

    /// The class of the path to `cluster`.
    pub(crate) fn path_class(&self, cluster: ClusterId) -> u8 {
        lock(&self.paths).class(cluster)
    }

    /// Whether a connection to `cluster` should be made to learn how far it is.
    pub(crate) fn needs_measurement(&self, cluster: ClusterId) -> bool {
        lock(&self.paths).is_due(cluster, Instant::now())
    }

    /// Measures the paths to clusters by the connections that stand, now and again.
    pub(crate) fn measure(&self, peers: impl FnOnce() -> Vec<Arc<PeerConnection>>) {
        lock(&self.paths).measure(peers, Instant::now());
    }

    /// How long nothing may be heard of `cluster` before it is suspected. One that nobody knows how far it is gets an attempt's time.
    pub(crate) fn suspect_after(&self, cluster: ClusterId) -> Duration {
        let least = self.config.suspect_after.get();
        match lock(&self.paths).round_trip(cluster) {
            Some(rtt) => least.max(rtt.saturating_mul(SUSPECT_ROUND_TRIPS)),
            None if self.is_own(cluster) => least,
            None => least.max(self.config.attempt_timeout.get()),
        }
    }

    /// Something was heard of `cluster`, of its endpoint `target` if that is known.
    pub(crate) fn record_activity(&self, cluster: ClusterId, target: Option<PeerTarget>) {
        if self.suspected.load(Relaxed) == 0 {
            return;
        }
        let now = Instant::now();
        let mut state = lock(&self.suspects);
        let Some(blamed) = state.suspects.on_response(cluster, target, now) else { return };
        state.last_suspected.insert(cluster, now);
        self.update_suspect_count(&state);
        drop(state);
        tracing::info!(target: LOG_TARGET, %cluster, "a silent cluster is heard again");
        for (target, since) in blamed {
            self.record_endpoint_failure(target, EndpointFault::Unresponsive, since);
        }
    }

    /// A connection to `target` could not be made in time since `began`, and `ear` listened to its cluster meanwhile. If others of
    /// the cluster were heard, it is to blame; else the cluster is suspected.
    pub(crate) fn record_attempt_timeout(
        &self,
        target: PeerTarget,
        began: Instant,
        snapshot: &ReceiveSnapshot,
    ) -> SuspicionOutcome {
        if !*self.gateway_alive.borrow() {
            return SuspicionOutcome::Unchanged;
        }
        let cluster = target.cluster();
        if cluster == self.own_cluster || snapshot.has_received() {
            self.record_endpoint_failure(target, EndpointFault::Unresponsive, began);
            return SuspicionOutcome::Unchanged;
        }
        self.suspect(cluster, Some((target, began)))
    }

    /// Nothing was heard of `cluster` on a connection that stands, although something should have been.
    pub(crate) fn record_unresponsive(
        &self,
        cluster: ClusterId,
        snapshot: &ReceiveSnapshot,
    ) -> SuspicionOutcome {
        if cluster == self.own_cluster || !*self.gateway_alive.borrow() || snapshot.has_received() {
            return SuspicionOutcome::Unchanged;
        }
        self.suspect(cluster, None)
    }

    fn suspect(
        &self,
        cluster: ClusterId,
        record_attempt_timeout: Option<(PeerTarget, Instant)>,
    ) -> SuspicionOutcome {
        let now = Instant::now();
        let mut state = lock(&self.suspects);
        state.last_suspected.insert(cluster, now);
        if !state.suspects.suspect(cluster, record_attempt_timeout, now) {
            return SuspicionOutcome::Unchanged;
        }
        self.update_suspect_count(&state);
        drop(state);
        self.metrics.suspicions.inc();
        self.suspicion_notify.notify_waiters();
        tracing::info!(target: LOG_TARGET, %cluster, "nothing is heard of a cluster: new connections go elsewhere where they can");
        SuspicionOutcome::NewlySuspected
    }

    /// Forgets a suspicion that nobody looks after any more.
    pub(crate) fn clear_suspicion(&self, cluster: ClusterId) {
        let mut state = lock(&self.suspects);
        state.suspects.on_response(cluster, None, Instant::now());
        self.update_suspect_count(&state);
    }

    fn update_suspect_count(&self, state: &SuspicionState) {
        let count = state.suspects.len();
        self.suspected.store(count, Relaxed);
        self.metrics.suspected.set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    /// A connection to `target` that began to be made at `began` could not be, while `ear` listened to its cluster.
    pub(crate) fn record_connect_failure(
        &self,
        target: PeerTarget,
        failure: &OutboundError,
        began: Instant,
        snapshot: &ReceiveSnapshot,
    ) {
        let OutboundError::Connection { reason, .. } = failure else { return };
        if *reason != "timed-out" {
            if CloseCode::from_reason(reason).is_some_and(|code| code != CloseCode::GoingAway) {
                self.record_activity(target.cluster(), None);
            }
            if let Some(fault) = endpoint_fault(failure) {
                self.record_endpoint_failure(target, fault, began);
            }
            return;
        }
        let cluster = target.cluster();
        // what was lost while the cluster was silent says nothing
        let was_suspect =
            lock(&self.suspects).last_suspected.get(&cluster).is_some_and(|last| *last >= began);
        if *self.gateway_alive.borrow()
            && !was_suspect
            && (cluster == self.own_cluster || snapshot.has_received())
        {
            self.record_endpoint_failure(target, EndpointFault::Unresponsive, began);
        }
    }

    /// An endpoint failed for whatever it serves. What a gateway picked is no endpoint.
    fn record_endpoint_failure(&self, target: PeerTarget, fault: EndpointFault, began: Instant) {
        if matches!(target, PeerTarget::Service(..)) {
            return;
        }
        let balancers: Vec<Arc<PortBalancer>> = {
            let balancers = lock(&self.balancers);
            balancers.by_service.values().flatten().map(|(_, for_port)| Arc::clone(for_port)).collect()
        };
        for for_port in balancers {
            for_port.record_failure(target, fault, began);
        }
    }
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
