//! Detects a dead connection by missing acknowledgments.
//!
//! QUIC's idle timeout is not enough, because it is at least three retransmission timeouts, which
//! grow with the measured RTT. A process that was paused for ten seconds measures a ten-second RTT
//! and would keep using a dead connection for another minute.

use causeway_gateway_state::sibling_status::STATUS_INTERVAL;
use causeway_transport::Connection;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};

/// Consecutive unacknowledged status intervals after which a connection is dead: 4 s.
const MAX_MISSED: u32 = 8;
/// The same limit after the sibling has redialed: 1 s.
const MAX_MISSED_SUSPECT: u32 = 2;

/// Returns when `connection` stops acknowledging the status sent every [`STATUS_INTERVAL`]. Counts
/// checks instead of time, because after a pause acknowledgments may still be waiting to be read.
pub(super) async fn wait_unresponsive(connection: &Connection, suspect: &Notify) {
    let mut ticks = interval(STATUS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut tracker = AckTracker::default();
    loop {
        let suspected = tokio::select! {
            _ = ticks.tick() => false,
            () = suspect.notified() => true,
        };
        let acknowledged = connection.stats().frame_rx.acks;
        match suspected {
            true => tracker.mark_suspect(acknowledged),
            false if tracker.check(acknowledged) => return,
            false => {}
        }
    }
}

/// Counts consecutive checks without a new acknowledgment.
#[derive(Debug, Default)]
struct AckTracker {
    acknowledged: u64,
    missed: u32,
}

impl AckTracker {
    /// Records the total number of acknowledgments. Returns whether the connection is dead.
    fn check(&mut self, acknowledged: u64) -> bool {
        self.missed = if acknowledged == self.acknowledged { self.missed + 1 } else { 0 };
        self.acknowledged = acknowledged;
        self.missed >= MAX_MISSED
    }

    /// Shortens the timeout. Only later acknowledgments count, since earlier ones may have been
    /// queued for a long time.
    fn mark_suspect(&mut self, acknowledged: u64) {
        self.acknowledged = acknowledged;
        self.missed = self.missed.max(MAX_MISSED - MAX_MISSED_SUSPECT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the checks until a connection without new acknowledgments is declared dead.
    fn ticks(tracker: &mut AckTracker) -> u32 {
        let acknowledged = tracker.acknowledged;
        (1..).find(|_| tracker.check(acknowledged)).unwrap()
    }

    #[test]
    fn a_dead_connection_takes_several_checks_and_fewer_if_suspect() {
        let mut tracker = AckTracker::default();
        assert!(!tracker.check(3));
        assert_eq!(ticks(&mut tracker), MAX_MISSED);
        assert!(!tracker.check(4), "it speaks again");
        tracker.mark_suspect(6);
        assert_eq!(
            ticks(&mut tracker),
            MAX_MISSED_SUSPECT,
            "what was acknowledged before does not count"
        );
        assert!(!tracker.check(7));
        tracker.mark_suspect(7);
        assert!(!tracker.check(8), "the doubt was wrong");
        assert_eq!(ticks(&mut tracker), MAX_MISSED);
    }
}
