//! Decides from the workers' loads how many are needed, and evens them out. Pure: no I/O or clock.
//!
//! Loads are in percent of a core. A busy worker handles more packets per system call, and only the
//! first gets them without a thread switch. So work is only spread while a core does not suffice.

/// A worker is saturated from this load.
const SATURATED: u64 = 85;
/// Work moves if two loads differ by this much.
const MIN_IMBALANCE: u64 = 20;
/// One worker fewer suffices if the others would stay below this load.
const RELAXED: u64 = 70;
/// Consecutive samples before a worker is added or retired.
const SAMPLES_TO_RESIZE: u32 = 2;

/// A share of one worker's work that should move to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoadShift {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) percent: u64,
}

#[derive(Debug)]
pub(super) struct WorkerScaler {
    least: usize,
    most: usize,
    active: usize,
    busy_samples: u32,
    relaxed_samples: u32,
}

impl WorkerScaler {
    pub(super) fn new(least: usize, most: usize) -> Self {
        Self { least, most, active: least, busy_samples: 0, relaxed_samples: 0 }
    }

    /// Whether there can be more than one worker.
    pub(super) fn has_choice(&self) -> bool {
        self.most > 1
    }

    /// Whether nothing changes without traffic.
    pub(super) fn is_at_rest(&self) -> bool {
        self.active == self.least && self.busy_samples == 0
    }

    /// Takes the load of each started worker. Returns how many should get new connections.
    pub(super) fn update(&mut self, loads: &[u64]) -> (usize, Option<LoadShift>) {
        let load = |index: &usize| loads.get(*index).copied().unwrap_or(0);
        let idlest = |active| (0..active).min_by_key(load).unwrap_or(0);
        let from = (0..loads.len()).max_by_key(load).unwrap_or(0);
        let highest = load(&from);
        let has_room = |to: &usize| load(to) + MIN_IMBALANCE <= highest;
        let is_busy = highest >= SATURATED && !has_room(&idlest(self.active));
        self.resize(is_busy, highest, loads.iter().sum());
        let to = Some(idlest(self.active)).filter(|to| highest >= SATURATED && has_room(to));
        // more than half of the difference, so that one of two equal connections fits
        let percent = |to| (highest - load(&to)) * 60 / highest;
        (self.active, to.map(|to| LoadShift { from, to, percent: percent(to) }))
    }

    fn resize(&mut self, is_busy: bool, highest: u64, total: u64) {
        let is_relaxed = highest < SATURATED && total < RELAXED * (self.active as u64 - 1);
        let count = |samples: u32, holds| if holds { samples + 1 } else { 0 };
        self.busy_samples = count(self.busy_samples, is_busy && self.active < self.most);
        self.relaxed_samples = count(self.relaxed_samples, is_relaxed && self.active > self.least);
        if self.busy_samples == SAMPLES_TO_RESIZE {
            self.active += 1;
            self.busy_samples = 0;
        } else if self.relaxed_samples == SAMPLES_TO_RESIZE {
            self.active -= 1;
            self.relaxed_samples = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_saturation_adds_a_worker() {
        let mut scaler = WorkerScaler::new(1, 4);
        for load in [0, 80, 80, 100, 10, 100] {
            assert_eq!(scaler.update(&[load]), (1, None));
        }
        assert_eq!(scaler.update(&[100]), (2, Some(LoadShift { from: 0, to: 1, percent: 60 })));
        // work that cannot move starts no further ones
        assert!((0..100).all(|_| scaler.update(&[100, 0]).0 == 2));
    }

    #[test]
    fn any_divisible_load_settles_within_the_limits_and_the_workers_retire_after_it() {
        for demand in (10..1000).step_by(7) {
            let mut scaler = WorkerScaler::new(2, 8);
            let mut work = vec![demand, 0];
            for round in 0..100 {
                let loads: Vec<u64> = work.iter().map(|work| 100.min(*work)).collect();
                let (active, transfer) = scaler.update(&loads);
                assert!(active >= work.len(), "{demand}: {work:?}");
                work.resize(active, 0);
                if let Some(LoadShift { from, to, percent }) = transfer {
                    assert!(round < 50, "{demand}: {work:?}");
                    let moved = work[from] * percent / 100;
                    (work[from], work[to]) = (work[from] - moved, work[to] + moved);
                }
            }
            assert!(work.len() == 8 || work.iter().all(|work| *work < SATURATED), "{work:?}");
            assert!(work.len() as u64 <= 2 + demand / 60, "{work:?}");
            assert_eq!((0..400).fold(0, |_, _| scaler.update(&[0; 8]).0), 2);
            assert!(scaler.is_at_rest());
        }
    }
}
