//! Loss over a sliding window, computed from counters.

use super::HEARTBEAT_INTERVAL;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time over which loss is measured.
const WINDOW: Duration = Duration::from_secs(20);
/// More than a peer sends within the window.
const MAX_SAMPLES: usize = 64;
/// Loss recurs from this many separate gaps in the window. An outage leaves only one.
const RECURRING_GAPS: usize = 3;

/// Samples of (time, highest sequence number, received count).
#[derive(Clone, Debug, Default)]
pub(super) struct LossWindow(VecDeque<(Instant, u64, u64)>);

impl LossWindow {
    /// Adds a sample. Counters that go backward reset the window. So does the first arrival,
    /// because a restarted receiver has not lost what was sent before its start.
    pub(super) fn push(&mut self, now: Instant, highest_seq: u64, arrived: u64) {
        let starts_over = |n, a| highest_seq < n || arrived < a || (a == 0 && arrived > 0);
        if self.0.back().is_some_and(|&(_, n, a)| starts_over(n, a)) {
            self.0.clear();
        }
        let old = |at: &Instant| now.saturating_duration_since(*at) > WINDOW;
        while self.0.len() >= MAX_SAMPLES || self.0.front().is_some_and(|(at, ..)| old(at)) {
            self.0.pop_front();
        }
        self.0.push_back((now, highest_seq, arrived));
    }

    /// Whether heartbeats were lost on several separate occasions.
    pub(super) fn is_recurring(&self, now: Instant) -> bool {
        let recent = self.0.iter().filter(|(at, ..)| now.saturating_duration_since(*at) <= WINDOW);
        let lost = recent.map(|(_, sent, arrived)| sent.saturating_sub(*arrived));
        let gaps = lost.clone().zip(lost.skip(1)).filter(|(before, after)| after > before);
        gaps.count() >= RECURRING_GAPS
    }

    /// The loss in percent, given that nothing has arrived for `idle`; `None` without enough
    /// samples.
    pub(super) fn loss(&self, now: Instant, idle: Duration) -> Option<u8> {
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) <= WINDOW;
        let (_, to, arrived_to) = self.0.back()?;
        let (_, from, arrived_from) =
            self.0.iter().find(|(at, ..)| is_recent(at)).or(self.0.back())?;
        let sent = to - from;
        let arrived = arrived_to - arrived_from;
        // one may still be in flight
        let missing = idle.min(WINDOW).as_millis() / HEARTBEAT_INTERVAL.as_millis();
        let missing = u64::try_from(missing).unwrap_or(0).saturating_sub(1);
        let sent = sent.saturating_add(missing);
        let lost = u128::from(sent.saturating_sub(arrived)) * 100;
        u8::try_from(lost.checked_div(u128::from(sent))?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_is_measured_over_the_last_twenty_seconds() {
        let start = Instant::now();
        let mut window = LossWindow::default();
        assert_eq!(window.loss(start, Duration::ZERO), None);
        for n in 0..100 {
            // Every other heartbeat is lost during the first half.
            let arrived = if n < 50 { n / 2 } else { 25 + (n - 50) };
            window.push(start + HEARTBEAT_INTERVAL * u32::try_from(n).unwrap(), n, arrived);
        }
        let end = start + HEARTBEAT_INTERVAL * 99;
        assert_eq!(window.loss(end, Duration::ZERO), Some(0));
        assert_eq!(window.loss(end, Duration::from_millis(900)), Some(0), "one is under way");
        assert_eq!(window.loss(end, Duration::from_secs(60)), Some(49), "as many came before");
        assert_eq!(window.loss(end + Duration::from_secs(60), Duration::from_secs(60)), Some(100));
        window.push(end, 3, 1);
        window.push(end, 7, 3);
        assert_eq!(window.loss(end, Duration::ZERO), Some(50), "the speaker began anew");
        window.push(end, u64::MAX, 4);
        assert_eq!(window.loss(end, Duration::ZERO), Some(99));
    }

    #[test]
    fn a_restarted_receiver_has_lost_nothing() {
        let now = Instant::now();
        let mut window = LossWindow::default();
        for (highest_seq, arrived) in [(500, 500), (0, 0), (502, 1), (503, 2)] {
            window.push(now, highest_seq, arrived);
        }
        assert_eq!(window.loss(now, Duration::ZERO), Some(0));
    }
}
