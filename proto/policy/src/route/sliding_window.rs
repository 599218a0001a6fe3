//! Sliding-window counters.

use std::time::{Duration, Instant};

const SLOTS: usize = 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WindowCounts {
    pub(super) total: u64,
    /// The events of interest, such as failures or retries.
    pub(super) marked: u64,
}

/// A sliding window of ten slots, which expire one at a time.
#[derive(Clone, Debug)]
pub(super) struct SlidingWindow {
    start: Instant,
    slot: Duration,
    newest: u64,
    slots: [WindowCounts; SLOTS],
}

impl SlidingWindow {
    /// Creates an empty window that starts at `now`.
    pub(super) fn new(length: Duration, now: Instant) -> Self {
        let slot = (length / 10).max(Duration::from_micros(1));
        Self { start: now, slot, newest: 0, slots: [WindowCounts::default(); SLOTS] }
    }

    /// Advances to `now` and returns the current slot. Earlier times map to the newest slot.
    pub(super) fn at(&mut self, now: Instant) -> &mut WindowCounts {
        let passed = now.saturating_duration_since(self.start).as_nanos() / self.slot.as_nanos();
        let newest = u64::try_from(passed).unwrap_or(u64::MAX).max(self.newest);
        for old in 0..(newest - self.newest).min(SLOTS as u64) {
            *self.slot_of(newest - old) = WindowCounts::default();
        }
        self.newest = newest;
        self.slot_of(newest)
    }

    /// The totals of the window that ends at `now`.
    pub(super) fn sum(&mut self, now: Instant) -> WindowCounts {
        self.at(now);
        self.slots.iter().fold(WindowCounts::default(), |sum, slot| WindowCounts {
            total: sum.total + slot.total,
            marked: sum.marked + slot.marked,
        })
    }

    fn slot_of(&mut self, number: u64) -> &mut WindowCounts {
        &mut self.slots[usize::try_from(number % SLOTS as u64).unwrap_or_default()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn counts_match_a_naive_event_list(
            steps in prop::collection::vec((0..2500_u64, any::<bool>()), 1..200)
        ) {
            let start = Instant::now();
            let mut window = SlidingWindow::new(Duration::from_secs(10), start);
            let mut ms = 0;
            let mut events = Vec::new();
            for (step, marked) in steps {
                ms += step;
                let now = start + Duration::from_millis(ms);
                let counts = window.at(now);
                counts.total += 1;
                counts.marked += u64::from(marked);
                events.push((ms / 1000, marked));
                let recent = events.iter().filter(|(second, _)| second + 10 > ms / 1000);
                let expected = WindowCounts {
                    total: recent.clone().count() as u64,
                    marked: recent.filter(|(_, marked)| *marked).count() as u64,
                };
                prop_assert_eq!(window.sum(now), expected);
            }
        }
    }

    #[test]
    fn extreme_times_do_not_panic() {
        let start = Instant::now() + Duration::from_secs(100);
        let mut window = SlidingWindow::new(Duration::ZERO, start);
        window.at(start + Duration::from_secs(1 << 32)).total += 1;
        assert_eq!(window.sum(start - Duration::from_secs(50)).total, 1);
    }
}
