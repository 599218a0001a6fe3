//! The state that the forwarder's threads, its table task and its handle share.

use super::counters::SharedCounters;
use super::path_measurement::PathEvent;
use super::source::{ProbeArrival, SourceClass, UnknownSourceLimiter};
use super::tables::{ForwarderInputs, ForwarderParams, ForwardingTables};
use super::tunnels::TunnelTable;
use causeway_model::ClusterId;
use causeway_paths::PathSelector;
use rustc_hash::FxHashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::{Notify, mpsc};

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
    pub(super) admitted: AtomicU64,
    /// Reported in probe replies, so that sidecars check their connections for loss at once.
    pub(super) failovers: AtomicU8,
    pub(super) sockets: ForwarderSocketInfo,
    pub(super) path_events: mpsc::Sender<PathEvent>,
    pub(super) selectors: Mutex<FxHashMap<ClusterId, PathSelector>>,
    pub(super) tunnels: TunnelTable,
    /// Notified when published tables have gained or lost a target.
    pub(super) tunnels_changed: Notify,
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

    /// Counts a receive error. Only the first one is logged.
    pub(super) fn record_receive_error(&self, error: &io::Error) {
        self.receive_errors.fetch_add(1, Relaxed);
        if !self.receive_failing.swap(true, Relaxed) {
            tracing::error!(%error, "receive failed on the overlay socket");
        }
    }
}
