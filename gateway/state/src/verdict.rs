//! Judges whether a change has made calls worse, and whether undoing it would help.
//!
//! These are pure functions of samples of calls. They do not depend on the kind of change.

use causeway_wire::evacuation::CallSample;
use serde::{Deserialize, Serialize};

/// Fewer failed, shed or slow calls are no regression, and fewer good ones prove nothing.
pub const MIN_EVIDENCE: u64 = 5;
/// Lower latencies before a change count as this one, in milliseconds.
pub const LATENCY_FLOOR_MS: u32 = 100;
/// The latency that a change may add, in milliseconds: a round trip to another continent.
const ADDED_LATENCY_MS: u32 = 300;
/// So many failed or shed calls can rule out an alternative.
const MIN_LOSSES: u64 = 3;
/// Standard deviations by which a count must exceed its expected value. It is tested all the time.
const DEVIATIONS: f64 = 4.0;
/// The same for doubts about an alternative, where a mistake only delays a decision.
const DOUBT_DEVIATIONS: f64 = 2.0;
/// A better alternative has less than this share of the regression's losses or latency.
const IMPROVEMENT: f64 = 0.75;

/// What is normal for some calls. Rates are from 0 to 1.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expectation {
    /// The share of calls that failed before the change.
    pub failure_rate: f64,
    /// The share that was shed.
    pub shed_rate: f64,
    /// The 90th percentile of the latency, in milliseconds.
    pub p90_ms: u32,
    /// By how much each rate may rise.
    pub tolerance: f64,
}

/// How calls have become worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RegressionKind {
    /// More of them fail.
    Errors,
    /// More of them are turned away as too many.
    Shedding,
    /// Most of them are much slower.
    Latency,
}

/// Calls that fare worse than expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regression {
    /// In which way.
    pub kind: RegressionKind,
    /// The calls.
    pub sample: CallSample,
}

/// How the calls without a change compare to a [`Regression`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alternative {
    /// There are too few to tell.
    Unknown,
    /// Undoing the change would help.
    Better,
    /// They have the same problem.
    Similar,
    /// Undoing the change would do harm.
    Worse,
}

impl Expectation {
    /// Whether `sample` has more failures than expected.
    pub fn errors(&self, sample: CallSample) -> Option<Regression> {
        self.has_risen(sample.failed, sample.calls, self.failure_rate)
            .then_some(Regression { kind: RegressionKind::Errors, sample })
    }

    /// Whether `sample` has more shed calls or a much higher latency than expected.
    pub fn overload(&self, sample: CallSample) -> Option<Regression> {
        if self.has_risen(sample.shed, sample.calls, self.shed_rate) {
            return Some(Regression { kind: RegressionKind::Shedding, sample });
        }
        // Less load does not repair a destination at which every call times out.
        let is_slow = self.is_slow(sample) && sample.failed < sample.calls;
        is_slow.then_some(Regression { kind: RegressionKind::Latency, sample })
    }

    /// Compares the calls without the change, `unchanged`, to `regression`.
    pub fn compare(&self, regression: &Regression, unchanged: CallSample) -> Alternative {
        let calls = unchanged.calls;
        let lost = losses(unchanged);
        let rate = regression.loss_rate();
        let normal_rate = self.failure_rate + self.shed_rate;
        let loses_more = lost >= calls
            || exceeds(lost, calls, rate.max(self.tolerance), self.tolerance, DEVIATIONS);
        let loses_too = lost as f64 >= calls as f64 * rate * IMPROVEMENT
            && exceeds(lost, calls, normal_rate.min(rate), self.tolerance, DOUBT_DEVIATIONS);
        let is_slow = regression.kind == RegressionKind::Latency && self.is_slow(unchanged);
        let slowness = f64::from(unchanged.p50_ms) / f64::from(regression.sample.p50_ms.max(1));
        if (lost >= MIN_LOSSES && loses_more) || (is_slow && slowness * IMPROVEMENT > 1.0) {
            Alternative::Worse
        } else if (lost >= MIN_LOSSES && loses_too) || (is_slow && slowness >= IMPROVEMENT) {
            Alternative::Similar
        } else if calls < MIN_EVIDENCE || loses_too {
            Alternative::Unknown
        } else {
            Alternative::Better
        }
    }

    fn has_risen(&self, count: u64, calls: u64, rate: f64) -> bool {
        count >= MIN_EVIDENCE && exceeds(count, calls, rate, self.tolerance, DEVIATIONS)
    }

    /// Compares the median to the earlier tail, so that a varying share of long polls is normal.
    fn is_slow(&self, sample: CallSample) -> bool {
        sample.p50_ms.saturating_sub(ADDED_LATENCY_MS) / 2 > self.p90_ms.max(LATENCY_FLOOR_MS)
    }
}

impl Regression {
    /// The share of calls that failed or were shed.
    pub fn loss_rate(&self) -> f64 {
        (losses(self.sample) as f64 / self.sample.calls.max(1) as f64).min(1.0)
    }

    /// [`Self::loss_rate`] in percent, rounded down.
    pub fn loss_percent(&self) -> u8 {
        let percent = losses(self.sample).saturating_mul(100) / self.sample.calls.max(1);
        u8::try_from(percent.min(100)).unwrap_or(100)
    }

    /// Whether less load is likely to end it.
    pub fn is_overload(&self) -> bool {
        self.kind != RegressionKind::Errors
    }

    /// Orders regressions by their harm.
    pub fn severity(&self) -> (u8, u32) {
        (self.loss_percent(), self.sample.p50_ms)
    }
}

/// The calls that failed or were shed.
pub fn losses(sample: CallSample) -> u64 {
    sample.failed.saturating_add(sample.shed)
}

/// A one-sided z-test: whether `count` of `calls` is more than `rate` and `margin` explain.
fn exceeds(count: u64, calls: u64, rate: f64, margin: f64, deviations: f64) -> bool {
    let calls = calls as f64;
    let rate = rate.min(1.0);
    let chance = deviations * (calls * rate * (1.0 - rate)).sqrt();
    count as f64 > calls * (rate + margin) + chance
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::splitmix64;

    const HEALTHY: Expectation =
        Expectation { failure_rate: 0.0, shed_rate: 0.0, p90_ms: 12, tolerance: 0.05 };

    /// Calls that fail and are shed with these probabilities in percent.
    fn sample(seed: u64, failing: u64, shedding: u64) -> CallSample {
        let calls = 200 + splitmix64(seed) % 2000;
        let draws = (0..calls).map(|call| splitmix64(splitmix64(seed) ^ call) % 100);
        let failed = draws.clone().filter(|draw| *draw < failing).count() as u64;
        let shed = draws.filter(|draw| *draw >= 100 - shedding).count() as u64;
        CallSample { calls, failed, shed, ..CallSample::default() }
    }

    fn taking(p50_ms: u32) -> CallSample {
        CallSample { calls: 100, p50_ms, p90_ms: p50_ms, ..CallSample::default() }
    }

    #[test]
    fn only_a_rise_is_a_regression() {
        let quota = Expectation { failure_rate: 0.1, shed_rate: 0.3, ..HEALTHY };
        for seed in 0..300 {
            let steady = sample(seed, 10, 30);
            assert_eq!(quota.errors(steady).or(quota.overload(steady)), None, "seed {seed}");
            assert!(quota.errors(sample(seed, 50, 30)).is_some(), "seed {seed}");
            assert!(quota.overload(sample(seed, 10, 75)).is_some(), "seed {seed}");
        }
        assert!(HEALTHY.overload(taking(3400)).is_some());
        assert_eq!(HEALTHY.overload(CallSample { failed: 100, ..taking(3400) }), None);
        assert_eq!(HEALTHY.overload(taking(280)), None, "another continent");
        let long_polls = Expectation { p90_ms: 30_000, ..HEALTHY };
        assert_eq!(long_polls.overload(taking(30_000)), None);
    }

    #[test]
    fn an_alternative_is_judged_by_what_callers_would_get() {
        // The failures before the change do not make a failing alternative acceptable.
        let incident = Expectation { failure_rate: 0.9, ..HEALTHY };
        for seed in 0..300 {
            let shedding = HEALTHY.overload(sample(seed, 0, 50)).unwrap();
            let failing = |percent| sample(seed + 1000, percent, 0);
            assert_eq!(HEALTHY.compare(&shedding, failing(5)), Alternative::Better, "seed {seed}");
            assert_eq!(
                HEALTHY.compare(&shedding, failing(50)),
                Alternative::Similar,
                "seed {seed}"
            );
            assert_eq!(incident.compare(&shedding, failing(90)), Alternative::Worse, "seed {seed}");
        }
        let slow = HEALTHY.overload(taking(3400)).unwrap();
        assert_eq!(HEALTHY.compare(&slow, CallSample::default()), Alternative::Unknown);
        assert_eq!(HEALTHY.compare(&slow, taking(12)), Alternative::Better);
        assert_eq!(HEALTHY.compare(&slow, taking(3000)), Alternative::Similar);
        let few_errors = CallSample { calls: 50, failed: 3, ..taking(12) };
        assert_ne!(HEALTHY.compare(&slow, few_errors), Alternative::Worse);
        assert_eq!(HEALTHY.compare(&slow, taking(9000)), Alternative::Worse);
        assert_eq!(HEALTHY.compare(&slow, sample(0, 50, 0)), Alternative::Worse);
    }

    #[test]
    fn impossible_counts_of_a_peer_stay_in_range() {
        let sample = CallSample { calls: 0, failed: u64::MAX, shed: u64::MAX, ..taking(u32::MAX) };
        let regression = HEALTHY.overload(sample).unwrap();
        assert_eq!(regression.loss_percent(), 100);
        assert_eq!(HEALTHY.compare(&regression, sample), Alternative::Worse);
    }
}
