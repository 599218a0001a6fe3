//! The state that the forwarder's threads, its table task and its handle share.

use super::activity::{LinkActivity, RecentEvent, ThreadWaker};
use super::counters::SharedCounters;
use super::gateway_paths::GatewayPath;
use super::overload::OverloadDetector;
use super::path_measurement::PathEvent;
use super::source::{ProbeArrival, SourceClass, UnknownSourceLimiter};
use super::tables::{ForwarderInputs, ForwarderParams, ForwardingTables};
use super::tunnels::TunnelTable;
use causeway_model::ClusterId;
use causeway_paths::PathSelector;
use causeway_runtime::clock::next_tick;
use rustc_hash::FxHashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{
    AtomicBool, AtomicU8, AtomicU64,
    Ordering::{AcqRel, Relaxed},
};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc};

/// How often tasks look at the paths while none has traffic or changes.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A thread's request to admit a source whose probe echoed its cookie.
pub(super) struct SourceAdmission {
    pub(super) addr: SocketAddr,
    pub(super) class: SourceClass,
    pub(super) arrival: ProbeArrival,
}

/// Addresses and buffer sizes of the forwarder's sockets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwarderSocketInfo {
    /// Listen addresses.
    pub listen: Vec<SocketAddr>,
    /// The smallest receive buffer granted, in bytes as the kernel reports it (twice the usable
    /// size).
    pub receive_buffer: usize,
    /// The smallest send buffer, reported the same way.
    pub send_buffer: usize,
}

pub(super) struct ForwarderShared {
    pub(super) params: ForwarderParams,
    pub(super) started: Instant,
    pub(super) tables: arc_swap::ArcSwap<ForwardingTables>,
    pub(super) inputs: Mutex<ForwarderInputs>,
    pub(super) dirty: Notify,
    pub(super) unknown_sources: UnknownSourceLimiter,
    pub(super) cookie_secret: [u8; 32],
    pub(super) admissions: mpsc::Sender<SourceAdmission>,
    /// One per thread, plus one for the gateway's own transit traffic.
    pub(super) counters: Vec<Arc<SharedCounters>>,
    pub(super) receive_errors: AtomicU64,
    pub(super) receive_failing: AtomicBool,
    /// Reported in probe replies, so that sidecars check their connections for loss at once.
    pub(super) failovers: AtomicU8,
    pub(super) sockets: ForwarderSocketInfo,
    pub(super) path_events: mpsc::Sender<PathEvent>,
    pub(super) selectors: Mutex<FxHashMap<ClusterId, PathSelector>>,
    pub(super) tunnels: TunnelTable,
    /// Notified when published tables have gained or lost a target.
    pub(super) tunnels_changed: Notify,
    /// One per thread.
    pub(super) wakers: Vec<ThreadWaker>,
    /// The activity of any link, or a change of the path to a sibling.
    pub(super) activity: RecentEvent,
    pub(super) activity_began: Notify,
    pub(super) overload: OverloadDetector,
}

impl ForwarderShared {
    pub(super) fn nanos(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.started).as_nanos()).unwrap_or(u64::MAX)
    }

    pub(super) fn millis(&self, now: Instant) -> u64 {
        self.nanos(now) / 1_000_000
    }

    pub(super) fn inputs(&self) -> MutexGuard<'_, ForwarderInputs> {
        self.inputs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn selectors(&self) -> MutexGuard<'_, FxHashMap<ClusterId, PathSelector>> {
        self.selectors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn wake_threads(&self) {
        self.wakers.iter().for_each(ThreadWaker::wake);
    }

    /// Makes the thread that probes `path` look at it, unless it does so often anyway.
    #[inline]
    pub(super) fn wake_path(&self, path: GatewayPath<'_>) {
        let sleeping = &path.state().sleeping;
        if sleeping.load(Relaxed) && sleeping.swap(false, AcqRel) {
            self.wakers[path.port].wake();
        }
    }

    /// The same for all paths to `cluster`.
    pub(super) fn wake_link(&self, cluster: ClusterId) {
        for target in self.tables.load().links.get(&cluster).into_iter().flatten() {
            (0..target.ports.len()).for_each(|port| self.wake_path(GatewayPath { target, port }));
        }
    }

    /// Counts a move of traffic. The threads then notify their active sidecars.
    pub(super) fn record_failover(&self) {
        self.failovers.fetch_add(1, Relaxed);
        self.wake_threads();
    }

    pub(super) fn record_link_traffic(&self, cluster: ClusterId, now_ms: u64) {
        if let Some(link) = self.tables.load().activity.get(&cluster) {
            link.traffic.record(now_ms);
        }
        self.record_path_change(Some(cluster));
    }

    /// Records that a path may have changed. If it leads to a linked `cluster` that was idle, all
    /// paths to that are probed at once.
    pub(super) fn record_path_change(&self, cluster: Option<ClusterId>) {
        let now_ms = self.millis(Instant::now());
        if let Some(cluster) = cluster
            && self
                .tables
                .load()
                .activity
                .get(&cluster)
                .is_some_and(|activity| activity.any.record(now_ms))
        {
            self.wake_link(cluster);
        }
        if self.activity.record(now_ms) {
            self.activity_began.notify_waiters();
        }
    }

    /// Whether testing or replacing the paths to `cluster` must wait for the end of an overload.
    pub(super) fn defers_link(&self, cluster: ClusterId) -> bool {
        let now_ms = self.millis(Instant::now());
        let is_quiet = |link: &Arc<LinkActivity>| !link.long_burst.is_recent(now_ms);
        self.overload.is_overloaded(now_ms)
            && self.tables.load().activity.get(&cluster).is_some_and(is_quiet)
    }

    pub(super) fn is_active(&self) -> bool {
        self.activity.is_recent(self.millis(Instant::now()))
    }

    /// See [`crate::Forwarder::next_path_check`].
    pub(super) async fn next_path_check(&self, interval: Duration) {
        let began = self.activity_began.notified();
        tokio::select! {
            () = next_tick(if self.is_active() { interval } else { IDLE_POLL_INTERVAL }) => {}
            () = began => {}
        }
    }

    /// Counts a receive error. Only the first one is logged.
    pub(super) fn record_receive_error(&self, error: &io::Error) {
        self.receive_errors.fetch_add(1, Relaxed);
        if !self.receive_failing.swap(true, Relaxed) {
            tracing::error!(%error, "receive failed on the overlay socket");
        }
    }
}
