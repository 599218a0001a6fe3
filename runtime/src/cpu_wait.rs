//! Measures how long the threads of this process were runnable but had no CPU.
//!
//! Reads the run delay in `/proc/self/task/*/schedstat`. Without that file, nothing is measured.

use std::collections::HashMap;
use std::fs;
use std::time::{Duration, Instant};

/// Follows the CPU wait time of all threads. Each reading costs one small file read per thread.
#[derive(Debug)]
pub struct CpuWaitMeter {
    /// Nanoseconds by thread id, at the last reading.
    threads: HashMap<u32, u64>,
    read_at: Instant,
    /// Includes threads that have exited, so that it never decreases.
    total: Duration,
}

impl Default for CpuWaitMeter {
    fn default() -> Self {
        Self::new()
    }
}

impl CpuWaitMeter {
    /// Takes the first reading.
    pub fn new() -> Self {
        let mut meter =
            Self { threads: HashMap::new(), read_at: Instant::now(), total: Duration::ZERO };
        meter.update(read_threads(), Instant::now());
        meter
    }

    /// The share of the time since the last reading in which the most delayed thread waited, from
    /// 0 to 100.
    pub fn percent(&mut self) -> u8 {
        self.update(read_threads(), Instant::now())
    }

    /// The wait time of all threads since the process started. Takes a reading.
    pub fn total(&mut self) -> Duration {
        self.update(read_threads(), Instant::now());
        self.total
    }

    fn update(&mut self, threads: HashMap<u32, u64>, now: Instant) -> u8 {
        // reading fails when descriptors run out; forgetting the threads would count them twice
        if threads.is_empty() {
            return 0;
        }
        let mut longest = Duration::ZERO;
        for (id, nanos) in &threads {
            let before = self.threads.get(id).copied().unwrap_or(0);
            let waited = Duration::from_nanos(nanos.saturating_sub(before));
            self.total += waited;
            longest = longest.max(waited);
        }
        let elapsed = now.duration_since(self.read_at).as_nanos().max(1);
        self.threads = threads;
        self.read_at = now;
        u8::try_from((longest.as_nanos() * 100 / elapsed).min(100)).unwrap_or(100)
    }
}

fn read_threads() -> HashMap<u32, u64> {
    let read = |task: fs::DirEntry| {
        let text = fs::read_to_string(task.path().join("schedstat")).ok()?;
        let nanos = text.split_whitespace().nth(1)?.parse().ok()?;
        Some((task.file_name().to_str()?.parse().ok()?, nanos))
    };
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_is_that_of_the_most_delayed_thread_and_the_total_keeps_exited_ones() {
        const MS: u64 = 1_000_000;
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut meter =
            CpuWaitMeter { threads: HashMap::new(), read_at: start, total: Duration::ZERO };
        assert_eq!(meter.update([(1, 100 * MS), (2, 400 * MS)].into(), at(1)), 40);
        assert_eq!(meter.update(HashMap::new(), at(2)), 0);
        assert_eq!(meter.update([(1, 300 * MS)].into(), at(3)), 10);
        assert_eq!(meter.total, Duration::from_millis(700));
        assert_eq!(meter.update([(1, 9000 * MS)].into(), at(4)), 100);
    }
}
