//! Tells traffic from the keep-alives of idle connections, which need only one answered probe each.
//! Pure: no I/O or clock.

use causeway_paths::SentCounts;

/// A keep-alive with its acknowledgments fits in these limits.
const MAX_PACKETS: u64 = 3;
const MAX_BYTES: u64 = 160;
/// In packets.
const LONG_BURST: u64 = 100;

/// The packets on one path since it last paused.
#[derive(Default)]
pub(super) struct PacketBurst {
    start: SentCounts,
    latest: SentCounts,
    /// The first probe after the latest packet, until it or a later one is answered.
    awaited: Option<u64>,
}

impl PacketBurst {
    /// Ends the burst, because nothing was `sent` for a while.
    pub(super) fn on_pause(&mut self, sent: SentCounts) {
        *self = Self { start: sent, latest: sent, awaited: None };
    }

    /// Records what was `sent` before probe `next_seq`.
    pub(super) fn on_sent(&mut self, sent: SentCounts, next_seq: u64) {
        if std::mem::replace(&mut self.latest, sent).packets != sent.packets {
            self.awaited = Some(next_seq);
        }
    }

    pub(super) fn on_reply(&mut self, seq: u64) {
        self.awaited.take_if(|awaited| *awaited <= seq);
    }

    /// Whether it is more than a keep-alive.
    pub(super) fn is_traffic(&self) -> bool {
        self.latest.packets > self.start.packets + MAX_PACKETS
            || self.latest.traffic > self.start.traffic + MAX_BYTES
    }

    /// Whether it is more than a few connections send when they start or resume.
    pub(super) fn is_long(&self) -> bool {
        self.latest.packets > self.start.packets + LONG_BURST
    }

    /// Whether no probe after the latest packet has been answered.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.awaited.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(packets: u64, traffic: u64) -> SentCounts {
        SentCounts { packets, traffic, ..SentCounts::default() }
    }

    #[test]
    fn each_keep_alive_needs_probes_until_a_later_one_is_answered() {
        let mut burst = PacketBurst::default();
        for n in 1..10 {
            burst.on_sent(sent(n, 50 * n), n);
            burst.on_reply(n - 1);
            assert!(burst.is_unconfirmed() && !burst.is_traffic());
            burst.on_reply(n);
            burst.on_sent(sent(n, 50 * n), n + 1);
            assert!(!burst.is_unconfirmed());
            burst.on_pause(sent(n, 50 * n));
        }
    }

    #[test]
    fn traffic_needs_probes_until_it_pauses() {
        for counts in [sent(1, 1200), sent(4, 0)] {
            let mut burst = PacketBurst::default();
            burst.on_sent(counts, 1);
            burst.on_reply(1);
            assert!(burst.is_traffic());
            burst.on_pause(counts);
            assert!(!burst.is_traffic());
        }
    }
}
