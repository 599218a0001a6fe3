//! Counts the bytes of open connections and streams without taking the sink's lock.

use crate::pair_slots::PairPosition;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;
use tokio::sync::Notify;

/// When each waiting request becomes overdue, by its start and number.
type OverdueTimes = BTreeMap<(Instant, u64), Option<Instant>>;

/// Counters that a table entry shares with its open connections. An entry whose counters are
/// shared is never removed.
#[derive(Debug, Default)]
pub(crate) struct LiveCounts {
    pub(crate) to_server: AtomicU64,
    pub(crate) to_client: AtomicU64,
    /// Connections that have ended.
    pub(crate) closed: AtomicU64,
    waiting: Mutex<OverdueTimes>,
}

impl LiveCounts {
    pub(crate) fn waiting(&self) -> MutexGuard<'_, OverdueTimes> {
        self.waiting.lock()
    }

    /// Bytes so far: to the server and to the client.
    pub(crate) fn bytes(&self) -> [u64; 2] {
        [self.to_server.load(Relaxed), self.to_client.load(Relaxed)]
    }

    pub(crate) fn add_bytes(&self, [to_server, to_client]: [u64; 2]) {
        for (total, count) in [(&self.to_server, to_server), (&self.to_client, to_client)] {
            if count > 0 {
                // ordered before the check in `ReportSignal::raise`
                total.fetch_add(count, SeqCst);
            }
        }
    }
}

/// One caller's traffic to one service. Its calls add their bytes without the sink's lock.
#[derive(Debug)]
pub struct CallerTraffic {
    /// Application bytes sent to the mesh.
    pub to_mesh: Counter,
    /// Application bytes received from the mesh.
    pub from_mesh: Counter,
    pub(crate) has_requests: bool,
    pub(crate) position: PairPosition,
}

/// Tells the reporting task that there is something to report, once per report.
#[derive(Debug, Default)]
pub(crate) struct ReportSignal {
    is_raised: AtomicBool,
    notify: Notify,
}

impl ReportSignal {
    pub(crate) fn raise(&self) {
        if !self.is_raised.load(SeqCst) && !self.is_raised.swap(true, SeqCst) {
            self.notify.notify_one();
        }
    }

    pub(crate) fn clear(&self) {
        self.is_raised.store(false, SeqCst);
    }

    pub(crate) async fn raised(&self) {
        while !self.is_raised.load(SeqCst) {
            self.notify.notified().await;
        }
    }
}

/// An open connection or stream. Its bytes appear in metrics and reports as they are added.
#[derive(Debug)]
pub struct OpenTraffic {
    pub(crate) pair: Arc<LiveCounts>,
    pub(crate) transfer: Option<Arc<LiveCounts>>,
    pub(crate) row: Option<Arc<LiveCounts>>,
    pub(crate) signal: Arc<ReportSignal>,
}

impl OpenTraffic {
    /// Counts application bytes from the caller to the server.
    pub fn add_to_server(&self, count: u64) {
        self.add([count, 0]);
    }

    /// Counts application bytes from the server to the caller.
    pub fn add_to_client(&self, count: u64) {
        self.add([0, count]);
    }

    fn add(&self, bytes: [u64; 2]) {
        if bytes == [0, 0] {
            return;
        }
        self.pair.add_bytes(bytes);
        self.transfer.iter().chain(&self.row).for_each(|counts| counts.add_bytes(bytes));
        self.signal.raise();
    }
}

impl Drop for OpenTraffic {
    fn drop(&mut self) {
        self.pair.closed.fetch_add(1, Relaxed);
    }
}
