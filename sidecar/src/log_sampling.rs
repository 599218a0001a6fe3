//! Decides which access log lines are written.

use crate::config::{AccessLogConfig, AccessLogFormat, AccessLogRules};
use crate::quota::PerSecondQuota;
use causeway_otlp::TraceId;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use std::sync::OnceLock;
use std::time::Instant;

/// Applies `access-log-sampling` and `access-log-rate`. Keeps all lines until it is configured.
#[derive(Debug, Default)]
pub(crate) struct AccessLogSampler {
    config: OnceLock<AccessLogConfig>,
    /// Separate, so that other traffic cannot use up the lines for failures.
    failures: PerSecondQuota,
    others: PerSecondQuota,
    skipped: Family<[(&'static str, &'static str); 1], Counter>,
}

impl AccessLogSampler {
    /// Sets the configuration. Only the first call has an effect.
    pub(crate) fn configure(&self, config: &AccessLogConfig) {
        self.config.get_or_init(|| config.clone());
    }

    /// Adds the counts of skipped lines to `registry`.
    pub(crate) fn register(&self, registry: &mut Registry) {
        for cause in ["sampling", "rate"] {
            drop(self.skipped.get_or_create(&[("cause", cause)]));
        }
        let help = "Access log lines that sampling or the rate limit left out";
        registry.register("access_log_skipped_lines", help, self.skipped.clone());
    }

    /// Whether lines have Apache's combined format.
    pub(crate) fn is_combined(&self) -> bool {
        self.config.get().is_some_and(|config| config.format == Some(AccessLogFormat::Combined))
    }

    /// Whether to write the line of an entry that ended at `now`. Sampling depends only on the
    /// trace ID, so that both sidecars keep the same requests.
    pub(crate) fn keeps(
        &self,
        trace: TraceId,
        status: Option<u16>,
        is_failed: bool,
        now: Instant,
    ) -> bool {
        let Some(AccessLogConfig { sampling, rate, .. }) = self.config.get() else { return true };
        let is_sampled = sampling.as_ref().is_none_or(|rules| {
            trace.0 % u128::from(AccessLogRules::ALL) < rules.share(status, is_failed).into()
        });
        let quota = if is_failed { &self.failures } else { &self.others };
        let cause = match is_sampled {
            true if *rate == 0 || quota.admit(*rate, now) => return true,
            true => "rate",
            false => "sampling",
        };
        self.skipped.get_or_create(&[("cause", cause)]).inc();
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn sampler(config: &AccessLogConfig) -> AccessLogSampler {
        let sampler = AccessLogSampler::default();
        sampler.configure(config);
        sampler
    }

    #[test]
    fn a_share_of_the_lines_is_kept() {
        let sampling = "2xx=0.1".parse().ok();
        let sampler = sampler(&AccessLogConfig { sampling, ..AccessLogConfig::default() });
        let keeps = |_: &u32| sampler.keeps(TraceId::random(), Some(200), false, Instant::now());
        let kept = (0..20_000).filter(keeps).count();
        assert!((1_700..2_300).contains(&kept), "{kept}");
    }

    #[test]
    fn failures_have_a_rate_limit_of_their_own() {
        let sampler = sampler(&AccessLogConfig { rate: 3, ..AccessLogConfig::default() });
        let start = Instant::now();
        let kept = |is_failed, ms| {
            let now = start + Duration::from_millis(ms);
            let mut count = 0;
            for _ in 0..10 {
                if sampler.keeps(TraceId(1), None, is_failed, now) {
                    count += 1;
                }
            }
            count
        };
        assert_eq!([kept(false, 0), kept(false, 999), kept(true, 999)], [3, 0, 3]);
        assert_eq!(kept(false, 1000), 3);
        assert_eq!(sampler.skipped.get_or_create(&[("cause", "rate")]).get(), 31);
    }
}
