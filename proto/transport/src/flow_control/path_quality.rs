//! Decides whether a path is good enough for large packets. Pure: no I/O or clock.
//!
//! A packet is lost with any of its fragments, so random loss counts about twenty times.

use std::time::Duration;

/// quinn sends ten packets at once, which is too bursty for the links between regions.
const MAX_RTT: Duration = Duration::from_millis(5);
/// A transfer that needs longer for a sample has little CPU time to save.
const MAX_SAMPLE_TIME: Duration = Duration::from_secs(2);
/// Large packets end when so many of [`LOSS_WINDOW`] are lost: 2%.
const MAX_LOST: u64 = 10;
const LOSS_WINDOW: u64 = 500;

/// The packets of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct PacketCounts {
    pub(super) sent: u64,
    pub(super) lost: u64,
}

impl PacketCounts {
    pub(super) fn since(self, before: Self) -> Self {
        Self { sent: self.sent - before.sent, lost: self.lost - before.lost }
    }
}

/// Judges a `sample` of normal packets that took `time`.
pub(super) fn suits_large_packets(sample: PacketCounts, time: Duration, rtt: Duration) -> bool {
    rtt <= MAX_RTT && time <= MAX_SAMPLE_TIME && sample.lost * 2000 < sample.sent
}

/// Watches the loss of large packets.
#[derive(Debug)]
pub(super) struct LossMonitor {
    window_start: PacketCounts,
}

impl LossMonitor {
    pub(super) fn new(total: PacketCounts) -> Self {
        Self { window_start: total }
    }

    pub(super) fn is_lossy(&mut self, total: PacketCounts) -> bool {
        let PacketCounts { sent, lost } = total.since(self.window_start);
        if sent >= LOSS_WINDOW {
            self.window_start = total;
        }
        lost * LOSS_WINDOW >= MAX_LOST * sent.max(LOSS_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_slow_or_lossy_path_keeps_normal_packets() {
        let suits = |(lost, time, rtt)| {
            let [time, rtt] = [time, rtt].map(Duration::from_millis);
            suits_large_packets(PacketCounts { sent: 3000, lost }, time, rtt)
        };
        let samples = [(1, 30, 1), (3, 30, 1), (0, 3000, 1), (0, 30, 20)];
        assert_eq!(samples.map(suits), [true, false, false, false]);
    }

    #[test]
    fn rare_loss_is_tolerated_and_a_good_past_hides_no_new_loss() {
        let mut monitor = LossMonitor::new(PacketCounts { sent: 0, lost: 0 });
        assert!(!(1..=1000).any(|lost| monitor.is_lossy(PacketCounts { sent: lost * 100, lost })));
        assert!(monitor.is_lossy(PacketCounts { sent: 100_040, lost: 1010 }));
    }
}
