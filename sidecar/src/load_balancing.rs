//! Load balancing state for all outbound services.
//!
//! Holds one balancer per service port in use, the suspect clusters, round-trip times to clusters,
//! and their metrics. The algorithm is in `causeway-balance`; dialing and retries are in
//! `outbound`.

mod cluster_rtt;
mod fault;
mod outcome;
mod pick;
mod port_balancer;

pub(crate) use fault::connection_fault;
pub(crate) use outcome::{refusal_outcome, status_outcome};
pub(crate) use pick::{ByteCounting, EndpointPick};
pub(crate) use port_balancer::{DETECTION_TIMEOUT, PortBalancer};

use crate::config::BalanceConfig;
use crate::metrics::BalanceMetrics;
use crate::peer::{PeerConnection, PeerTarget};
use causeway_balance::{EndpointFault, SuspectClusters};
use causeway_model::{ClusterId, PortKey, ReasonCode, ServiceName};
use causeway_wire::CloseCode;
use cluster_rtt::ClusterRtts;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// Number of port balancers above which the unused ones are dropped.
const MAX_PORT_BALANCERS: usize = 1024;
/// Minimum number of round trips before a cluster can become suspect.
const SUSPECT_ROUND_TRIPS: u32 = 5;

#[derive(Default)]
struct PortBalancers {
    by_service: FxHashMap<ServiceName, Vec<(PortKey, Arc<PortBalancer>)>>,
    count: usize,
}

/// The balancers of all services and their shared state.
pub(crate) struct LoadBalancers {
    pub(crate) config: BalanceConfig,
    own_cluster: ClusterId,
    /// Random factor near 1, so that sidecars return to a recovered locality at different rates.
    return_jitter: f64,
    metrics: BalanceMetrics,
    /// Whether any gateway is reachable. While none is, timeouts are not held against endpoints or
    /// clusters.
    gateway_alive: watch::Receiver<bool>,
    balancers: Mutex<PortBalancers>,
    suspects: Mutex<SuspicionState>,
    /// Number of suspect clusters, readable without the lock.
    suspected: AtomicUsize,
    /// Wakes waiting connections when a cluster becomes suspect.
    suspicion_notify: Notify,
    paths: Mutex<ClusterRtts>,
}

/// Clusters that are or were suspect.
#[derive(Default)]
struct SuspicionState {
    suspects: SuspectClusters<ClusterId, PeerTarget>,
    /// When each cluster was last suspect.
    last_suspected: FxHashMap<ClusterId, Instant>,
}

/// Receive counters of a cluster's peers, used to detect later whether anything arrived.
pub(crate) struct ReceiveSnapshot(Vec<(Arc<PeerConnection>, u64)>);

impl ReceiveSnapshot {
    /// Takes a snapshot of `peers`.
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

    /// Whether anything was received since the snapshot.
    pub(crate) fn has_received(&self) -> bool {
        self.0.iter().any(|(peer, before)| peer.received() != *before)
    }
}

/// The effect of a timeout on the cluster's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SuspicionOutcome {
    /// The cluster's status did not change.
    Unchanged,
    /// The whole cluster has just become suspect.
    NewlySuspected,
}

impl LoadBalancers {
    /// `own` is this sidecar's cluster; `random` is between 0 and 1.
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

    /// Whether any gateway is reachable.
    pub(crate) fn has_gateway(&self) -> bool {
        *self.gateway_alive.borrow()
    }

    /// Returns the balancer for `port` of `service`, creating it if needed.
    pub(crate) fn for_port(&self, service: &ServiceName, port: PortKey) -> Arc<PortBalancer> {
        let mut balancers = self.balancers.lock();
        let known = balancers
            .by_service
            .get(service)
            .and_then(|balancers| balancers.iter().find(|(of, _)| *of == port));
        if let Some((_, balancer)) = known {
            return Arc::clone(balancer);
        }
        if balancers.count >= MAX_PORT_BALANCERS {
            // open connections hold a reference to their balancer
            let unused = |balancer: &Arc<PortBalancer>| Arc::strong_count(balancer) == 1;
            balancers
                .by_service
                .values_mut()
                .for_each(|balancers| balancers.retain(|(_, balancer)| !unused(balancer)));
            balancers.by_service.retain(|_, balancers| !balancers.is_empty());
            balancers.count = balancers.by_service.values().map(Vec::len).sum();
        }
        let balancer = Arc::new(PortBalancer::new(
            self.config.settings(),
            self.return_jitter,
            service,
            port,
            &self.metrics,
        ));
        balancers
            .by_service
            .entry(service.clone())
            .or_default()
            .push((port, Arc::clone(&balancer)));
        balancers.count += 1;
        balancer
    }

    /// Whether `cluster` is the local one. Its endpoints are reached individually, so it never
    /// becomes suspect as a whole.
    pub(crate) fn is_own(&self, cluster: ClusterId) -> bool {
        cluster == self.own_cluster
    }

    /// Whether `cluster` is suspected of being unreachable.
    pub(crate) fn is_suspect(&self, cluster: ClusterId) -> bool {
        self.suspected.load(Relaxed) > 0 && self.suspects.lock().suspects.contains(cluster)
    }

    /// Waits until any cluster becomes suspect after this call.
    pub(crate) fn wait_for_suspicion(&self) -> impl Future<Output = ()> {
        self.suspicion_notify.notified()
    }

    /// The class of the path to `cluster`.
    pub(crate) fn path_class(&self, cluster: ClusterId) -> u8 {
        self.paths.lock().class(cluster)
    }

    /// Whether `cluster` should be dialed to measure its round-trip time.
    pub(crate) fn needs_measurement(&self, cluster: ClusterId) -> bool {
        self.paths.lock().is_due(cluster, Instant::now())
    }

    /// Periodically updates the round-trip times to clusters from the open connections.
    pub(crate) fn measure(&self, peers: impl FnOnce() -> Vec<Arc<PeerConnection>>) {
        self.paths.lock().measure(peers, Instant::now());
    }

    /// How long `cluster` may be unresponsive before it becomes suspect. At least the attempt
    /// timeout if its round-trip time is unknown.
    pub(crate) fn suspect_after(&self, cluster: ClusterId) -> Duration {
        let least = self.config.suspect_after.get();
        match self.paths.lock().round_trip(cluster) {
            Some(rtt) => least.max(rtt.saturating_mul(SUSPECT_ROUND_TRIPS)),
            None if self.is_own(cluster) => least,
            None => least.max(self.config.attempt_timeout.get()),
        }
    }

    /// Records traffic from `cluster`, and from its endpoint `target` if known.
    pub(crate) fn record_activity(&self, cluster: ClusterId, target: Option<PeerTarget>) {
        if self.suspected.load(Relaxed) == 0 {
            return;
        }
        let now = Instant::now();
        let mut state = self.suspects.lock();
        let Some(blamed) = state.suspects.on_response(cluster, target, now) else { return };
        state.last_suspected.insert(cluster, now);
        self.update_suspect_count(&state);
        drop(state);
        tracing::info!(%cluster, "suspect cluster is responding again");
        for (target, since) in blamed {
            self.record_endpoint_failure(target, EndpointFault::Unresponsive, since);
        }
    }

    /// Records that a dial to `target`, started at `began`, timed out. If `snapshot` shows traffic
    /// from other peers in the cluster, the endpoint is at fault; otherwise the cluster becomes
    /// suspect.
    pub(crate) fn record_attempt_timeout(
        &self,
        target: PeerTarget,
        began: Instant,
        snapshot: &ReceiveSnapshot,
    ) -> SuspicionOutcome {
        if !self.has_gateway() {
            return SuspicionOutcome::Unchanged;
        }
        let cluster = target.cluster();
        if cluster == self.own_cluster || snapshot.has_received() {
            self.record_endpoint_failure(target, EndpointFault::Unresponsive, began);
            return SuspicionOutcome::Unchanged;
        }
        self.suspect(cluster, Some((target, began)))
    }

    /// Records that an open connection to `cluster` received nothing although a reply was due.
    pub(crate) fn record_unresponsive(
        &self,
        cluster: ClusterId,
        snapshot: &ReceiveSnapshot,
    ) -> SuspicionOutcome {
        if cluster == self.own_cluster || !self.has_gateway() || snapshot.has_received() {
            return SuspicionOutcome::Unchanged;
        }
        self.suspect(cluster, None)
    }

    fn suspect(
        &self,
        cluster: ClusterId,
        timed_out: Option<(PeerTarget, Instant)>,
    ) -> SuspicionOutcome {
        let now = Instant::now();
        let mut state = self.suspects.lock();
        state.last_suspected.insert(cluster, now);
        if !state.suspects.suspect(cluster, timed_out, now) {
            return SuspicionOutcome::Unchanged;
        }
        self.update_suspect_count(&state);
        drop(state);
        self.metrics.suspicions.inc();
        self.suspicion_notify.notify_waiters();
        tracing::info!(%cluster, "cluster is unresponsive: new connections prefer other clusters");
        SuspicionOutcome::NewlySuspected
    }

    /// Clears a suspicion that is no longer being probed.
    pub(crate) fn clear_suspicion(&self, cluster: ClusterId) {
        let mut state = self.suspects.lock();
        state.suspects.on_response(cluster, None, Instant::now());
        self.update_suspect_count(&state);
    }

    fn update_suspect_count(&self, state: &SuspicionState) {
        let count = state.suspects.len();
        self.suspected.store(count, Relaxed);
        self.metrics.suspected.set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    /// Records a dial to `target` that failed for `reason`. `snapshot` was taken of its cluster at
    /// `began`.
    pub(crate) fn record_connect_failure(
        &self,
        target: PeerTarget,
        reason: ReasonCode,
        began: Instant,
        snapshot: &ReceiveSnapshot,
    ) {
        if reason != ReasonCode::TimedOut {
            if CloseCode::from_reason(reason).is_some_and(|code| code != CloseCode::GoingAway) {
                self.record_activity(target.cluster(), None);
            }
            if let Some(fault) = connection_fault(reason) {
                self.record_endpoint_failure(target, fault, began);
            }
            return;
        }
        let cluster = target.cluster();
        // a timeout while the cluster was suspect is not the endpoint's fault
        let was_suspect =
            self.suspects.lock().last_suspected.get(&cluster).is_some_and(|last| *last >= began);
        if self.has_gateway()
            && !was_suspect
            && (cluster == self.own_cluster || snapshot.has_received())
        {
            self.record_endpoint_failure(target, EndpointFault::Unresponsive, began);
        }
    }

    /// Records an endpoint failure in every balancer. Ignores targets where a gateway picks the
    /// endpoint.
    fn record_endpoint_failure(&self, target: PeerTarget, fault: EndpointFault, began: Instant) {
        if matches!(target, PeerTarget::Service(..)) {
            return;
        }
        let balancers: Vec<Arc<PortBalancer>> = {
            let balancers = self.balancers.lock();
            balancers
                .by_service
                .values()
                .flatten()
                .map(|(_, balancer)| Arc::clone(balancer))
                .collect()
        };
        for balancer in balancers {
            balancer.record_failure(target, fault, began);
        }
    }
}

#[cfg(test)]
mod tests;
