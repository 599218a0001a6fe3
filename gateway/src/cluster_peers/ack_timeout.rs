//! Whether the other end of a connection that is written to still listens.
//!
//! QUIC's own idle timeout is not enough: it is never shorter than three retransmission timeouts, which follow the slowest answer. A
//! process that was stopped for ten seconds measures answers that took ten, and would use a connection that the other side has long
//! given up for a minute more.

use crate::sibling_status::STATUS_INTERVAL;
use causeway_transport::Connection;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};

/// After how many statuses in a row that nothing acknowledged a connection is dead: 4 s.
const MAX_MISSED: u32 = 8;
/// The same for one whose other end has dialled anew: 1 s.
const MAX_MISSED_SUSPECT: u32 = 2;

/// Returns when nobody acknowledges what is sent over `connection`, which is a status every
/// [`STATUS_INTERVAL`]. Looks are counted and not time: one who was stopped finds that much time
/// has passed and that the answers are still waiting to be read.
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

/// How often nothing was acknowledged.
#[derive(Debug, Default)]
struct AckTracker {
    acknowledged: u64,
    missed: u32,
}

impl AckTracker {
    /// So many acknowledgements have come in all. Returns whether none has for too long.
    fn check(&mut self, acknowledged: u64) -> bool {
        self.missed = if acknowledged == self.acknowledged { self.missed + 1 } else { 0 };
        self.acknowledged = acknowledged;
        self.missed >= MAX_MISSED
    }

    /// There is reason to think that it is dead: only what is acknowledged from now on speaks for it. What was until now may have waited
    /// to be read for long.
    fn mark_suspect(&mut self, acknowledged: u64) {
        self.acknowledged = acknowledged;
        self.missed = self.missed.max(MAX_MISSED - MAX_MISSED_SUSPECT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many looks it takes until a connection is dead that nobody acknowledges anything on.
    fn ticks(tracker: &mut AckTracker) -> u32 {
        let acknowledged = tracker.acknowledged;
        (1..).find(|_| tracker.check(acknowledged)).unwrap()
    }

    #[test]
    fn silence_takes_several_looks_and_fewer_when_there_is_doubt() {
        let mut tracker = AckTracker::default();
        assert!(!tracker.check(3));
        assert_eq!(ticks(&mut tracker), MAX_MISSED);
        assert!(!tracker.check(4), "it speaks again");
        tracker.mark_suspect(6);
        assert_eq!(ticks(&mut tracker), MAX_MISSED_SUSPECT, "what was acknowledged before does not count");
        assert!(!tracker.check(7));
        tracker.mark_suspect(7);
        assert!(!tracker.check(8), "the doubt was wrong");
        assert_eq!(ticks(&mut tracker), MAX_MISSED);
    }
}
