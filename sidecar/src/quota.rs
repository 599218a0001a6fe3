//! Limits how often something happens per second.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Allows a number of events in each period of one second.
#[derive(Debug, Default)]
pub(crate) struct PerSecondQuota {
    /// The start of the current period, and its events so far.
    used: Mutex<Option<(Instant, u32)>>,
}

impl PerSecondQuota {
    /// Counts an event at `now`. Returns whether it is among the first `limit` of its period.
    pub(crate) fn admit(&self, limit: u32, now: Instant) -> bool {
        let mut used = self.used.lock();
        let current = used
            .filter(|(start, _)| now.saturating_duration_since(*start) < Duration::from_secs(1));
        let (start, count) = current.unwrap_or((now, 0));
        *used = Some((start, count.saturating_add(1)));
        count < limit
    }
}
