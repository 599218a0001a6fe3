//! Asks for extra keep-alives until QUIC's own loss recovery works again after an outage. No I/O.
//!
//! Its probes have backed off, and only the ACK of a new packet resets them. That packet is often
//! lost, because all senders restart at once. A stall also inflates its RTT estimate: until dozens
//! of ACKs have corrected that, a lost packet waits for about as long as the stall took.

use std::time::{Duration, Instant};

const MIN_INFLATED: Duration = Duration::from_millis(400);
const MAX_PROBES: u8 = 64;

#[derive(Debug, Default)]
pub(super) struct OutageProbeSchedule {
    /// The last estimate that was not inflated.
    usual_rtt: Option<Duration>,
    /// When the peer's silence ended, until a later packet is acknowledged.
    resumed_at: Option<Instant>,
    probes: u8,
}

impl OutageProbeSchedule {
    /// Records that the peer is heard again.
    pub(super) fn on_silence_ended(&mut self, now: Instant) {
        self.resumed_at = Some(now);
        self.probes = 0;
    }

    /// Returns whether to send a probe and ask again soon. `rtt` is the current estimate, and
    /// `last_acked` returns when the newest acknowledged packet was sent.
    pub(super) fn poll_probe(
        &mut self,
        rtt: Duration,
        last_acked: impl FnOnce() -> Option<Instant>,
    ) -> bool {
        self.resumed_at.take_if(|at| last_acked() >= Some(*at));
        let least = if self.probes > 0 { MIN_INFLATED / 8 } else { MIN_INFLATED };
        let is_inflated = rtt > least && self.usual_rtt.is_some_and(|usual| rtt / 3 > usual);
        if (is_inflated || self.resumed_at.is_some()) && self.probes < MAX_PROBES {
            self.probes += 1;
            return true;
        }
        *self = Self { usual_rtt: Some(rtt), ..Self::default() };
        false
    }

    /// The RTT without the stall.
    pub(super) fn usual_rtt(&self) -> Duration {
        self.usual_rtt.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RTT: Duration = Duration::from_millis(40);

    #[test]
    fn a_jump_is_probed_until_it_is_corrected_or_has_proved_real() {
        let mut probes = OutageProbeSchedule::default();
        let mut poll = |millis| probes.poll_probe(Duration::from_millis(millis), || None);
        assert_eq!([40, 5000, 300, 100].map(&mut poll), [false, true, true, false]);
        assert_eq!([900; 200].map(poll).iter().filter(|is_due| **is_due).count(), 64);
    }

    #[test]
    fn only_the_ack_of_a_packet_from_after_the_silence_ends_the_probes() {
        let before = Instant::now();
        let mut probes = OutageProbeSchedule::default();
        probes.on_silence_ended(before + RTT);
        let acked = [None, Some(before), Some(before + RTT), Some(before + RTT)];
        assert_eq!(acked.map(|at| probes.poll_probe(RTT, || at)), [true, true, false, false]);
        probes.on_silence_ended(before + RTT);
        for _ in 0..MAX_PROBES {
            assert!(probes.poll_probe(RTT, || Some(before)));
        }
        assert!(!probes.poll_probe(RTT, || Some(before)));
    }
}
