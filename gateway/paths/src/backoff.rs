//! Remembers searches without a result, and decides when to repeat them.

use crate::quality::{PathFault, PathQuality};
use crate::search::Degradation;
use causeway_model::Backoff;
use std::time::{Duration, Instant};

/// The first pause. It doubles each time.
const MIN_PAUSE: Duration = Duration::from_secs(5);
/// The same for what may be our own congestion, where trials can slow the traffic down.
const MIN_CONGESTION_PAUSE: Duration = Duration::from_secs(60);
pub(crate) const MAX_PAUSE: Duration = Duration::from_secs(600);
/// How long the traffic needs to recover from such trials.
const RECOVERY: Duration = Duration::from_millis(1500);
/// A fault is forgotten when it has not been seen for this time.
const FAULT_TTL: Duration = Duration::from_secs(10);

/// A fault for which no better path was found.
#[derive(Debug)]
struct LastingFault {
    found: Degradation,
    since: Instant,
    seen_at: Instant,
    pause: Duration,
    backoff: Backoff,
}

impl LastingFault {
    fn new(now: Instant, found: Degradation, before: Option<Self>, min_pause: Duration) -> Self {
        let (since, mut backoff) = match before {
            Some(before) => (before.since, before.backoff),
            None => (now, Backoff::new(min_pause, MAX_PAUSE)),
        };
        let pause = backoff.next_exact_delay();
        Self { found, since, seen_at: now, pause, backoff }
    }

    fn is_paused(&self, now: Instant) -> bool {
        now < self.found.at + self.pause
    }

    fn has_become_worse(&self, quality: &PathQuality, traffic: u64) -> bool {
        !self.found.has_rate_fallen()
            && (quality.cost() > self.found.cost * 2 || traffic < self.found.rate / 2)
    }
}

#[derive(Debug, Default)]
pub(crate) struct SearchBackoff {
    fault: Option<LastingFault>,
    /// Separate, because it comes and goes with the traffic, and outlasts other faults.
    congestion: Option<LastingFault>,
    recovers_at: Option<Instant>,
}

impl SearchBackoff {
    pub(crate) fn record(&mut self, now: Instant, found: Degradation, has_sent_padding: bool) {
        if found.may_be_own_congestion() {
            let before = self.congestion.take();
            self.congestion = Some(LastingFault::new(now, found, before, MIN_CONGESTION_PAUSE));
            self.recovers_at = has_sent_padding.then_some(now + RECOVERY);
        } else {
            let is_same =
                |lasting: &LastingFault| lasting.found.has_rate_fallen() >= found.has_rate_fallen();
            let before = self.fault.take().filter(is_same);
            self.fault = Some(LastingFault::new(now, found, before, MIN_PAUSE));
        }
    }

    /// Forgets what has ended. `traffic` is the link's current rate.
    pub(crate) fn expire(&mut self, now: Instant, traffic: u64) {
        self.congestion.take_if(|congestion| now >= congestion.seen_at + MAX_PAUSE);
        self.fault.take_if(|LastingFault { found, seen_at, .. }| {
            now >= *seen_at + FAULT_TTL
                || found.has_recovered_at(traffic)
                || found.has_rate_collapsed() && traffic > found.rate * 2
        });
    }

    /// Records that a path looks degraded, and returns whether to search.
    pub(crate) fn on_fault(&mut self, now: Instant, quality: &PathQuality, traffic: u64) -> bool {
        let mut is_due = self.recovers_at.is_none_or(|at| now >= at);
        for known in self.fault.iter_mut().chain(&mut self.congestion) {
            known.seen_at = now;
            is_due &= !known.is_paused(now) || known.has_become_worse(quality, traffic);
        }
        is_due
    }

    /// The cost up to which congestion is nothing new.
    pub(crate) fn known_cost(&self, now: Instant) -> Duration {
        let paused = self.congestion.as_ref().filter(|congestion| congestion.is_paused(now));
        paused.map_or(Duration::ZERO, |congestion| congestion.found.cost * 2)
    }

    /// The fault to report, and its start. At a higher rate, loss and delay may be our own.
    pub(crate) fn throttling(&self) -> Option<(PathFault, Instant)> {
        let collapsed = self.fault.as_ref().filter(|fault| fault.found.has_rate_collapsed());
        collapsed.map(|fault| (PathFault::Throttled(fault.found.rate), fault.since))
    }
}
