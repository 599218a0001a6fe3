//! Falls back to round robin over all localities while applications shed by rate.
//!
//! An application that limits its rate gives no sign before it sheds. Costs then send all calls to
//! one endpoint after another, and each sheds some. Unless limits are reported, the fallback ends
//! as soon as it does no better.

use crate::LoadReport;
use crate::failure_rate::FailureRate;
use causeway_model::Backoff;
use std::time::{Duration, Instant};

/// It begins at this many recent shed calls, if they are at least [`MIN_SHED_RATE`] of all.
const MIN_SHED: f64 = 2.5;
const MIN_SHED_RATE: f64 = 0.005;
/// After this time, calls return to find out whether there is room. That sheds some of them, so
/// the time grows while the answer is no.
const DURATION: Backoff = Backoff::new(Duration::from_secs(40), Duration::from_secs(160));
/// It must halve the share of shed calls, and may exceed that by this many failures.
const TOLERATED_FAILURES: f64 = 2.5;
/// Costs alone do about this well.
const MAX_ALLOWED_RATE: f64 = 0.02;
/// A farther endpoint that reports this rate has no room, or has the same fault.
const SHARED_FAILURE_RATE: f64 = 0.08;
/// The wait after it has not helped.
const RETRY: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(120));

/// One use of the fallback.
#[derive(Debug)]
struct FallbackPeriod {
    until: Instant,
    allowed_rate: f64,
    excess_failures: f64,
}

#[derive(Debug, Default)]
pub(super) struct RoundRobinFallback {
    shed: FailureRate,
    period: Option<FallbackPeriod>,
    /// The number of periods in a row that ran their full time, and the end of the last.
    completed: u32,
    completed_at: Option<Instant>,
    setbacks: u32,
    retry_at: Option<Instant>,
    turn: usize,
}

impl RoundRobinFallback {
    /// The number of the next call, if the fallback is in use.
    pub(super) fn next_turn(&mut self, now: Instant) -> Option<usize> {
        let until = self.period.as_ref()?.until;
        if until <= now {
            let completed = self.completed.saturating_add(1);
            *self = Self { completed, completed_at: Some(until), ..Self::default() };
            return None;
        }
        self.turn = self.turn.wrapping_add(1);
        Some(self.turn)
    }

    /// Records a call that was assigned by cost. `is_shed` if a working endpoint has shed it,
    /// although calls were already overflowing.
    pub(super) fn record_by_cost(&mut self, is_shed: bool, now: Instant) {
        if self.period.is_some() || (!is_shed && self.shed.updated.is_none()) {
            return;
        }
        self.shed.record(is_shed, now);
        let rate = self.shed.mean(now);
        if self.shed.failures >= MIN_SHED && rate >= MIN_SHED_RATE {
            self.begin(rate, now);
        }
    }

    /// Records a report of a preferred endpoint. It spares each of many callers from having its own
    /// calls shed first.
    pub(super) fn record_preferred(&mut self, report: &LoadReport, now: Instant) {
        if report.sheds_bursts && report.failure_rate() > MAX_ALLOWED_RATE {
            self.begin(report.failure_rate(), now);
        }
    }

    /// Records a report of a farther endpoint. If that fails as much, moving calls gains nothing.
    pub(super) fn record_farther(&mut self, report: &LoadReport, now: Instant) {
        if report.failure_rate() > SHARED_FAILURE_RATE
            && f64::from(report.failures) > MIN_SHED + 1.0
        {
            self.give_up(now);
        }
    }

    fn begin(&mut self, rate: f64, now: Instant) {
        if self.period.is_none() && self.retry_at <= Some(now) {
            let allowed_rate = (rate / 2.0).min(MAX_ALLOWED_RATE);
            if self.completed_at.is_some_and(|end| end + DURATION.delay_after(0) < now) {
                self.completed = 0;
            }
            let until = now + DURATION.delay_after(self.completed);
            self.period = Some(FallbackPeriod { until, allowed_rate, excess_failures: 0.0 });
            self.shed = FailureRate::default();
        }
    }

    /// Records a call that the fallback has assigned.
    pub(super) fn record_in_turn(&mut self, has_failed: bool, now: Instant) {
        let Some(period) = &mut self.period else { return };
        period.excess_failures =
            (period.excess_failures + f64::from(has_failed) - period.allowed_rate).max(0.0);
        if period.excess_failures > TOLERATED_FAILURES {
            self.give_up(now);
        }
    }

    fn give_up(&mut self, now: Instant) {
        if self.period.take().is_some() {
            self.retry_at = Some(now + RETRY.delay_after(self.setbacks));
            self.setbacks = self.setbacks.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_grow_only_while_the_overload_lasts() {
        let mut fallback = RoundRobinFallback::default();
        let mut now = Instant::now();
        for (calm, expected) in [(0, 40), (5, 80), (5, 160), (5, 160), (60, 40)] {
            now += Duration::from_secs(calm);
            let began = now;
            (0..3).for_each(|_| fallback.record_by_cost(true, now));
            while fallback.next_turn(now).is_some() {
                now += Duration::from_secs(1);
            }
            assert_eq!((now - began).as_secs(), expected);
        }
    }
}
