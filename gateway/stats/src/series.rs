//! A series of traffic counts at a fixed resolution.

use crate::packed::{CountSum, pack, put_prefixed, put_varint, take_prefixed, take_varint};
use causeway_wire::telemetry::TrafficCounts;
use std::collections::BTreeMap;
use std::ops::Range;

/// The length of the intervals of the last minute, in seconds.
pub const FINE_STEP: u64 = 2;
/// The longest window, in seconds.
pub const MAX_WINDOW: u32 = 3600;
/// The most that the start and the length of a finished interval take, in bytes.
const MAX_HEADER: usize = 12;

/// The two resolutions at which traffic is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Two seconds, for a minute.
    Fine,
    /// A minute, for an hour.
    Coarse,
}

impl Resolution {
    /// The length of an interval, in seconds.
    pub fn step(self) -> u64 {
        match self {
            Self::Fine => FINE_STEP,
            Self::Coarse => 60,
        }
    }

    /// The start of the interval that contains `time`.
    pub(crate) fn floor(self, time: u64) -> u64 {
        time - time % self.step()
    }

    /// The start of the oldest interval that is kept at `now`.
    pub(crate) fn oldest(self, now: u64) -> u64 {
        let kept = if self == Self::Fine { 60 } else { u64::from(MAX_WINDOW) };
        // a query that began in the previous interval may still be running
        self.floor(now.saturating_sub(kept + FINE_STEP))
    }
}

/// The intervals that make up a window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Their resolution.
    pub resolution: Resolution,
    /// The time that they cover.
    pub times: Range<u64>,
}

impl Span {
    /// At least the last `seconds` before `now`, but nothing before `start`. Up to a minute, it
    /// leaves out the current interval, which lacks the reports that are still on their way.
    pub fn last(seconds: u32, start: u64, now: u64) -> Self {
        let (resolution, end) = match seconds {
            ..=60 => (Resolution::Fine, Resolution::Fine.floor(now)),
            _ => (Resolution::Coarse, now),
        };
        let first = resolution.floor(end.saturating_sub(seconds.min(MAX_WINDOW).into()));
        Self { resolution, times: first.max(start).min(end)..end }
    }

    /// Its length in seconds; at least 1, so that it can divide.
    pub fn seconds(&self) -> u32 {
        u32::try_from(self.times.end - self.times.start).unwrap_or(u32::MAX).max(1)
    }

    /// The start times of its intervals.
    pub fn starts(&self) -> impl Iterator<Item = u64> + use<> {
        let step = usize::try_from(self.resolution.step()).unwrap_or(1);
        (self.resolution.floor(self.times.start)..self.times.end).step_by(step)
    }

    /// The start times of the intervals that count. A minute does so from its first second.
    fn included(&self) -> Range<u64> {
        let current = u64::from(self.resolution == Resolution::Coarse);
        self.resolution.floor(self.times.start)..self.times.end + current
    }
}

/// Counts by the start of their interval. Intervals without traffic cost nothing.
#[derive(Debug, Default)]
pub(crate) struct CountSeries {
    /// The start, the length and the packed counts of each interval, oldest first.
    finished: Vec<u8>,
    latest: Option<(u64, TrafficCounts)>,
}

fn take_interval<'a>(bytes: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    (!bytes.is_empty()).then(|| (take_varint(bytes), take_prefixed(bytes)))
}

impl CountSeries {
    /// Adds `counts` to the interval that begins at `start`.
    pub(crate) fn add(&mut self, start: u64, counts: &TrafficCounts) {
        if let Some((at, mut done)) = self.latest.take_if(|(at, _)| *at < start) {
            let packed = pack(&mut done);
            let used = self.finished.len();
            if used + MAX_HEADER + packed.len() > self.finished.capacity() {
                // doubling would waste up to half
                self.finished.reserve_exact(MAX_HEADER + packed.len() + used / 8);
            }
            put_varint(&mut self.finished, at);
            put_prefixed(&mut self.finished, &packed);
            let mut latency = done.latency;
            latency.clear();
            self.latest = Some((start, TrafficCounts { latency, ..TrafficCounts::default() }));
        }
        self.latest.get_or_insert_with(|| (start, TrafficCounts::default())).1.add(counts);
    }

    /// Drops the intervals that begin before `oldest`.
    pub(crate) fn expire(&mut self, oldest: u64) {
        let mut rest = self.finished.as_slice();
        let mut kept = self.finished.len();
        while take_interval(&mut rest).is_some_and(|(at, _)| at < oldest) {
            kept = rest.len();
        }
        if kept < self.finished.len() {
            self.finished.drain(..self.finished.len() - kept);
            self.finished.shrink_to(kept + kept / 4);
        }
        self.latest.take_if(|(at, _)| *at < oldest);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.latest.is_none()
    }

    /// The memory of its finished intervals, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.finished.capacity()
    }

    fn finished_in(&self, span: &Span) -> impl Iterator<Item = (u64, &[u8])> {
        let mut rest = self.finished.as_slice();
        let starts = span.included();
        let all = std::iter::from_fn(move || take_interval(&mut rest));
        all.filter(move |(at, _)| starts.contains(at))
    }

    fn latest_in(&self, span: &Span) -> Option<&(u64, TrafficCounts)> {
        self.latest.as_ref().filter(|(at, _)| span.included().contains(at))
    }

    /// Adds each interval of `span` to the entry for its start.
    pub(crate) fn add_to(&self, span: &Span, sums: &mut BTreeMap<u64, CountSum>) {
        for (at, packed) in self.finished_in(span) {
            sums.entry(at).or_default().add_packed(packed);
        }
        if let Some((at, counts)) = self.latest_in(span) {
            sums.entry(*at).or_default().plain.add(counts);
        }
    }

    /// The sum over `span`, or `None` without traffic.
    pub(crate) fn sum(&self, span: &Span) -> Option<TrafficCounts> {
        let mut sum: Option<CountSum> = None;
        for (_, packed) in self.finished_in(span) {
            sum.get_or_insert_default().add_packed(packed);
        }
        if let Some((_, counts)) = self.latest_in(span) {
            sum.get_or_insert_default().plain.add(counts);
        }
        sum.map(CountSum::finish)
    }
}
