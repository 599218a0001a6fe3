//! The requests that are waiting for their response.

use crate::open::LiveCounts;
use causeway_wire::telemetry::WaitingRequests;
use std::sync::Arc;
use std::time::Instant;

/// Counts a request as waiting until it is dropped.
#[derive(Debug)]
pub struct WaitingGuard {
    key: (Instant, u64),
    counted_in: [Option<Arc<LiveCounts>>; 2],
}

impl WaitingGuard {
    /// `key` is the start of the request and a number that makes it unique.
    pub(crate) fn new(
        key: (Instant, u64),
        overdue_at: Option<Instant>,
        counted_in: [Option<Arc<LiveCounts>>; 2],
    ) -> Self {
        for counts in counted_in.iter().flatten() {
            counts.waiting().insert(key, overdue_at);
        }
        Self { key, counted_in }
    }
}

impl Drop for WaitingGuard {
    fn drop(&mut self) {
        for counts in self.counted_in.iter().flatten() {
            counts.waiting().remove(&self.key);
        }
    }
}

/// The requests of `counts` that are waiting at `now`.
pub(crate) fn summarize(counts: &LiveCounts, now: Instant) -> WaitingRequests {
    let all = counts.waiting();
    let oldest = all.keys().next().map(|(start, _)| now.saturating_duration_since(*start));
    let overdue = all.values().flatten().filter(|at| **at <= now).count();
    WaitingRequests {
        count: all.len().try_into().unwrap_or(u32::MAX),
        overdue: overdue.try_into().unwrap_or(u32::MAX),
        oldest_ms: oldest.unwrap_or_default().as_millis().try_into().unwrap_or(u32::MAX),
    }
}
