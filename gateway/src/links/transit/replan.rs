//! When to think paths over. Pure.

use causeway_federation::transit::RoutesChange;
use std::time::{Duration, Instant};

/// The least time after the last plan before ways that are gone are left out of one: that stops packets, and is not put off.
const WITHDRAW_INTERVAL: Duration = Duration::from_millis(20);
/// The least time before ways that are new come into one: nobody has used them yet, and whoever announces them may announce as many as
/// they like.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// Says when a plan is due.
#[derive(Debug, Default)]
pub(super) struct ReplanTimer {
    last_run: Option<Instant>,
    due: Option<Instant>,
}

impl ReplanTimer {
    /// Something changed.
    pub(super) fn schedule(&mut self, now: Instant, change: RoutesChange) {
        let interval = match change {
            RoutesChange::Unchanged => return,
            RoutesChange::Added => ANNOUNCE_INTERVAL,
            RoutesChange::Withdrawn => WITHDRAW_INTERVAL,
        };
        let due = self.last_run.map_or(now, |last_run| now.max(last_run + interval));
        self.due = Some(self.due.map_or(due, |known| known.min(due)));
    }

    /// Whether to plan now; it then counts as done.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        let due = self.due.is_some_and(|due| due <= now);
        if due {
            (self.due, self.last_run) = (None, Some(now));
        }
        due
    }

    /// When a plan is due, if any is.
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
