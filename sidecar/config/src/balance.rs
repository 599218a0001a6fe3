//! The `[balance]` table: load balancing, retries and outlier ejection.

use causeway_balance::BalancerSettings;
use causeway_runtime::config::setting::{duration, millis, secs, value};
use causeway_runtime::{ConfigDuration, ConfigSection, settings};

settings! {
    /// Load balancing and outlier ejection settings.
    #[derive(Eq)]
    pub struct BalanceConfig {
        /// Maximum endpoints to try per connection.
        ///
        /// Further endpoints are only tried while retrying is safe.
        pub attempts: u32 = value("N", 3).range(1, 16),
        /// Time to wait for an endpoint before trying another.
        ///
        /// Covers dialing, opening a stream and the application's accept. One second exceeds any
        /// WAN handshake.
        pub attempt_timeout: ConfigDuration = duration(secs(1)).range(millis(100), secs(60)),
        /// Time without a response before an endpoint is suspect.
        ///
        /// New connections then prefer other clusters. A gateway failover takes less than half of
        /// the default.
        pub suspect_after: ConfigDuration = duration(millis(600)).range(millis(100), secs(60)),
        /// Consecutive failures before an endpoint is ejected.
        ///
        /// A refused connection ejects it immediately.
        pub consecutive_failures: u32 =
            value("N", BalancerSettings::default().consecutive_failures).range(1, 100),
        /// Initial ejection time.
        ///
        /// Doubles with each further ejection.
        pub ejection_time: ConfigDuration =
            duration(BalancerSettings::default().ejection).range(millis(10), secs(3600)),
        /// Maximum ejection time.
        ///
        /// From `ejection-time` to 1h.
        pub max_ejection_time: ConfigDuration =
            duration(BalancerSettings::default().longest_ejection),
        /// Maximum share of endpoints ejected at once.
        ///
        /// Applies to each locality. Unless 0, one ejection is always allowed while another
        /// endpoint remains.
        pub max_ejected: u8 =
            value("PERCENT", BalancerSettings::default().max_ejected).range(0, 100),
        /// Share of healthy endpoints that a locality needs to keep its traffic.
        ///
        /// Below it, traffic spills to the next locality. 70 matches Envoy's overprovisioning
        /// factor of 1.4.
        pub healthy_share: u8 =
            value("PERCENT", BalancerSettings::default().healthy_share).range(1, 100),
        /// In-flight requests per endpoint at which traffic spills to the next locality.
        ///
        /// Only those of this sidecar count. 0 means no limit.
        pub spill_in_flight: u32 = value("N", 0).range(0, 1_000_000),
        /// Ramp-up time for a new endpoint.
        ///
        /// Also applies after an ejection.
        pub slow_start: ConfigDuration = duration(BalancerSettings::default().slow_start)
            .rule("a duration of at most 10m", |time| *time <= secs(600)),
        /// Time over which traffic returns to a recovered locality.
        ///
        /// Each sidecar varies it by up to 20%.
        pub return_time: ConfigDuration =
            duration(BalancerSettings::default().return_time).range(millis(100), secs(600)),
    }
    then check;
}

impl BalanceConfig {
    fn check(&self, section: &ConfigSection) {
        if !(self.ejection_time..=secs(3600)).contains(&self.max_ejection_time) {
            section.reject("max-ejection-time", "expected a duration from ejection-time to 1h");
        }
    }

    /// The settings for `causeway-balance`.
    pub fn settings(&self) -> BalancerSettings {
        BalancerSettings {
            always_ejects: false,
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
