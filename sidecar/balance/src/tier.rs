//! Locality tiers and RTT classes.

use causeway_model::Locality;
use std::time::Duration;

/// The class of a path with an unknown RTT. Sorts after all others.
pub const UNKNOWN_PATH: u8 = u8::MAX;

/// The RTT ratio between adjacent classes.
const CLASS_RATIO: f64 = 1.5;
/// RTTs up to this value are in class 0, in seconds.
const MIN_RTT: f64 = 0.001;
/// The RTT of a path that has not been measured, in seconds.
const ASSUMED_RTT: f64 = 0.05;
/// A path keeps its class until it is this many classes from the center. The boundary is at 0.5.
const HYSTERESIS: f64 = 0.8;

/// The priority of a candidate by freshness and distance. Lower is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LocalityTier {
    /// The link to the offering cluster is unresponsive.
    pub stale: bool,
    /// A last resort: the gateway picks the endpoint, although endpoints are known.
    pub last_resort: bool,
    /// 0 for the same zone, 1 for the same region, 2 otherwise.
    pub distance: u8,
    /// The RTT class ([`path_class`]) for another region, otherwise 0.
    pub path: u8,
}

impl LocalityTier {
    /// The tier of an endpoint at `locality`, seen from `own` over a path of class `path`.
    pub fn new(own: &Locality, locality: &Locality, path: u8) -> Self {
        let distance = own.distance(locality);
        Self {
            stale: false,
            last_resort: false,
            distance,
            path: if distance < 2 { 0 } else { path },
        }
    }

    /// Whether it is in another region.
    pub(crate) fn is_remote(self) -> bool {
        self.distance >= 2
    }

    /// The approximate RTT in seconds.
    pub(crate) fn round_trip(self) -> f64 {
        match self.path {
            UNKNOWN_PATH => ASSUMED_RTT,
            class => MIN_RTT * CLASS_RATIO.powi(class.into()),
        }
    }

    /// The metric label value.
    pub fn kind(self) -> &'static str {
        match self {
            Self { stale: true, .. } => "stale",
            Self { last_resort: true, .. } => "last-resort",
            Self { distance: 0, .. } => "zone",
            Self { distance: 1, .. } => "region",
            _ => "remote",
        }
    }
}

/// The class of a path with `rtt`. Paths in one class count as equally near, and each class is 1.5
/// times the previous one. Near a boundary, a path stays in its previous class, `before`.
pub fn path_class(before: Option<u8>, rtt: Duration) -> u8 {
    let exact = (rtt.as_secs_f64().max(MIN_RTT) / MIN_RTT).ln() / CLASS_RATIO.ln();
    if let Some(before) = before.filter(|before| *before != UNKNOWN_PATH)
        && (exact - f64::from(before)).abs() <= HYSTERESIS
    {
        return before;
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "clamped to 0..=254"
    )]
    let class = exact.round().clamp(0.0, f64::from(UNKNOWN_PATH - 1)) as u8;
    class
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn tier(distance: u8, path: u8) -> LocalityTier {
        LocalityTier { stale: false, last_resort: false, distance, path }
    }

    #[test]
    fn nearer_tiers_sort_first_and_stale_ones_last() {
        let order = [
            tier(0, 0),
            tier(1, 0),
            tier(2, 3),
            tier(2, UNKNOWN_PATH),
            LocalityTier { last_resort: true, ..tier(0, 0) },
            LocalityTier { stale: true, ..tier(0, 0) },
        ];
        assert!(order.is_sorted());
        let kinds = order.map(LocalityTier::kind);
        assert_eq!(kinds, ["zone", "region", "remote", "remote", "last-resort", "stale"]);
    }

    #[test]
    fn the_path_class_counts_only_for_other_regions() {
        let place =
            |region: &str, zone: &str| Locality { region: region.into(), zone: zone.into() };
        let own = place("east", "1");
        assert_eq!(LocalityTier::new(&own, &place("east", "2"), 9), tier(1, 0));
        assert_eq!(LocalityTier::new(&own, &place("west", "1"), 9), tier(2, 9));
    }

    proptest! {
        #[test]
        fn a_longer_path_is_never_in_a_nearer_class(
            one in 0u64..10_000_000, more in 0u64..10_000_000
        ) {
            let near = Duration::from_micros(one);
            let far = Duration::from_micros(one + more);
            prop_assert!(path_class(None, near) <= path_class(None, far));
        }

        #[test]
        fn a_path_that_changes_little_stays_in_its_class(
            micros in 1000u64..10_000_000, percent in 92u64..=108
        ) {
            let class = path_class(None, Duration::from_micros(micros));
            let after = Duration::from_micros(micros * percent / 100);
            prop_assert_eq!(path_class(Some(class), after), class);
        }
    }
}
