//! Computes when to renew an SVID.

use crate::MAX_CLOCK_SKEW;
use std::time::SystemTime;

/// The maximum jitter is the lifetime divided by this: 5% in either direction.
const JITTER_DIVISOR: u32 = 20;
/// Resolution of the jitter.
const JITTER_STEPS: u32 = 10_000;

/// Returns the renewal time: two thirds of the lifetime after issuance, with up to 5% jitter
/// derived from the key hash `key`. This leaves at least a quarter of the lifetime to reach a
/// gateway, and spreads out certificates that were issued together. The result is deterministic.
pub(super) fn renewal_time(
    not_before: SystemTime,
    not_after: SystemTime,
    key: &[u8; 32],
) -> SystemTime {
    // Exclude the backdating, which would dominate a short lifetime.
    let issued = not_before
        .checked_add(MAX_CLOCK_SKEW)
        .filter(|issued| *issued < not_after)
        .unwrap_or(not_before);
    let lifetime = not_after.duration_since(issued).unwrap_or_default();
    let [a, b, c, d, ..] = *key;
    let step = u32::from_be_bytes([a, b, c, d]) % (JITTER_STEPS + 1);
    let earliest = lifetime * 2 / 3 - lifetime / JITTER_DIVISOR;
    let jitter = (lifetime / JITTER_DIVISOR * 2).mul_f64(f64::from(step) / f64::from(JITTER_STEPS));
    issued.checked_add(earliest + jitter).unwrap_or(not_after)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timestamp::from_unix;
    use proptest::prelude::*;
    use std::time::Duration;

    /// The minimum time between the start of renewal and expiry, for a given lifetime.
    fn margin(lifetime: Duration) -> Duration {
        (lifetime / 10).min(Duration::from_secs(3600))
    }

    #[test]
    fn renewal_is_due_at_two_thirds_with_jitter_by_key() {
        let issued = from_unix(1_800_000_000);
        let day = Duration::from_secs(24 * 3600);
        let at = |key: [u8; 32]| {
            renewal_time(issued - MAX_CLOCK_SKEW, issued + day, &key)
                .duration_since(issued)
                .unwrap()
                .as_secs()
        };
        assert_eq!(at([0; 32]), 57_600 - 4_320);
        let mut last = [0; 32];
        last[..4].copy_from_slice(&JITTER_STEPS.to_be_bytes());
        assert_eq!(at(last), 57_600 + 4_320);
        last[..4].copy_from_slice(&(JITTER_STEPS / 2).to_be_bytes());
        assert_eq!(at(last), 57_600);
    }

    #[test]
    fn a_short_lived_svid_is_not_due_immediately() {
        let issued = from_unix(1_800_000_000);
        let due = renewal_time(issued - MAX_CLOCK_SKEW, issued + Duration::from_secs(60), &[7; 32]);
        assert!(due > issued + Duration::from_secs(36) && due < issued + Duration::from_secs(44));
    }

    proptest! {
        #[test]
        fn renewal_always_leaves_a_margin_before_expiry(
            lifetime in 1u64..400 * 86_400, key: [u8; 32]
        ) {
            let issued = from_unix(1_800_000_000);
            let lifetime = Duration::from_secs(lifetime);
            let due = renewal_time(issued - MAX_CLOCK_SKEW, issued + lifetime, &key);
            prop_assert!(due > issued && due <= issued + lifetime - margin(lifetime));
            prop_assert_eq!(due, renewal_time(issued - MAX_CLOCK_SKEW, issued + lifetime, &key));
        }

        #[test]
        fn odd_certificates_never_panic(from: u32, to: u32, key: [u8; 32]) {
            let from = from_unix(from.into());
            let to = from_unix(to.into());
            prop_assert!(renewal_time(from, to, &key) <= to.max(from));
        }
    }
}
