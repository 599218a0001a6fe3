//! Retry delays. Pure: the caller supplies randomness and does the waiting.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Exponential backoff: delays start at `min` and double up to `max`.
///
/// | The caller | Uses |
/// | --- | --- |
/// | reconnects to a peer that others have lost too | [`next_delay`](Self::next_delay) |
/// | needs exact delays | [`next_exact_delay`](Self::next_exact_delay) |
/// | counts the failures itself | [`delay_after`](Self::delay_after) |
///
/// [`jitter`](Self::jitter) spreads an exact delay over a range of the caller's choice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    factor: u32,
    /// The number of delays since the last reset.
    steps: u32,
}

impl Backoff {
    /// Creates a backoff from `min` to `max`. A `max` below `min` is raised to `min`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        let max = if max.as_nanos() < min.as_nanos() { min } else { max };
        Self { min, max, factor: 2, steps: 0 }
    }

    /// Makes each delay `factor` times as long as the last, instead of twice.
    #[must_use]
    pub const fn with_factor(self, factor: u32) -> Self {
        Self { factor, ..self }
    }

    /// The exact delay that follows `steps` earlier ones, so `min` for 0.
    pub fn delay_after(&self, steps: u32) -> Duration {
        let growth = u128::from(self.factor).saturating_pow(steps);
        let nanos = self.min.as_nanos().saturating_mul(growth);
        Duration::from_nanos_u128(nanos.clamp(self.min.as_nanos(), self.max.as_nanos()))
    }

    /// Returns the next delay, without jitter.
    pub fn next_exact_delay(&mut self) -> Duration {
        let delay = self.delay_after(self.steps);
        self.steps = self.steps.saturating_add(1);
        delay
    }

    /// Returns the next delay, with full jitter above `min`. Its ceiling starts one step above
    /// `min`, so that clients that lose a peer together do not reconnect together.
    ///
    /// `random` should be uniform in `0.0..1.0`; other values are clamped.
    pub fn next_delay(&mut self, random: f64) -> Duration {
        self.steps = self.steps.saturating_add(1);
        let range = self.delay_after(self.steps) - self.min;
        self.min + Self::jitter(range, 0.0..=1.0, random).min(range)
    }

    /// Resets the backoff after a success.
    pub fn reset(&mut self) {
        self.steps = 0;
    }

    /// Multiplies `delay` by the factor that `random`, in `0.0..1.0`, picks from `factors`.
    pub fn jitter(delay: Duration, factors: RangeInclusive<f64>, random: f64) -> Duration {
        let random = if random.is_nan() { 0.0 } else { random.clamp(0.0, 1.0) };
        let (low, high) = factors.into_inner();
        let factor = low + (high - low) * random;
        Duration::try_from_secs_f64(delay.as_secs_f64() * factor).unwrap_or(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_ceiling_doubles_up_to_max_and_resets() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
        let waits: Vec<u128> = (0..4).map(|_| backoff.next_delay(1.0).as_millis()).collect();
        assert_eq!(waits, [200, 400, 500, 500]);
        assert_eq!(backoff.next_delay(0.0).as_millis(), 100);
        backoff.reset();
        assert_eq!(backoff.next_delay(0.5).as_millis(), 150);
    }

    #[test]
    fn exact_delays_start_at_min_and_grow_by_the_factor() {
        let doubling = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));
        let quadrupling = doubling.clone().with_factor(4);
        for (mut backoff, expected) in [(doubling, [1, 2, 4, 8]), (quadrupling, [1, 4, 16, 20])] {
            assert_eq!([0, 1, 2, 3].map(|steps| backoff.delay_after(steps).as_secs()), expected);
            assert_eq!(expected.map(|_| backoff.next_exact_delay().as_secs()), expected);
            backoff.reset();
            assert_eq!(backoff.next_exact_delay().as_secs(), 1);
        }
    }

    #[test]
    fn extreme_values_saturate() {
        let unlimited = Backoff::new(Duration::from_nanos(1), Duration::MAX);
        assert_eq!(unlimited.delay_after(u32::MAX), Duration::MAX);
        assert!(Backoff::new(Duration::ZERO, Duration::MAX).delay_after(u32::MAX).is_zero());
        assert_eq!(Backoff::jitter(Duration::MAX, 0.5..=1.5, 1.0), Duration::MAX);
    }

    #[test]
    fn jitter_covers_its_range_and_no_more() {
        let millis = [f64::NAN, -1.0, 0.5, 1.0, 9.0]
            .map(|random| Backoff::jitter(Duration::from_secs(1), 0.8..=1.2, random).as_millis());
        assert_eq!(millis, [800, 800, 1000, 1200, 1200]);
    }

    proptest! {
        #[test]
        fn a_wait_is_never_outside_its_bounds(
            min in 0u64..100_000, max in 0u64..10_000_000,
            random in proptest::collection::vec(any::<f64>(), 1..80)
        ) {
            let min = Duration::from_millis(min);
            let max = Duration::from_millis(max);
            let mut backoff = Backoff::new(min, max);
            for random in random {
                let delay = backoff.next_delay(random);
                prop_assert!(delay >= min && delay <= max.max(min));
            }
        }
    }
}
