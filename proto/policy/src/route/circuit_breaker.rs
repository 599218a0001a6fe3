//! The circuit breaker state machine.

use super::sliding_window::SlidingWindow;
use causeway_model::Backoff;
use causeway_model::route::{CircuitBreaker, SuccessRate};
use std::time::{Duration, Instant};

/// The open time is capped at this multiple of `open_for`.
const MAX_OPEN_FACTOR: u32 = 16;

/// An admitted request. Report its end exactly once, with [`Breaker::record_result`] or
/// [`Breaker::record_cancel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerPermit(u64);

/// How a request counts toward opening or closing a breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerOutcome {
    /// The backend responded successfully.
    Success,
    /// The backend responded with an error, or not at all.
    Failure,
}

/// A change of the breaker's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerTransition {
    /// The breaker now refuses requests.
    Opened,
    /// The breaker admits all requests again.
    Closed,
}

/// A circuit breaker for an endpoint or any other unit that fails as a whole.
///
/// While *closed*, it admits everything until there are too many consecutive failures or the
/// success rate is too low. It is then *open* for a while and refuses requests. After that it is
/// *half-open*: it admits one probe at a time, and closes once enough succeed. A failed probe
/// reopens it for twice as long.
#[derive(Clone, Debug)]
pub struct Breaker {
    consecutive: Option<u32>,
    rate: Option<SuccessRate>,
    open_for: Duration,
    probes: u32,
    state: BreakerState,
    /// Results of permits from older generations are ignored.
    generation: u64,
    /// How often the breaker has opened since it last closed.
    open_count: u32,
}

#[derive(Clone, Debug)]
enum BreakerState {
    Closed {
        /// Failures since the last success.
        errors: u32,
        /// Counts requests, with failures as marked.
        window: Option<SlidingWindow>,
    },
    Open {
        until: Instant,
    },
    HalfOpen {
        succeeded: u32,
        /// When the in-flight probe started.
        since: Option<Instant>,
    },
}

impl Breaker {
    /// Creates a closed breaker.
    pub fn new(settings: &CircuitBreaker, now: Instant) -> Self {
        let rate = settings.success_rate;
        Self {
            consecutive: settings.consecutive_errors.map(|errors| errors.get()),
            rate,
            open_for: settings.open_for.get(),
            probes: settings.probes.get(),
            state: BreakerState::closed(rate, now),
            generation: 0,
            open_count: 0,
        }
    }

    /// Admits a request at `now`.
    ///
    /// # Errors
    /// If the request is refused: the expected time until the next one can be admitted.
    pub fn admit(&mut self, now: Instant) -> Result<BreakerPermit, Duration> {
        let succeeded = match self.state {
            BreakerState::Closed { .. } => return Ok(BreakerPermit(self.generation)),
            BreakerState::Open { until } if until > now => {
                return Err(until.saturating_duration_since(now));
            }
            BreakerState::Open { .. } => 0,
            BreakerState::HalfOpen { succeeded, since: None } => succeeded,
            BreakerState::HalfOpen { succeeded, since: Some(since) } => {
                // A probe that takes longer than `open_for` does not block further probes.
                match self.open_for.checked_sub(now.saturating_duration_since(since)) {
                    Some(left) if !left.is_zero() => return Err(left),
                    _ => succeeded,
                }
            }
        };
        self.generation += 1;
        self.state = BreakerState::HalfOpen { succeeded, since: Some(now) };
        Ok(BreakerPermit(self.generation))
    }

    /// Records the result of a request, and returns the transition that it causes, if any.
    pub fn record_result(
        &mut self,
        permit: BreakerPermit,
        outcome: BreakerOutcome,
        now: Instant,
    ) -> Option<BreakerTransition> {
        if permit.0 != self.generation {
            return None;
        }
        let success = outcome == BreakerOutcome::Success;
        match &mut self.state {
            BreakerState::Closed { errors, window } => {
                *errors = if success { 0 } else { errors.saturating_add(1) };
                let in_a_row = self.consecutive.is_some_and(|most| *errors >= most);
                let of_all = self.rate.zip(window.as_mut()).is_some_and(|(rate, window)| {
                    let counts = window.at(now);
                    counts.total += 1;
                    counts.marked += u64::from(!success);
                    is_too_low(rate, window, now)
                });
                (in_a_row || of_all).then(|| self.open(now))
            }
            BreakerState::Open { .. } => None,
            BreakerState::HalfOpen { .. } if !success => Some(self.open(now)),
            BreakerState::HalfOpen { succeeded, since } => {
                *succeeded += 1;
                *since = None;
                self.generation += 1;
                (*succeeded >= self.probes).then(|| self.close(now))
            }
        }
    }

    /// Records that the caller canceled a request, which is neither a success nor a failure.
    pub fn record_cancel(&mut self, permit: BreakerPermit) {
        if let BreakerState::HalfOpen { since, .. } = &mut self.state
            && permit.0 == self.generation
        {
            *since = None;
        }
    }

    /// Whether the breaker is closed.
    pub fn is_closed(&self) -> bool {
        matches!(self.state, BreakerState::Closed { .. })
    }

    fn open(&mut self, now: Instant) -> BreakerTransition {
        let longest = self.open_for.saturating_mul(MAX_OPEN_FACTOR);
        let time = Backoff::new(self.open_for, longest).delay_after(self.open_count);
        self.state = BreakerState::Open { until: now.checked_add(time).unwrap_or(now) };
        self.generation += 1;
        self.open_count = self.open_count.saturating_add(1);
        BreakerTransition::Opened
    }

    fn close(&mut self, now: Instant) -> BreakerTransition {
        self.state = BreakerState::closed(self.rate, now);
        self.open_count = 0;
        BreakerTransition::Closed
    }
}

impl BreakerState {
    fn closed(rate: Option<SuccessRate>, now: Instant) -> Self {
        Self::Closed {
            errors: 0,
            window: rate.map(|rate| SlidingWindow::new(rate.window.get(), now)),
        }
    }
}

fn is_too_low(rate: SuccessRate, window: &mut SlidingWindow, now: Instant) -> bool {
    let counts = window.sum(now);
    let succeeded = u128::from(counts.total - counts.marked) * 1_000_000;
    let needed = u128::from(counts.total) * u128::from(rate.percent.millionths());
    counts.total >= u64::from(rate.min_requests.get()) && succeeded < needed
}

#[cfg(test)]
mod tests {
    use super::BreakerOutcome::{Failure, Success};
    use super::*;
    use serde_json::json;

    const SECOND: Duration = Duration::from_secs(1);

    fn new_breaker(settings: serde_json::Value, now: Instant) -> Breaker {
        Breaker::new(&serde_json::from_value(settings).unwrap(), now)
    }

    /// Returns a breaker in the named state, and a permit. The breaker opens for 5 s after two
    /// errors and closes after two probes.
    fn in_state(name: &str, now: Instant) -> (Breaker, BreakerPermit) {
        let mut breaker = new_breaker(
            json!({ "consecutiveErrors": 2, "probes": 2, "openFor": "5s" }),
            now - 10 * SECOND,
        );
        let permit = breaker.admit(now).unwrap();
        if name == "closed" {
            return (breaker, permit);
        }
        breaker.record_result(permit, Failure, now - 10 * SECOND);
        if name == "failing" {
            return (breaker, permit);
        }
        let opened = if name == "open" { now - 4 * SECOND } else { now - 5 * SECOND };
        assert_eq!(breaker.record_result(permit, Failure, opened), Some(BreakerTransition::Opened));
        if name == "open" || name == "due" {
            return (breaker, permit);
        }
        let probe = breaker.admit(now).unwrap();
        if name == "probed" {
            breaker.record_result(probe, Success, now);
        }
        (breaker, probe)
    }

    fn state(breaker: &Breaker, now: Instant) -> String {
        match &breaker.state {
            BreakerState::Closed { errors, .. } => format!("closed {errors}"),
            BreakerState::Open { until } => {
                format!("open {}", until.saturating_duration_since(now).as_secs())
            }
            BreakerState::HalfOpen { succeeded, since } => {
                format!("probing {succeeded} {}", u8::from(since.is_some()))
            }
        }
    }

    #[test]
    fn every_event_in_every_state() {
        // The initial state, then the state after an admission, a success, a failure and a
        // cancellation.
        let rows = [
            ("closed", ["closed 0", "closed 0", "closed 1", "closed 0"]),
            ("failing", ["closed 1", "closed 0", "open 5", "closed 1"]),
            // Permits issued before the breaker opened are ignored.
            ("open", ["open 1", "open 1", "open 1", "open 1"]),
            ("due", ["probing 0 1", "open 0", "open 0", "open 0"]),
            ("probing", ["probing 0 1", "probing 1 0", "open 10", "probing 0 0"]),
            ("probed", ["probing 1 1", "probing 1 0", "probing 1 0", "probing 1 0"]),
        ];
        for (name, expected) in rows {
            for (event, expected) in expected.into_iter().enumerate() {
                let now = Instant::now();
                let (mut breaker, permit) = in_state(name, now);
                match event {
                    0 => drop(breaker.admit(now)),
                    1 => drop(breaker.record_result(permit, Success, now)),
                    2 => drop(breaker.record_result(permit, Failure, now)),
                    _ => breaker.record_cancel(permit),
                }
                assert_eq!(state(&breaker, now), expected, "{name}, event {event}");
            }
        }
    }

    #[test]
    fn it_opens_longer_each_time_and_closes_after_its_probes() {
        let mut now = Instant::now();
        let mut breaker =
            new_breaker(json!({ "consecutiveErrors": 1, "probes": 3, "openFor": "1s" }), now);
        for seconds in [1, 2, 4, 8, 16, 16] {
            let permit = breaker.admit(now).unwrap();
            assert_eq!(
                breaker.record_result(permit, Failure, now),
                Some(BreakerTransition::Opened)
            );
            assert_eq!(breaker.admit(now), Err(seconds * SECOND));
            now += seconds * SECOND;
        }
        for last in [false, false, true] {
            let probe = breaker.admit(now).unwrap();
            assert_eq!(breaker.admit(now), Err(SECOND), "one probe at a time");
            assert_eq!(
                breaker.record_result(probe, Success, now),
                last.then_some(BreakerTransition::Closed)
            );
        }
        assert!(breaker.is_closed());
        let permit = breaker.admit(now).unwrap();
        breaker.record_result(permit, Failure, now);
        assert_eq!(breaker.admit(now), Err(SECOND), "the times begin anew");
    }

    #[test]
    fn a_hanging_probe_is_replaced_and_its_result_ignored() {
        let now = Instant::now();
        let (mut breaker, hanging) = in_state("probing", now);
        let second = breaker.admit(now + 5 * SECOND).unwrap();
        assert_eq!(breaker.record_result(hanging, Failure, now + 5 * SECOND), None);
        assert_eq!(breaker.record_result(second, Success, now + 5 * SECOND), None);
        let third = breaker.admit(now + 5 * SECOND).unwrap();
        assert_eq!(
            breaker.record_result(third, Success, now + 5 * SECOND),
            Some(BreakerTransition::Closed)
        );
    }

    #[test]
    fn a_low_success_rate_opens_it_after_enough_requests() {
        let start = Instant::now();
        let rate = json!({ "successRate": { "percent": 80, "window": "10s", "minRequests": 20 } });
        let opens_at = |share: u32, pause: Duration| {
            let mut breaker = new_breaker(rate.clone(), start);
            (1..=200).find(|count| {
                let now = start + pause * *count;
                let permit = breaker.admit(now).unwrap();
                breaker
                    .record_result(permit, if count % share != 0 { Success } else { Failure }, now)
                    .is_some()
            })
        };
        assert_eq!(opens_at(2, Duration::ZERO), Some(20), "half of them fail");
        assert_eq!(opens_at(10, Duration::ZERO), None, "a tenth fails");
        assert_eq!(opens_at(2, SECOND), None, "there are never 20 in 10 s");
    }
}
