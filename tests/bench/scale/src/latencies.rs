//! Latency samples and their percentiles.

use crate::results::Figures;
use std::time::Duration;

/// Latency samples.
#[derive(Clone, Debug, Default)]
pub(crate) struct Latencies(Vec<Duration>);

impl Latencies {
    /// Adds a sample.
    pub(crate) fn add(&mut self, time: Duration) {
        self.0.push(time);
    }

    /// Adds the samples of `other`.
    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// The number of samples.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The quantile `share` of the samples, in milliseconds.
    pub(crate) fn quantile(&self, share: f64) -> f64 {
        assert!(!self.0.is_empty(), "nothing was measured");
        let mut sorted = self.0.clone();
        sorted.sort();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "an index into the list"
        )]
        let place = (sorted.len() as f64 * share).ceil() as usize;
        millis(sorted[place.clamp(1, sorted.len()) - 1])
    }

    /// Records the median, the 99th percentile (with an optional goal) and the maximum.
    pub(crate) fn record(&self, figures: &mut Figures, what: &str, goal: Option<f64>) {
        figures.record(format!("{what}, p50 of {}", self.len()), self.quantile(0.5), "ms");
        let what_p99 = format!("{what}, p99");
        match goal {
            Some(goal) => figures.record_with_goal(what_p99, self.quantile(0.99), "ms", goal),
            None => figures.record(what_p99, self.quantile(0.99), "ms"),
        }
        figures.record(format!("{what}, max"), self.quantile(1.0), "ms");
    }
}

/// Converts to milliseconds.
pub(crate) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_actual_samples() {
        let mut times = Latencies::default();
        (1..=100).rev().for_each(|ms| times.add(Duration::from_millis(ms)));
        assert_eq!(
            [0.5, 0.99, 1.0, 0.0].map(|share| times.quantile(share).round()),
            [50.0, 99.0, 100.0, 1.0]
        );
    }
}
