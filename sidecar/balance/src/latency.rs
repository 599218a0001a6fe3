//! Latency estimation for an endpoint.

use crate::power_of_two::is_worse;
use std::time::{Duration, Instant};

/// Weight of a sample above the estimate. Higher than `ALPHA_DOWN`, to react quickly to slowdowns.
const ALPHA_UP: f64 = 0.5;
/// Weight of a sample below the estimate.
const ALPHA_DOWN: f64 = 0.3;
/// Initial decay time constant, in seconds. Without samples, an estimate decays toward the best
/// endpoint's, so a slow endpoint is retried.
const MIN_DECAY: f64 = 0.05;
/// Maximum decay time constant, in seconds. It doubles each time an endpoint is still slow.
const MAX_DECAY: f64 = 3.0;

/// A moving latency estimate, in seconds.
///
/// Each sample is replaced by the median of the last three, which filters out scheduling delays and
/// packet loss. After a pause, the next sample resets the estimate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LatencyEstimate {
    estimate: f64,
    /// The previous samples, newest first.
    last: [f64; 2],
    /// Number of valid entries in `last`.
    count: u8,
    at: Option<Instant>,
    decay: f64,
}

impl Default for LatencyEstimate {
    fn default() -> Self {
        Self { estimate: 0.0, last: [0.0; 2], count: 0, at: None, decay: MIN_DECAY }
    }
}

impl LatencyEstimate {
    /// Records a sample. `best` is the lowest latency of all candidates, in seconds.
    pub(crate) fn sample(&mut self, elapsed: Duration, best: f64, now: Instant) {
        let elapsed = elapsed.as_secs_f64();
        if self.at.is_none_or(|at| now.saturating_duration_since(at).as_secs_f64() > self.decay) {
            self.count = 0;
            self.estimate = elapsed;
            if is_worse(elapsed, best) {
                self.decay = (self.decay * 2.0).min(MAX_DECAY);
            }
        } else {
            let filtered =
                if self.count < 2 { elapsed.min(self.last[0]) } else { median(elapsed, self.last) };
            let alpha = if filtered > self.estimate { ALPHA_UP } else { ALPHA_DOWN };
            self.estimate += (filtered - self.estimate) * alpha;
        }
        if !is_worse(elapsed, best) {
            self.decay = MIN_DECAY;
        }
        self.last = [elapsed, self.last[0]];
        self.count = (self.count + 1).min(2);
        self.at = Some(now);
    }

    /// The estimate at the time of the last sample, if any.
    pub(crate) fn last_estimate(&self) -> Option<f64> {
        self.at.map(|_| self.estimate)
    }

    /// The estimate at `now`, decayed toward `best`. Without samples, returns `best`.
    pub(crate) fn estimate(&self, best: f64, now: Instant) -> f64 {
        let Some(at) = self.at else { return best };
        let unused = now.saturating_duration_since(at).as_secs_f64();
        best + (self.estimate - best) * (-unused / self.decay).exp()
    }

    /// Discards all samples.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

fn median(a: f64, [b, c]: [f64; 2]) -> f64 {
    a.min(b).max(a.max(b).min(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    const BEST: f64 = 0.005;

    #[test]
    fn one_outlier_is_ignored_but_two_count() {
        let mut latency = LatencyEstimate::default();
        let mut now = Instant::now();
        for _ in 0..5 {
            latency.sample(ms(5), BEST, now);
            now += ms(10);
        }
        latency.sample(ms(500), BEST, now);
        assert!((latency.estimate - BEST).abs() < 1e-9, "{latency:?}");
        latency.sample(ms(500), BEST, now);
        assert!(latency.estimate > 0.2, "{latency:?}");
    }

    /// How long after `now` a slow endpoint is rated as good as the others again.
    fn retried(latency: &LatencyEstimate, now: Instant) -> Duration {
        let like_others = |wait: &u64| !is_worse(latency.estimate(BEST, now + ms(*wait)), BEST);
        ms((0..100_000).step_by(10).find(like_others).unwrap())
    }

    #[test]
    fn a_slow_endpoint_is_retried_with_backoff() {
        let mut latency = LatencyEstimate::default();
        let mut now = Instant::now();
        let mut waits = Vec::new();
        for _ in 0..8 {
            latency.sample(ms(50), BEST, now);
            waits.push(retried(&latency, now));
            now += waits[waits.len() - 1] + ms(10);
        }
        assert!(waits.is_sorted() && waits[0] < ms(500), "{waits:?}");
        assert!((ms(5000)..ms(8000)).contains(&waits[7]), "{waits:?}");
        // The first good sample resets the backoff.
        latency.sample(ms(5), BEST, now + ms(10_000));
        assert_eq!(retried(&latency, now + ms(10_000)), ms(0));
        latency.sample(ms(50), BEST, now + ms(12_000));
        assert!(retried(&latency, now + ms(12_000)) < ms(500));
    }

    #[test]
    fn an_unknown_latency_is_assumed_to_be_the_best() {
        assert!((LatencyEstimate::default().estimate(BEST, Instant::now()) - BEST).abs() < 1e-9);
        assert_eq!(LatencyEstimate::default().last_estimate(), None);
    }
}
