//! Load balancer settings.

use std::time::Duration;

/// The settings of a [`Balancer`](crate::Balancer).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BalancerSettings {
    /// Consecutive failures that eject an endpoint, at least 1. A refusal or timeout ejects it
    /// immediately.
    pub consecutive_failures: u32,
    /// Eject even if other endpoints fail alike, or if a queue explains the timeouts.
    pub always_ejects: bool,
    /// Duration of the first ejection. It doubles with each further ejection.
    pub ejection: Duration,
    /// Maximum duration of an ejection.
    pub longest_ejection: Duration,
    /// Maximum percentage of a tier's endpoints that can be ejected. Unless this is 0, one can
    /// always be ejected if another is available.
    pub max_ejected: u8,
    /// Percentage of a tier's endpoints that must be available for it to take its full load, 1
    /// to 100.
    pub healthy_share: u8,
    /// Open connections per endpoint above which new ones spill over to the next tier. `None`
    /// disables this.
    pub spill_in_flight: Option<u32>,
    /// Time for a new or readmitted endpoint to reach its full weight.
    pub slow_start: Duration,
    /// Time for all load to return to a recovered nearer tier.
    pub return_time: Duration,
}

impl Default for BalancerSettings {
    fn default() -> Self {
        Self {
            consecutive_failures: 3,
            always_ejects: false,
            ejection: Duration::from_millis(500),
            longest_ejection: Duration::from_secs(30),
            max_ejected: 50,
            healthy_share: 70,
            spill_in_flight: None,
            slow_start: Duration::from_secs(5),
            return_time: Duration::from_secs(5),
        }
    }
}
