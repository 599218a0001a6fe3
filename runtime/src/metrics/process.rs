//! The standard process metrics, read from `/proc` on each scrape. Unreadable values are omitted.

use crate::cpu_wait::CpuWaitMeter;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};
use std::fmt;
use std::fs;
use std::sync::{Mutex, PoisonError};

/// Collects the metrics of this process.
#[derive(Debug, Default)]
pub(super) struct ProcessCollector {
    cpu_wait: Mutex<CpuWaitMeter>,
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let mut encode = |name: &str, help: &str, metric: &dyn ProcessMetric| -> fmt::Result {
            metric.encode_as(&mut encoder, name, help)
        };
        if let Some(stat) =
            fs::read_to_string("/proc/self/stat").ok().as_deref().and_then(ProcStat::parse)
        {
            let cpu = ConstCounter::new(seconds(stat.cpu_ticks));
            encode("process_cpu_seconds", "User and system CPU time", &cpu)?;
            encode("process_threads", "Threads", &ConstGauge::new(stat.threads))?;
            if let Some(boot) = fs::read_to_string("/proc/stat").ok().as_deref().and_then(boot_time)
            {
                let start = ConstGauge::new(boot + seconds(stat.start_ticks));
                encode(
                    "process_start_time_seconds",
                    "Process start time, in Unix seconds",
                    &start,
                )?;
            }
        }
        if let Some([all, resident]) =
            fs::read_to_string("/proc/self/statm").ok().as_deref().and_then(pages)
        {
            let page = u64::try_from(page_size()).unwrap_or(4096);
            encode(
                "process_virtual_memory_bytes",
                "Virtual memory size",
                &ConstGauge::new(all * page),
            )?;
            encode(
                "process_resident_memory_bytes",
                "Resident memory size",
                &ConstGauge::new(resident * page),
            )?;
        }
        let waited = self.cpu_wait.lock().unwrap_or_else(PoisonError::into_inner).total();
        let waited = ConstCounter::new(waited.as_secs_f64());
        encode("process_cpu_wait_seconds", "Time that runnable threads waited for a CPU", &waited)?;
        if let Some(open) = open_fds() {
            encode("process_open_fds", "Open descriptors", &ConstGauge::new(open))?;
        }
        if let Some(most) = getrlimit(Resource::Nofile).current {
            encode("process_max_fds", "Limit on open descriptors", &ConstGauge::new(most))?;
        }
        Ok(())
    }
}

/// A counter or gauge, so that one closure can encode both.
trait ProcessMetric {
    fn encode_as(&self, encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str)
    -> fmt::Result;
}

impl<M: EncodeMetric> ProcessMetric for M {
    fn encode_as(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        name: &str,
        help: &str,
    ) -> fmt::Result {
        self.encode(encoder.encode_descriptor(name, help, None, self.metric_type())?)
    }
}

/// The fields used from `/proc/self/stat`, see proc_pid_stat(5).
#[derive(Debug, PartialEq, Eq)]
struct ProcStat {
    cpu_ticks: u64,
    threads: u64,
    start_ticks: u64,
}

impl ProcStat {
    fn parse(text: &str) -> Option<Self> {
        // field 2 is the process name in parentheses and may contain anything, so split at the last
        // ") "
        let (_, rest) = text.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu_ticks: field(14)?.checked_add(field(15)?)?,
            threads: field(20)?,
            start_ticks: field(22)?,
        })
    }
}

/// The boot time from `/proc/stat`, in Unix seconds.
fn boot_time(text: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

/// Total and resident pages, from `/proc/self/statm`.
fn pages(text: &str) -> Option<[u64; 2]> {
    let mut numbers = text.split_whitespace().map_while(|number| number.parse().ok());
    Some([numbers.next()?, numbers.next()?])
}

/// The number of open descriptors. Since Linux 6.2 this is the directory's size. On older kernels,
/// counts the entries minus the one opened for counting.
fn open_fds() -> Option<u64> {
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some((fs::read_dir("/proc/self/fd").ok()?.count() as u64).saturating_sub(1)),
        open => Some(open),
    }
}

fn seconds(ticks: u64) -> f64 {
    ticks as f64 / clock_ticks_per_second() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stat_line_with_parentheses_in_the_name_is_parsed() {
        let line = "17 (a ) b) S 1 2 3 4 5 6 7 8 9 10 250 50 13 14 20 0 9 0 12345 16 17";
        assert_eq!(
            ProcStat::parse(line),
            Some(ProcStat { cpu_ticks: 300, threads: 9, start_ticks: 12345 })
        );
        assert_eq!(ProcStat::parse("17 (a) S 1"), None);
        assert_eq!(ProcStat::parse(""), None);
    }

    #[test]
    fn boot_time_and_page_counts_are_parsed() {
        assert_eq!(boot_time("cpu 1 2\nbtime 1700000000\n"), Some(1_700_000_000.0));
        assert_eq!(boot_time("cpu 1 2\n"), None);
        assert_eq!(pages("100 20 3 4 5 6 7\n"), Some([100, 20]));
        assert_eq!(pages("100"), None);
    }
}
