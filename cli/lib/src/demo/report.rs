//! Tour results, printed as they happen and summarized at the end.

use super::load::DemoLoadOutcome;
use super::stall::{FailoverStall, median};
use crate::output::labeled;
use anyhow::Result;
use std::time::{Duration, Instant};

/// Limit for the median stall caused by a kill.
pub(super) const STALL_LIMIT: Duration = Duration::from_millis(200);
/// Limit for any single stall. Higher in debug builds, which are CPU-bound and detect failures
/// later.
const MAX_SINGLE_STALL: Duration =
    if cfg!(debug_assertions) { Duration::from_millis(500) } else { STALL_LIMIT };

/// Accumulated results of a tour.
#[derive(Debug)]
pub(super) struct TourReport {
    /// Output function.
    print: fn(&str) -> Result<()>,
    started_at: Instant,
    steps: usize,
    failures: Vec<String>,
    requests: u64,
    failed_requests: u64,
    downloads: usize,
    broken_downloads: usize,
    streams: usize,
    broken_streams: usize,
    stalls: Vec<FailoverStall>,
}

impl TourReport {
    pub(super) fn new(print: fn(&str) -> Result<()>) -> Self {
        Self {
            print,
            started_at: Instant::now(),
            steps: 0,
            failures: Vec::new(),
            requests: 0,
            failed_requests: 0,
            downloads: 0,
            broken_downloads: 0,
            streams: 0,
            broken_streams: 0,
            stalls: Vec::new(),
        }
    }

    /// Prints the title of the next step.
    pub(super) fn step(&mut self, title: &str) -> Result<()> {
        self.steps += 1;
        (self.print)(&format!(
            "\n{:>2}. {title}  [{:.1} s]",
            self.steps,
            self.started_at.elapsed().as_secs_f64()
        ))
    }

    /// Prints an observation.
    pub(super) fn log(&self, seen: &str) -> Result<()> {
        (self.print)(&labeled("    ", seen))
    }

    /// Prints and records a failure.
    pub(super) fn fail(&mut self, failure: impl Into<String>) -> Result<()> {
        let failure = failure.into();
        (self.print)(&labeled("    FAILED: ", &failure))?;
        self.failures.push(failure);
        Ok(())
    }

    /// Prints and records the results of a load.
    pub(super) fn record_outcome(&mut self, outcome: &DemoLoadOutcome) -> Result<()> {
        let stats = &outcome.stats;
        let requests = stats.requests();
        let failed = stats.failures();
        self.requests += requests;
        self.failed_requests += failed;
        self.log(&format!(
            "{requests} requests, {failed} failed, the slowest took {}",
            ms(stats.slowest())
        ))?;
        if failed > 0 {
            self.fail(format!("{failed} of {requests} requests failed: {}", stats.errors()))?;
        }
        self.downloads += 1;
        if let Err(error) = &outcome.download {
            self.broken_downloads += 1;
            self.fail(format!("the download failed: {error:#}"))?;
        } else {
            self.log("the download completed and every byte is correct")?;
        }
        self.streams += outcome.ticks.len();
        for error in outcome.ticks.iter().filter_map(|ticks| ticks.as_ref().err()) {
            self.broken_streams += 1;
            self.fail(format!("a stream failed: {error:#}"))?;
        }
        Ok(())
    }

    /// Prints and records the stall caused by a kill.
    pub(super) fn record_stall(&mut self, stall: FailoverStall) -> Result<()> {
        self.log(&format!(
            "SIGKILL of {}: stall {} (ticks {}, download {}; baseline in the second before {})",
            stall.killed,
            ms(stall.worst()),
            ms(stall.ticks),
            ms(stall.download),
            ms(stall.baseline)
        ))?;
        if stall.worst() >= MAX_SINGLE_STALL {
            self.fail(format!(
                "the stall of {} is not under {}",
                ms(stall.worst()),
                ms(MAX_SINGLE_STALL)
            ))?;
        }
        self.stalls.push(stall);
        Ok(())
    }

    /// Whether nothing failed and the median stall is within the limit.
    pub(super) fn has_passed(&self) -> bool {
        self.failures.is_empty() && median(&self.stalls).is_none_or(|median| median < STALL_LIMIT)
    }

    pub(super) fn summary(&self) -> String {
        let mut lines = vec![
            format!("{} failed requests (of {})", self.failed_requests, self.requests),
            format!("{} broken downloads (of {})", self.broken_downloads, self.downloads),
            format!("{} broken streams (of {})", self.broken_streams, self.streams),
        ];
        lines.extend(
            self.stalls
                .iter()
                .map(|stall| format!("stall {} after killing {}", ms(stall.worst()), stall.killed)),
        );
        if let (Some(median), Some(worst)) =
            (median(&self.stalls), self.stalls.iter().map(FailoverStall::worst).max())
        {
            lines.push(format!(
                "stall: median {}, longest {}, limit {}",
                ms(median),
                ms(worst),
                ms(STALL_LIMIT)
            ));
        }
        lines.extend(self.failures.iter().map(|failure| labeled("FAILED: ", failure)));
        let result = if self.has_passed() { "everything is fine" } else { "the tour FAILED" };
        lines.push(format!("{result}, {:.1} s", self.started_at.elapsed().as_secs_f64()));
        lines.join("\n")
    }
}

/// Formats a duration in milliseconds.
pub(super) fn ms(duration: Duration) -> String {
    format!("{} ms", duration.as_millis())
}

#[cfg(test)]
mod tests {
    use super::super::load::DemoRequestStats;
    use super::super::stall::ReadTimeline;
    use super::*;
    use anyhow::anyhow;

    fn stall(killed: &str, ticks: u64) -> FailoverStall {
        let ms = Duration::from_millis;
        FailoverStall { killed: killed.into(), ticks: ms(ticks), download: ms(30), baseline: ms(5) }
    }

    #[test]
    fn a_passing_tour_is_summarized() {
        let mut report = TourReport::new(|_| Ok(()));
        let outcome = DemoLoadOutcome {
            stats: DemoRequestStats::default().into(),
            ticks: vec![Ok(ReadTimeline::default())],
            download: Ok(ReadTimeline::default()),
        };
        report.record_outcome(&outcome).unwrap();
        for (killed, ticks) in [("iad-1", 80), ("phx-1", 20), ("iad-2", 120)] {
            report.record_stall(stall(killed, ticks)).unwrap();
        }
        let summary = report.summary();
        for line in [
            "0 failed requests (of 0)",
            "0 broken downloads (of 1)",
            "stall 30 ms after killing phx-1",
            "stall: median 80 ms, longest 120 ms, limit 200 ms",
            "everything is fine, ",
        ] {
            assert!(summary.contains(line), "{line} is not in\n{summary}");
        }
        assert!(report.has_passed());
    }

    #[test]
    fn the_median_and_each_stall_have_their_limits() {
        let report_of = |stalls: &[u64]| {
            let mut report = TourReport::new(|_| Ok(()));
            for ticks in stalls {
                report.record_stall(stall("iad-1", *ticks)).unwrap();
            }
            report.has_passed()
        };
        assert!(report_of(&[80, 199, 90, 70]));
        assert_eq!(report_of(&[80, 499, 90, 70]), cfg!(debug_assertions));
        assert!(!report_of(&[80, 500, 90, 70]));
        assert!(!report_of(&[80, 200, 200]));
    }

    #[test]
    fn a_long_stall_and_a_broken_stream_are_failures() {
        let mut report = TourReport::new(|_| Ok(()));
        report.record_stall(stall("iad-1", 200)).unwrap();
        assert!(!report.has_passed());
        let outcome = DemoLoadOutcome {
            stats: DemoRequestStats::default().into(),
            ticks: vec![Err(anyhow!("reset"))],
            download: Err(anyhow!("short")),
        };
        report.record_outcome(&outcome).unwrap();
        let summary = report.summary();
        for line in [
            "1 broken downloads (of 1)",
            "1 broken streams (of 1)",
            "FAILED: the download failed: short",
            "the tour FAILED",
        ] {
            assert!(summary.contains(line), "{line} is not in\n{summary}");
        }
    }
}
