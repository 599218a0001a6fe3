//! Decides which requests are traced.

use crate::context::TraceId;
use std::time::Duration;

/// The head sampling ratio, and the duration from which a request is traced regardless.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sampler {
    pub(crate) ratio: f64,
    pub(crate) slow: Duration,
}

impl Sampler {
    /// Whether a trace is sampled. Depends only on the id, so processes with the same ratio agree.
    pub fn samples(&self, trace: TraceId) -> bool {
        // W3C Trace Context makes the last 56 bits random; 53 of them fit a float exactly
        const RANGE: u128 = 1 << 53;
        (((trace.0 >> 3) % RANGE) as f64) < self.ratio * RANGE as f64
    }

    /// Whether a request is slow enough to be traced without being sampled. A threshold of zero
    /// turns this off.
    pub fn is_slow(&self, duration: Duration) -> bool {
        !self.slow.is_zero() && duration >= self.slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_is_the_share_of_sampled_traces() {
        let count = |ratio| {
            let sampler = Sampler { ratio, slow: Duration::ZERO };
            assert!(!sampler.is_slow(Duration::MAX));
            (0..1024).filter(|id| sampler.samples(TraceId(id << 46 | 1))).count()
        };
        assert_eq!([count(0.0), count(0.25), count(1.0)], [0, 256, 1024]);
        let sampler = Sampler { ratio: 1.0, slow: Duration::from_secs(1) };
        assert!(sampler.samples(TraceId(u128::MAX)));
        assert!(sampler.is_slow(Duration::from_secs(1)) && !sampler.is_slow(Duration::ZERO));
    }
}
