//! Computes stream stalls from read timestamps.

use std::time::Duration;

/// Gaps within this time after a kill are attributed to it.
pub(super) const STALL_WINDOW: Duration = Duration::from_secs(2);

/// Times at which a stream delivered data, in order, relative to the start of the load.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ReadTimeline {
    times: Vec<Duration>,
}

impl ReadTimeline {
    /// Records a read.
    pub(super) fn record(&mut self, at: Duration) {
        self.times.push(at);
    }

    /// The longest gap between reads that overlaps `from..to`, cut off at `to`. `None` if nothing
    /// was read before `to`.
    pub(super) fn longest_gap(&self, from: Duration, to: Duration) -> Option<Duration> {
        let ends = self.times.iter().copied().skip(1).chain([to]);
        let gaps = self.times.iter().zip(ends).filter(|(start, end)| **start <= to && *end >= from);
        gaps.map(|(start, end)| end.min(to).saturating_sub(*start)).max()
    }
}

/// The effect of one kill on the running streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FailoverStall {
    /// Name of the killed process.
    pub(super) killed: String,
    /// The longest gap in any tick stream.
    pub(super) ticks: Duration,
    /// The longest gap in the download.
    pub(super) download: Duration,
    /// The longest gap in any stream during the second before the kill.
    pub(super) baseline: Duration,
}

impl FailoverStall {
    /// Measures the effect of a kill at time `at`.
    pub(super) fn measure(
        killed: String,
        at: Duration,
        ticks: &[ReadTimeline],
        download: &ReadTimeline,
    ) -> Self {
        let worst = |streams: &[&ReadTimeline], from, to| {
            streams.iter().filter_map(|reads| reads.longest_gap(from, to)).max().unwrap_or_default()
        };
        let ticking: Vec<_> = ticks.iter().collect();
        let all: Vec<_> = ticks.iter().chain([download]).collect();
        Self {
            killed,
            ticks: worst(&ticking, at, at + STALL_WINDOW),
            download: worst(&[download], at, at + STALL_WINDOW),
            baseline: worst(
                &all,
                at.saturating_sub(Duration::from_secs(1)),
                at.saturating_sub(TICK_INTERVAL),
            ),
        }
    }

    /// The longer of the tick and download gaps.
    pub(super) fn worst(&self) -> Duration {
        self.ticks.max(self.download)
    }
}

/// Interval between ticks.
pub(super) const TICK_INTERVAL: Duration = Duration::from_millis(2);

/// The median stall. For an even count, the upper of the two middle values.
pub(super) fn median(stalls: &[FailoverStall]) -> Option<Duration> {
    let mut sorted: Vec<_> = stalls.iter().map(FailoverStall::worst).collect();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn reads(times: &[u64]) -> ReadTimeline {
        ReadTimeline { times: times.iter().map(|at| ms(*at)).collect() }
    }

    #[test]
    fn a_gap_counts_if_it_overlaps_the_window() {
        let reads = reads(&[0, 10, 200, 210, 300, 305]);
        for (from, to, gap) in [
            (5, 10, 10),
            (100, 110, 100),
            (150, 250, 190),
            (205, 220, 10),
            (205, 305, 90),
            (10, 305, 190),
        ] {
            assert_eq!(reads.longest_gap(ms(from), ms(to)), Some(ms(gap)), "{from}..{to}");
        }
    }

    #[test]
    fn a_stream_without_further_data_stalls_until_the_end() {
        assert_eq!(reads(&[0, 10]).longest_gap(ms(5), ms(1000)), Some(ms(990)));
        assert_eq!(reads(&[0, 10]).longest_gap(ms(500), ms(1000)), Some(ms(990)));
    }

    #[test]
    fn a_stream_that_started_later_has_no_gap() {
        assert_eq!(reads(&[]).longest_gap(ms(0), ms(10)), None);
        assert_eq!(reads(&[20, 30]).longest_gap(ms(0), ms(10)), None);
        assert_eq!(reads(&[20, 30]).longest_gap(ms(0), ms(30)), Some(ms(10)));
    }

    #[test]
    fn a_failover_stall_is_the_longest_gap_of_any_stream() {
        let at = ms(2000);
        let steady = |step: u64, hole: std::ops::Range<u64>| {
            reads(
                &(0..6000)
                    .step_by(usize::try_from(step).unwrap())
                    .filter(|at| !hole.contains(at))
                    .collect::<Vec<_>>(),
            )
        };
        let ticks = [steady(2, 1..2), steady(2, 2001..2090), steady(2, 5000..5900)];
        let stall = FailoverStall::measure("iad-1".into(), at, &ticks, &steady(20, 2010..2061));
        assert_eq!((stall.ticks, stall.download, stall.baseline), (ms(90), ms(80), ms(20)));
        assert_eq!(stall.worst(), ms(90));
    }

    #[test]
    fn the_median_is_the_middle_one() {
        let stall = |worst| FailoverStall {
            killed: String::new(),
            ticks: ms(worst),
            download: ms(1),
            baseline: ms(0),
        };
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[stall(90), stall(10), stall(50)]), Some(ms(50)));
        assert_eq!(median(&[stall(10), stall(50)]), Some(ms(50)));
    }
}
