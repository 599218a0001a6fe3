//! Notices a queue that lasts, which is the sign of a full line.

use crate::quality::PathQuality;
use std::time::{Duration, Instant};

const LONG_QUEUE: Duration = Duration::from_millis(20);
/// A short queue counts if it overflows, and loses this many thousandths.
const SHORT_QUEUE: Duration = Duration::from_millis(3);
const OVERFLOW_LOSS: u64 = 20;
/// A queue is reported after this time.
const MIN_AGE: Duration = Duration::from_secs(10);
/// It may be empty for this long, because senders drain it to measure the RTT.
const MAX_PAUSE: Duration = Duration::from_secs(3);

/// The queue in one direction of a link.
#[derive(Clone, Copy, Debug)]
pub struct StandingQueue {
    /// How long packets wait.
    pub delay: Duration,
    /// The lost packets, in thousandths. Only the sender knows them.
    pub loss: Option<u64>,
    /// When it formed.
    pub since: Instant,
    seen_at: Instant,
}

/// The outgoing and the incoming queue.
#[derive(Debug, Default)]
pub(crate) struct StandingQueues([Option<StandingQueue>; 2]);

impl StandingQueues {
    /// Records the last second of the busiest path.
    pub(crate) fn record(&mut self, now: Instant, quality: &PathQuality) {
        let incoming = quality.rtt.saturating_sub(quality.base_rtt + quality.extra_delay);
        let measured = [(quality.extra_delay, Some(quality.loss())), (incoming, None)];
        for (queue, (delay, loss)) in self.0.iter_mut().zip(measured) {
            queue.take_if(|queue| now > queue.seen_at + MAX_PAUSE);
            if delay >= LONG_QUEUE || delay >= SHORT_QUEUE && loss >= Some(OVERFLOW_LOSS) {
                let since = queue.map_or(now, |queue| queue.since);
                *queue = Some(StandingQueue { delay, loss, since, seen_at: now });
            }
        }
    }

    pub(crate) fn lasting(&self, now: Instant) -> [Option<StandingQueue>; 2] {
        let lasts = |queue: &StandingQueue| {
            queue.seen_at >= queue.since + MIN_AGE && now <= queue.seen_at + MAX_PAUSE
        };
        self.0.map(|queue| queue.filter(lasts))
    }
}
