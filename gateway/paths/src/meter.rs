//! Measures one direction of a path from the arrival reports in probe replies.
//!
//! The receiver counts all packets, so the loss is that of the real traffic. Its clock separates
//! the delay of this direction from that of the other.

use crate::probe_loss::ProbeLoss;
use crate::quality::PathQuality;
use crate::recent_maximum::RecentMaximum;
use causeway_wire::probe::ArrivalReport;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Three seconds of probes.
const MAX_PENDING: usize = 300;
/// Samples are kept for this time, and at least [`MIN_SAMPLES`] of them.
const HISTORY: Duration = Duration::from_secs(3);
const MIN_SAMPLES: usize = 20;
/// A path is unresponsive after this many probes and this time, plus the RTT, without a reply.
const SILENT_PROBES: u32 = 8;
const SILENT_AFTER: Duration = Duration::from_millis(500);
/// A delay lasts if all replies of this time had it, and the one before them.
const LASTING_DELAY: Duration = Duration::from_secs(2);
/// How many more packets than were sent may arrive between two probes, by reordering.
const MAX_SURPLUS: i64 = 5_000;

/// What has been sent on a path so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct SentCounts {
    /// The packets that the receiver counts, without probes.
    pub packets: u64,
    /// Those of them that may be MTU probes, whose loss is no fault.
    pub mtu_probes: u64,
    /// The bytes of traffic.
    pub traffic: u64,
    /// The bytes of padding.
    pub padding: u64,
}

#[derive(Clone, Copy, Debug)]
struct MeteredProbe {
    seq: u64,
    at: Instant,
    counts: SentCounts,
}

#[derive(Clone, Copy, Debug)]
struct MeterSample {
    probe: MeteredProbe,
    report: ArrivalReport,
    answered_at: Instant,
    /// The packets lost so far.
    lost: i64,
    extra_delay: Duration,
}

/// The recent probes and replies of one path.
#[derive(Debug, Default)]
pub struct PathMeter {
    pending: VecDeque<MeteredProbe>,
    samples: VecDeque<MeterSample>,
    min_rtt: RecentMaximum<Reverse<Duration>>,
    /// When the last probe with about that RTT left, and its report.
    baseline: Option<(Instant, ArrivalReport)>,
    /// When the first probe after the last reply left, and how many have left.
    unanswered: Option<(Instant, u32)>,
    pub(crate) probe_loss: ProbeLoss,
}

impl PathMeter {
    /// Records a probe, with what was sent before it. Sequence numbers have no gaps.
    pub fn on_probe(&mut self, at: Instant, seq: u64, counts: SentCounts) {
        if seq == 1 {
            *self = Self::default();
        }
        while self.pending.len() >= MAX_PENDING
            || self.pending.front().is_some_and(|probe| probe.at + HISTORY < at)
        {
            self.pending.pop_front();
        }
        self.pending.push_back(MeteredProbe { seq, at, counts });
        let (_, count) = self.unanswered.get_or_insert((at, 0));
        *count = count.saturating_add(1);
    }

    /// Records the verified reply to probe `seq`.
    pub fn on_reply(&mut self, at: Instant, seq: u64, report: ArrivalReport) {
        self.probe_loss.on_reply(at, seq);
        let Some(index) = self.pending.iter().position(|probe| probe.seq == seq) else { return };
        let Some(probe) = self.pending.drain(..=index).next_back() else { return };
        self.unanswered = None;
        let lost = self.samples.back().map_or(0, |last| {
            let sent = i64::try_from(packets_between(&last.probe, &probe)).unwrap_or(0);
            let arrived = i64::from(report.packets_since(last.report));
            // otherwise, the receiver has started a new count
            let missing =
                if (1..=sent + MAX_SURPLUS).contains(&arrived) { sent - arrived } else { 0 };
            let mtu_probes = probe.counts.mtu_probes.saturating_sub(last.probe.counts.mtu_probes);
            last.lost + missing - missing.clamp(0, i64::try_from(mtu_probes).unwrap_or(0))
        });
        let extra_delay = self.extra_delay(at, probe.at, report);
        self.samples.push_back(MeterSample { probe, report, answered_at: at, lost, extra_delay });
        while self.samples.len() > MIN_SAMPLES && self.samples[1].answered_at + HISTORY < at {
            self.samples.pop_front();
        }
    }

    fn extra_delay(&mut self, now: Instant, sent: Instant, report: ArrivalReport) -> Duration {
        let rtt = now.saturating_duration_since(sent);
        self.min_rtt.record(now, Reverse(rtt));
        let both_ways = rtt.saturating_sub(self.base_rtt());
        if both_ways <= Duration::from_millis(2) {
            self.baseline = None;
        }
        let (base_sent, base_report) = *self.baseline.get_or_insert((sent, report));
        // the RTT limits the error if the receiver's clock drifts or restarts
        let elapsed = sent.saturating_duration_since(base_sent);
        report.time_since(base_report).saturating_sub(elapsed).min(both_ways)
    }

    pub(crate) fn base_rtt(&self) -> Duration {
        self.min_rtt.get().map_or(Duration::ZERO, |rtt| rtt.0)
    }

    /// Whether replies arrive. Heavy loss and long queues do not change that.
    pub fn is_responsive(&self, now: Instant) -> bool {
        let is_silent = |(since, count): (Instant, u32)| {
            count >= SILENT_PROBES && now > since + SILENT_AFTER + self.base_rtt()
        };
        !self.samples.is_empty() && !self.unanswered.is_some_and(is_silent)
    }

    /// The least extra delay of the latest replies. One stall of a gateway does not raise it.
    pub(crate) fn lasting_delay(&self) -> Option<Duration> {
        let end = self.samples.back()?.answered_at;
        let start = self.samples.partition_point(|sample| sample.answered_at + LASTING_DELAY < end);
        self.samples.range(start.saturating_sub(1)..).map(|sample| sample.extra_delay).min()
    }

    /// The start of the last second, or of the last few probes of an idle path.
    pub(crate) fn recent_start(&self, now: Instant) -> Instant {
        let second = now.checked_sub(Duration::from_secs(1)).unwrap_or(now);
        let oldest = self.samples.get(self.samples.len().saturating_sub(MIN_SAMPLES));
        oldest.map_or(second, |oldest| oldest.answered_at.min(second))
    }

    /// What the replies after `since` report, if there are any.
    pub(crate) fn measure(&self, since: Instant, now: Instant) -> Option<PathQuality> {
        let start = self.samples.partition_point(|sample| sample.answered_at <= since).max(1);
        let count = u32::try_from(self.samples.len().checked_sub(start)?).ok()?;
        let first = &self.samples[start - 1];
        let last = self.samples.back()?;
        let mean = |of: fn(&MeterSample) -> Duration| {
            self.samples.range(start..).map(of).sum::<Duration>().checked_div(count)
        };
        let sent = packets_between(&first.probe, &last.probe);
        let lost = u64::try_from(last.lost - first.lost).unwrap_or(0).min(sent);
        let before = first.probe.counts;
        let after = last.probe.counts;
        // rate limits drop large packets first, so all losses count against the data
        let data = after.packets.saturating_sub(before.packets);
        let kept = 1000u64.saturating_sub(lost * 1000 / if data > 0 { data } else { sent.max(1) });
        let millis = now.saturating_duration_since(since).as_millis().max(1);
        let rate = |bytes: u64| {
            u64::try_from(u128::from(bytes) * u128::from(kept) / millis).unwrap_or(u64::MAX)
        };
        let traffic = rate(after.traffic.saturating_sub(before.traffic));
        Some(PathQuality {
            rtt: mean(|sample| sample.answered_at.saturating_duration_since(sample.probe.at))?,
            traffic,
            delivered: traffic + rate(after.padding.saturating_sub(before.padding)),
            sent,
            lost,
            base_rtt: self.base_rtt(),
            extra_delay: mean(|sample| sample.extra_delay)?,
            over_tcp: false,
        })
    }
}

fn packets_between(first: &MeteredProbe, last: &MeteredProbe) -> u64 {
    (last.counts.packets + last.seq).saturating_sub(first.counts.packets + first.seq)
}
