//! Asks for extra keep-alives after a stall has inflated QUIC's RTT estimate. No I/O.
//!
//! Until dozens of ACKs have corrected it, a lost packet waits for about as long as the stall took.

use std::time::Duration;

const MIN_INFLATED: Duration = Duration::from_millis(400);
const MAX_PROBES: u8 = 64;

#[derive(Debug, Default)]
pub(super) struct RttCorrection {
    /// The last estimate that was not inflated.
    usual: Option<Duration>,
    probes: u8,
}

impl RttCorrection {
    /// Takes the current estimate, and returns whether to send a probe and ask again soon.
    pub(super) fn poll_probe(&mut self, rtt: Duration) -> bool {
        let least = if self.probes > 0 { MIN_INFLATED / 8 } else { MIN_INFLATED };
        let is_inflated = rtt > least && self.usual.is_some_and(|usual| rtt / 3 > usual);
        if is_inflated && self.probes < MAX_PROBES {
            self.probes += 1;
            return true;
        }
        *self = Self { usual: Some(rtt), probes: 0 };
        false
    }

    /// The RTT without the stall.
    pub(super) fn usual(&self) -> Duration {
        self.usual.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_is_probed_until_it_is_corrected_or_has_proved_real() {
        let mut correction = RttCorrection::default();
        let mut poll = |millis| correction.poll_probe(Duration::from_millis(millis));
        assert_eq!([40, 5000, 300, 100].map(&mut poll), [false, true, true, false]);
        assert_eq!([900; 200].map(poll).iter().filter(|is_due| **is_due).count(), 64);
    }
}
