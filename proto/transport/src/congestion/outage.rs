//! Lets packets exceed the window while no ACK arrives. Pure: no I/O or clock.
//!
//! After a failover or an outage, the window is full of lost packets, and only a new packet's ACK
//! reveals that. But each such packet restarts quinn's probe timer, and only quinn's probes are
//! small enough for a path whose MTU has dropped. So the allowance pauses for them now and then.

use crate::udp::MIN_DATAGRAM;
use causeway_model::Backoff;
use std::time::{Duration, Instant};

/// The time without an ACK after which packets may exceed the window. Shorter than a failover.
const OUTAGE_THRESHOLD: Duration = Duration::from_millis(25);
/// The time until the first pause. Longer than a failover.
const FIRST_PERIOD: Duration = Duration::from_millis(300);
/// Each period is four times as long as the last, because each probe doubles quinn's timeout.
const PERIODS: Backoff = Backoff::new(FIRST_PERIOD, Duration::MAX).with_factor(4);
/// A smaller transmit may be only an ACK, which the window does not limit.
const MIN_DATA_BYTES: u64 = 1000;
/// The time per extra packet on a congested path.
const CONGESTED_INTERVAL: Duration = Duration::from_millis(125);
/// After this long without an ACK, only keep-alives trigger extra packets.
const MAX_TIMED_SILENCE: Duration = Duration::from_secs(4);

#[derive(Clone, Debug)]
pub(super) struct OutageAllowance {
    last_ack: Instant,
    /// The number of probes since the last ACK.
    probes: u32,
    pauses_at: Instant,
    /// A probe was needed, and no larger packet has been acknowledged since. quinn reduces the MTU
    /// after four such rounds.
    suspects_mtu: bool,
}

impl OutageAllowance {
    pub(super) fn new(now: Instant) -> Self {
        Self { last_ack: now, probes: 0, pauses_at: now + FIRST_PERIOD, suspects_mtu: false }
    }

    /// The bytes that may be in flight beyond the window.
    pub(super) fn bytes(&self, now: Instant, mtu: u64) -> u64 {
        let silence = now.saturating_duration_since(self.last_ack);
        if silence < OUTAGE_THRESHOLD || self.is_paused(now, mtu) {
            return 0;
        }
        let millis = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX >> 16);
        (millis.min(300) / 5 + millis / 50) * mtu
    }

    /// The same on a congested path, where a small window has long gaps between its ACKs.
    pub(super) fn bytes_if_congested(&self, now: Instant, mtu: u64, rtt: Duration) -> u64 {
        let usual_gap = rtt.min(Duration::from_secs(1));
        let overdue = now.saturating_duration_since(self.last_ack + usual_gap);
        let packets = overdue.as_millis() / CONGESTED_INTERVAL.as_millis();
        self.bytes(now, mtu).min(mtu.saturating_mul(packets.try_into().unwrap_or(u64::MAX)))
    }

    /// When to check whether that has grown.
    pub(super) fn next_check(&self, now: Instant) -> Option<Instant> {
        (now < self.last_ack + MAX_TIMED_SILENCE).then(|| now + CONGESTED_INTERVAL / 2)
    }

    fn is_paused(&self, now: Instant, mtu: u64) -> bool {
        now >= self.pauses_at && mtu > MIN_DATAGRAM.into()
    }

    /// Records a transmit of `bytes`, before which the window had `room` bytes left.
    pub(super) fn on_sent(&mut self, now: Instant, bytes: u64, room: u64, mtu: u64) {
        if bytes < MIN_DATA_BYTES || !self.is_paused(now, mtu) {
            return;
        }
        let is_probe = room <= mtu && !bytes.is_multiple_of(mtu);
        if is_probe {
            self.probes += 1;
            self.suspects_mtu = true;
        }
        // data after an idle time starts a period too
        if is_probe || room > mtu && !self.suspects_mtu {
            self.pauses_at = now + PERIODS.delay_after(self.probes);
        }
    }

    /// Delays the next pause, because a stall has made quinn's probes seconds late.
    pub(super) fn on_stall(&mut self) {
        self.pauses_at = self.last_ack + MAX_TIMED_SILENCE;
    }

    /// Delays it too, because it would begin before the first extra packet is due.
    pub(super) fn on_congestion(&mut self) {
        if !self.suspects_mtu {
            self.on_stall();
        }
    }

    /// Records that a packet of `bytes` was acknowledged.
    pub(super) fn on_ack(&mut self, now: Instant, bytes: u64) {
        let suspects_mtu = self.suspects_mtu && bytes <= MIN_DATAGRAM.into();
        *self = Self { suspects_mtu, ..Self::new(now) };
        if suspects_mtu {
            self.pauses_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MTU: u64 = 1452;
    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_long_outage_leaves_room_for_more_packets_except_for_a_few_probes() {
        let start = Instant::now();
        let mut allowance = OutageAllowance::new(start);
        let mut before = 0;
        let mut probes = Vec::new();
        assert_eq!(allowance.bytes(start + 10 * MS, MTU), 0);
        for millis in (50..20_000).step_by(50) {
            let now = start + millis * MS;
            if allowance.bytes(now, MTU) == 0 {
                probes.push(millis);
                allowance.on_sent(now, 2400, 0, MTU);
            }
            assert!(allowance.bytes(now, MTU) >= before + MTU, "after {millis} ms");
            before = allowance.bytes(now, MTU);
        }
        assert_eq!(probes, [300, 1500, 6300]);
    }

    #[test]
    fn a_small_window_gets_extra_packets_although_the_rtt_is_long() {
        let start = Instant::now();
        let mut allowance = OutageAllowance::new(start);
        allowance.on_congestion();
        let bytes = |millis| allowance.bytes_if_congested(start + MS * millis, MTU, 450 * MS);
        assert_eq!([500, 600, 1000].map(bytes), [0, MTU, 4 * MTU]);
    }

    #[test]
    fn while_only_probes_arrive_nothing_delays_the_next_one() {
        let start = Instant::now();
        let mut allowance = OutageAllowance::new(start);
        allowance.on_sent(start + 400 * MS, 2400, 0, MTU);
        allowance.on_ack(start + 450 * MS, 1200);
        allowance.on_sent(start + 450 * MS, 10 * MTU, 11 * MTU, MTU);
        assert_eq!(allowance.bytes(start + 500 * MS, MTU), 0);
        allowance.on_ack(start + 500 * MS, MTU);
        assert!(allowance.bytes(start + 550 * MS, MTU) > 0);
    }
}
