//! What a server's sidecar tells a caller about its load, and the encoding of that.

use std::time::Duration;

/// No reported time is longer.
pub(crate) const MAX_LATENCY: Duration = Duration::from_secs(600);

const IS_EXPLAINED: u8 = 1;
const HAS_LOCAL_CALLERS: u8 = 2;
const MAY_FAIL_CALLER: u8 = 4;
/// The other bits of the last byte hold the spread, in this many steps.
const SPREAD_STEPS: f64 = 31.0;
const SPREAD_SHIFT: u8 = 3;

/// The load on one port of an endpoint, from all its callers. Times are in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LoadReport {
    /// Calls that wait for a response.
    pub(crate) waiting: u32,
    /// The recent time until a successful response; 0 if there was none.
    pub(crate) latency: f64,
    /// The same without a queue.
    pub(crate) baseline: f64,
    /// The delay that each waiting call adds; 0 without a standing queue.
    pub(crate) delay_per_call: f64,
    /// The number of waiting calls at which the application sheds; 0 if none is known.
    pub(crate) limit: u16,
    /// How many of the recent `calls` failed.
    pub(crate) failures: u8,
    pub(crate) calls: u8,
    /// This call was rejected because of `limit` or the caller's own quota, which is no fault.
    /// With a successful head: that quota would explain a rejection in the trailers.
    pub is_explained: bool,
    /// The endpoint has callers in its own cluster.
    pub(crate) has_local_callers: bool,
    /// The failures are not from overload, and not limited to a few other identities.
    pub(crate) may_fail_caller: bool,
    /// The share of calls that should ignore locality, because load has made calls fail here.
    pub(crate) spread: f64,
}

impl LoadReport {
    /// The length of the encoding.
    pub const LENGTH: usize = 21;

    /// Encodes the fields in their order: big-endian, with times in microseconds.
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    pub fn encode(&self) -> [u8; Self::LENGTH] {
        let micros = |seconds: f64| ((seconds * 1e6 + 0.5) as u32).to_be_bytes();
        let mut bytes = [0; Self::LENGTH];
        bytes[..4].copy_from_slice(&self.waiting.to_be_bytes());
        bytes[4..8].copy_from_slice(&micros(self.latency));
        bytes[8..12].copy_from_slice(&micros(self.baseline));
        bytes[12..16].copy_from_slice(&micros(self.delay_per_call));
        bytes[16..18].copy_from_slice(&self.limit.to_be_bytes());
        bytes[18] = self.failures;
        bytes[19] = self.calls;
        bytes[20] = (u8::from(self.is_explained) * IS_EXPLAINED)
            | (u8::from(self.has_local_callers) * HAS_LOCAL_CALLERS)
            | (u8::from(self.may_fail_caller) * MAY_FAIL_CALLER)
            | ((self.spread * SPREAD_STEPS + 0.5) as u8) << SPREAD_SHIFT;
        bytes
    }

    /// Decodes a peer's report. Values are clamped.
    pub fn decode(bytes: &[u8; Self::LENGTH]) -> Self {
        let word = |at: usize| u32::from_be_bytes(std::array::from_fn(|index| bytes[at + index]));
        let seconds = |at| (f64::from(word(at)) / 1e6).min(MAX_LATENCY.as_secs_f64());
        Self {
            waiting: word(0),
            latency: seconds(4),
            baseline: seconds(8),
            delay_per_call: seconds(12),
            limit: u16::from_be_bytes([bytes[16], bytes[17]]),
            failures: bytes[18].min(bytes[19]),
            calls: bytes[19],
            is_explained: bytes[20] & IS_EXPLAINED != 0,
            has_local_callers: bytes[20] & HAS_LOCAL_CALLERS != 0,
            may_fail_caller: bytes[20] & MAY_FAIL_CALLER != 0,
            spread: f64::from(bytes[20] >> SPREAD_SHIFT) / SPREAD_STEPS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_encoding_is_stable() {
        let report = LoadReport {
            waiting: 258,
            latency: 0.001,
            baseline: 0.000_256,
            delay_per_call: 0.000_009,
            limit: 300,
            failures: 4,
            calls: 5,
            is_explained: false,
            has_local_callers: true,
            may_fail_caller: false,
            spread: 1.0,
        };
        let bytes = [0, 0, 1, 2, 0, 0, 3, 232, 0, 0, 1, 0, 0, 0, 0, 9, 1, 44, 4, 5, 250];
        assert_eq!(report.encode(), bytes);
    }

    proptest! {
        #[test]
        fn any_bytes_give_a_bounded_report(bytes: [u8; LoadReport::LENGTH]) {
            let report = LoadReport::decode(&bytes);
            prop_assert!(report.latency.max(report.baseline).max(report.delay_per_call) <= 600.0);
            prop_assert!(report.failures <= report.calls);
            prop_assert_eq!(LoadReport::decode(&report.encode()), report);
        }
    }
}
