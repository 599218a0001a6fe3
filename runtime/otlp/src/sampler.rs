//! Decides which requests are traced.

use crate::context::TraceId;
use causeway_runtime::config::PodUse::Annotation;
use causeway_runtime::config::setting::{duration, millis, value};
use causeway_runtime::settings;
use std::str::FromStr;
use std::time::Duration;

settings! {
    /// The head sampling ratio, and the duration from which a request is traced regardless.
    #[derive(Copy)]
    pub struct Sampler {
        /// Share of requests to trace unless the caller has decided, 0 to 1.
        pub(crate) ratio: f64 = value("SHARE", 0.01)
            .key("trace-sampling")
            .in_pods(Annotation)
            .omit_default()
            .read_with(|top, key| top.merged(key).map(|SamplingRatio(ratio)| ratio)),
        /// Also export the spans of requests that are this slow.
        pub(crate) slow: Duration =
            duration(millis(500)).key("trace-slow").in_pods(Annotation).omit_default(),
    }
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

struct SamplingRatio(f64);

impl FromStr for SamplingRatio {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ratio = text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        ratio.map(Self).ok_or("expected a share from 0 to 1, such as 0.01 for one request in 100")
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
