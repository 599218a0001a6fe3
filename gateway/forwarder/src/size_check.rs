//! Finds paths that pass probes but no full-size packets, by sending padded probes as well. Pure:
//! no I/O or clock.

use std::time::{Duration, Instant};

/// The time between padded probes on a path that has traffic.
const ACTIVE_INTERVAL: Duration = Duration::from_millis(500);
/// The same on an idle path. Bytes between regions are billed.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The same on a path that has failed the check.
const FAILED_INTERVAL: Duration = Duration::from_secs(3);
/// The same after one was lost, unless the line may be full.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// An RTT that is this much above the usual one means that the line may be full.
const LONG_QUEUE: Duration = Duration::from_millis(30);
/// With 30% loss each way, so many in a row are lost once in 50,000 checks.
const MAX_UNANSWERED: u64 = 16;

/// What the normal probes of a live path show.
#[derive(Clone, Copy)]
pub(super) struct SmallProbeResults {
    pub(super) rtt: Duration,
    pub(super) last_answer: Instant,
    pub(super) in_use: bool,
    /// Whether some of them are lost too.
    pub(super) is_lossy: bool,
}

/// The padded probes of one path. It passes until the opposite is shown.
#[derive(Debug, Default)]
pub(super) struct SizeCheck {
    /// The sequence number of the last probe.
    sent: u64,
    /// Probes up to this one do not count as lost.
    settled: u64,
    last_sent: Option<Instant>,
    has_failed: bool,
    /// Falls with the RTT, and rises only slowly.
    usual_rtt: Option<Duration>,
}

impl SizeCheck {
    /// Whether the path drops full-size packets in either direction.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Whether a reply is missing, so that a probe may be due soon.
    pub(super) fn is_pending(&self) -> bool {
        self.sent > self.settled
    }

    /// Returns the sequence number of a probe, if one is due. `small` is `None` on a dead path,
    /// where losses say nothing about size.
    pub(super) fn poll(&mut self, now: Instant, small: Option<SmallProbeResults>) -> Option<u64> {
        let Some(SmallProbeResults { rtt, last_answer, in_use, is_lossy }) = small else {
            self.settled = self.sent;
            return None;
        };
        let usual_rtt = self.usual_rtt.map_or(rtt, |usual| usual.min(rtt));
        let usual = if in_use { ACTIVE_INTERVAL } else { IDLE_INTERVAL };
        let interval = match self.sent - self.settled {
            _ if self.has_failed => FAILED_INTERVAL,
            0 => usual,
            1..MAX_UNANSWERED if is_lossy || rtt > usual_rtt + LONG_QUEUE => usual,
            1 => rtt + RETRY_INTERVAL,
            2..MAX_UNANSWERED => RETRY_INTERVAL,
            _ => {
                self.has_failed = last_answer > self.last_sent? + rtt + RETRY_INTERVAL;
                return None;
            }
        };
        if self.last_sent.is_some_and(|at| now < at + interval) {
            return None;
        }
        self.usual_rtt = Some((usual_rtt * 31 + rtt) / 32);
        self.sent += 1;
        self.last_sent = Some(now);
        Some(self.sent)
    }

    /// Handles the verified reply to padded probe `seq`.
    pub(super) fn on_answer(&mut self, seq: u64) {
        if (self.settled + 1..=self.sent).contains(&seq) {
            self.settled = self.sent;
            self.has_failed = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times in 20 s at which the verdict changes. Small probes pass until `small_until`.
    fn changes(small_until: u64, passes: impl Fn(u64, u64) -> bool) -> Vec<u64> {
        let start = Instant::now();
        let mut check = SizeCheck::default();
        let at = |millis| start + Duration::from_millis(millis);
        let has_changed = |&millis: &u64| {
            let before = check.has_failed();
            let last_answer = at(millis.min(small_until));
            let small = SmallProbeResults {
                rtt: Duration::ZERO,
                last_answer,
                in_use: true,
                is_lossy: false,
            };
            if let Some(seq) =
                check.poll(at(millis), Some(small)).filter(|seq| passes(millis, *seq))
            {
                check.on_answer(seq);
            }
            check.has_failed() != before
        };
        (0..20_000).step_by(10).filter(has_changed).collect()
    }

    #[test]
    fn a_path_fails_only_while_it_drops_all_large_probes_and_no_small_ones() {
        assert_eq!(changes(u64::MAX, |millis, _| !(900..5000).contains(&millis)), [1810, 7750]);
        assert_eq!(changes(u64::MAX, |_, seq| seq % 10 == 0), [0; 0], "heavy loss");
        assert_eq!(changes(900, |millis, _| millis < 900), [0; 0], "an outage");
    }

    #[test]
    fn lost_probes_are_not_repeated_on_an_idle_path_whose_line_is_full() {
        for (is_lossy, queue_ms) in [(true, 0), (false, 200)] {
            let start = Instant::now();
            let mut check = SizeCheck::default();
            let sent = (0..3000).filter_map(|step| {
                let now = start + Duration::from_millis(step * 10);
                let rtt = Duration::from_millis(40 + step.min(1) * queue_ms);
                let small = SmallProbeResults { rtt, last_answer: now, in_use: false, is_lossy };
                check.poll(now, Some(small))
            });
            assert_eq!(sent.count(), 3);
        }
    }
}
