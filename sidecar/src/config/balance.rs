//! The `[balance]` table: load balancing, retries and outlier ejection.

use super::table::settings_table;
use causeway_balance::BalancerSettings;
use causeway_runtime::config::{ConfigDuration, ConfigSection};
use std::time::Duration;

settings_table! {
    /// Load balancing and outlier ejection settings.
    pub struct BalanceConfig {
        /// Maximum endpoints tried per connection while retrying is safe; 1 to 16.
        pub attempts: u32 = 3,
        /// Timeout of one attempt while other endpoints remain; 100 ms to 1 min. Covers dialing,
        /// opening a stream and the application's accept. One second exceeds any WAN handshake.
        pub attempt_timeout: ConfigDuration = ConfigDuration::from_secs(1),
        /// How long a remote cluster may be unresponsive before new connections prefer other
        /// clusters; 100 ms to 1 min. A gateway failover takes less than half of the default 600
        /// ms.
        pub suspect_after: ConfigDuration = ConfigDuration(Duration::from_millis(600)),
        /// Consecutive failures that eject an endpoint; 1 to 100. A refused connection ejects it
        /// immediately.
        pub consecutive_failures: u32 = BalancerSettings::default().consecutive_failures,
        /// Duration of the first ejection; 10 ms to 1 h. Doubles with each further ejection.
        pub ejection_time: ConfigDuration =
            ConfigDuration(BalancerSettings::default().ejection),
        /// Maximum ejection time; from `ejection-time` to 1 h.
        pub max_ejection_time: ConfigDuration =
            ConfigDuration(BalancerSettings::default().longest_ejection),
        /// Maximum percentage of a locality's endpoints ejected at once; 0 to 100. Unless 0, one
        /// ejection is always allowed while another endpoint remains.
        pub max_ejected: u8 = BalancerSettings::default().max_ejected,
        /// Percentage of healthy endpoints at which a locality gets its full load; 1 to 100. Below
        /// it, traffic spills to the next locality. 70 matches Envoy's overprovisioning factor of
        /// 1.4.
        pub healthy_share: u8 = BalancerSettings::default().healthy_share,
        /// Open connections per endpoint, from this sidecar, above which a locality spills to the
        /// next; 0 means no limit.
        pub spill_in_flight: u32 = 0,
        /// Ramp-up time for a new or previously ejected endpoint; at most 10 min.
        pub slow_start: ConfigDuration =
            ConfigDuration(BalancerSettings::default().slow_start),
        /// Time to shift all traffic back to a nearer locality that has recovered; 100 ms to 10
        /// min. Each sidecar varies it by up to 20%.
        pub return_time: ConfigDuration =
            ConfigDuration(BalancerSettings::default().return_time),
    }
}

impl BalanceConfig {
    /// Reads the table `[balance]`.
    pub(super) fn read(section: &ConfigSection) -> Self {
        let config = Self::read_keys(section);
        config.check(section);
        config
    }

    fn check(&self, section: &ConfigSection) {
        for (key, value, (least, most)) in [
            ("attempts", self.attempts, (1, 16)),
            ("consecutive-failures", self.consecutive_failures, (1, 100)),
            ("max-ejected", self.max_ejected.into(), (0, 100)),
            ("healthy-share", self.healthy_share.into(), (1, 100)),
            ("spill-in-flight", self.spill_in_flight, (0, 1_000_000)),
        ] {
            if !(least..=most).contains(&value) {
                section.reject(key, format!("expected an integer from {least} to {most}"));
            }
        }
        let (ms, minutes) = (Duration::from_millis, |count: u64| Duration::from_secs(count * 60));
        for (key, value, (least, most), text) in [
            ("attempt-timeout", self.attempt_timeout, (ms(100), minutes(1)), "from 100ms to 1m"),
            ("suspect-after", self.suspect_after, (ms(100), minutes(1)), "from 100ms to 1m"),
            ("ejection-time", self.ejection_time, (ms(10), minutes(60)), "from 10ms to 1h"),
            ("slow-start", self.slow_start, (ms(0), minutes(10)), "of at most 10m"),
            ("return-time", self.return_time, (ms(100), minutes(10)), "from 100ms to 10m"),
        ] {
            if !(least..=most).contains(&*value) {
                section.reject(key, format!("expected a duration {text}"));
            }
        }
        if !(*self.ejection_time..=minutes(60)).contains(&*self.max_ejection_time) {
            section.reject("max-ejection-time", "expected a duration from ejection-time to 1h");
        }
    }

    /// The settings for `causeway-balance`.
    pub(crate) fn settings(&self) -> BalancerSettings {
        BalancerSettings {
            consecutive_failures: self.consecutive_failures,
            ejection: self.ejection_time.get(),
            longest_ejection: self.max_ejection_time.get(),
            max_ejected: self.max_ejected,
            healthy_share: self.healthy_share,
            spill_in_flight: Some(self.spill_in_flight).filter(|most| *most > 0),
            slow_start: self.slow_start.get(),
            return_time: self.return_time.get(),
        }
    }
}
