//! Decides when to recompute transit paths. No I/O.

use causeway_federation::transit::RoutesChange;
use std::time::{Duration, Instant};

/// Minimum time between plans when paths were withdrawn. Short, because packets are being lost.
const WITHDRAW_INTERVAL: Duration = Duration::from_millis(20);
/// Minimum time between plans when paths were added. Nothing depends on them yet, and a neighbor
/// may announce any number.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// Tracks when the next plan is due.
#[derive(Debug, Default)]
pub(super) struct ReplanTimer {
    last_run: Option<Instant>,
    due: Option<Instant>,
}

impl ReplanTimer {
    /// Schedules a plan for `change`.
    pub(super) fn schedule(&mut self, now: Instant, change: RoutesChange) {
        let interval = match change {
            RoutesChange::Unchanged => return,
            RoutesChange::Added => ANNOUNCE_INTERVAL,
            RoutesChange::Withdrawn => WITHDRAW_INTERVAL,
        };
        let due = self.last_run.map_or(now, |last_run| now.max(last_run + interval));
        self.due = Some(self.due.map_or(due, |known| known.min(due)));
    }

    /// Returns whether a plan is due, and if so marks it as done.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        let due = self.due.is_some_and(|due| due <= now);
        if due {
            (self.due, self.last_run) = (None, Some(now));
        }
        due
    }

    /// When the next plan is due, if one is scheduled.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_new_waits_for_what_else_is_new_and_what_is_gone_does_not() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut replan = ReplanTimer::default();
        replan.schedule(at(0), RoutesChange::Unchanged);
        assert!(!replan.take(at(0)));
        replan.schedule(at(0), RoutesChange::Added);
        assert!(replan.take(at(0)), "the first is made at once");
        let mut plans = 0;
        for ms in 1..=10_000 {
            replan.schedule(at(ms), RoutesChange::Added);
            plans += usize::from(replan.take(at(ms)));
        }
        assert_eq!(plans, 20);
        replan.schedule(at(10_100), RoutesChange::Added);
        assert_eq!(replan.due(), Some(at(10_500)));
        replan.schedule(at(10_100), RoutesChange::Withdrawn);
        assert!(replan.take(at(10_100)));
        replan.schedule(at(10_101), RoutesChange::Withdrawn);
        assert_eq!(replan.due(), Some(at(10_120)));
        replan.schedule(at(10_102), RoutesChange::Added);
        assert_eq!(replan.due(), Some(at(10_120)), "it does not put off what is due");
    }
}
