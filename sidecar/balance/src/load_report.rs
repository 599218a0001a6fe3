//! What a server's sidecar tells a caller about its load, and the encoding of that.

use std::time::Duration;

/// No reported time is longer.
pub(crate) const MAX_LATENCY: Duration = Duration::from_secs(600);

const IS_EXPLAINED: u8 = 1;
const HAS_LOCAL_CALLERS: u8 = 2;
const SHEDS_BURSTS: u8 = 4;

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
    /// The application has recently shed calls because they arrived too quickly.
    pub(crate) sheds_bursts: bool,
}

impl LoadReport {
    /// The length of the encoding.
    pub const LENGTH: usize = 21;

    pub(crate) fn failure_rate(&self) -> f64 {
        f64::from(self.failures) / f64::from(self.calls.max(1))
    }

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
            | (u8::from(self.sheds_bursts) * SHEDS_BURSTS);
        bytes
    }

    /// Decodes a peer's report. Values are clamped, and unknown flags are ignored.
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
            sheds_bursts: bytes[20] & SHEDS_BURSTS != 0,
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
            sheds_bursts: false,
        };
        let bytes = [0, 0, 1, 2, 0, 0, 3, 232, 0, 0, 1, 0, 0, 0, 0, 9, 1, 44, 4, 5, 2];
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
