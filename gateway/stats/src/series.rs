//! A series of traffic counts at a fixed resolution.

use causeway_wire::codec::{from_slice, to_vec};
use causeway_wire::telemetry::TrafficCounts;
use std::collections::VecDeque;
use std::ops::Range;

/// The length of the intervals of the last minute, in seconds.
pub const FINE_STEP: u64 = 2;
/// The longest window, in seconds.
pub const MAX_WINDOW: u32 = 3600;
/// What a finished interval costs besides its encoding: its entry and an allocation.
const POINT_OVERHEAD: usize = 40;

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
        self.floor(now.saturating_sub(kept))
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

    fn includes(&self, start: u64) -> bool {
        let is_current = self.resolution == Resolution::Coarse && start == self.times.end;
        start >= self.resolution.floor(self.times.start) && (start < self.times.end || is_current)
    }
}

/// Counts by the start of their interval. Intervals without traffic cost nothing.
#[derive(Debug, Default)]
pub(crate) struct CountSeries {
    /// Encoded, because that takes a fifth of the memory.
    finished: VecDeque<(u64, Box<[u8]>)>,
    finished_bytes: usize,
    latest: Option<(u64, TrafficCounts)>,
}

impl CountSeries {
    /// Adds `counts` to the interval that begins at `start`.
    pub(crate) fn add(&mut self, start: u64, counts: &TrafficCounts) {
        if let Some((at, done)) = self.latest.take_if(|(at, _)| *at < start)
            && let Ok(encoded) = to_vec(&done)
        {
            self.finished_bytes += encoded.len() + POINT_OVERHEAD;
            // doubling would waste up to half
            self.finished.reserve_exact(if self.is_full() { 8 } else { 0 });
            self.finished.push_back((at, encoded.as_slice().into()));
        }
        self.latest.get_or_insert_with(|| (start, TrafficCounts::default())).1.add(counts);
    }

    fn is_full(&self) -> bool {
        self.finished.len() == self.finished.capacity()
    }

    /// Drops the intervals that begin before `oldest`.
    pub(crate) fn expire(&mut self, oldest: u64) {
        while let Some((_, encoded)) = self.finished.pop_front_if(|(at, _)| *at < oldest) {
            self.finished_bytes -= encoded.len() + POINT_OVERHEAD;
        }
        if self.finished.is_empty() {
            self.finished = VecDeque::new();
        }
        self.latest.take_if(|(at, _)| *at < oldest);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.latest.is_none()
    }

    /// The memory of its finished intervals, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.finished_bytes
    }

    /// The intervals of `span` that had traffic.
    pub(crate) fn points(&self, span: &Span) -> impl Iterator<Item = (u64, TrafficCounts)> {
        let finished = self.finished.iter().filter(|(at, _)| span.includes(*at));
        let latest = self.latest.iter().filter(|(at, _)| span.includes(*at));
        let decoded = finished.filter_map(|(at, encoded)| Some((*at, from_slice(encoded).ok()?)));
        decoded.chain(latest.cloned())
    }

    /// The sum over `span`, or `None` without traffic.
    pub(crate) fn sum(&self, span: &Span) -> Option<TrafficCounts> {
        self.points(span).map(|(_, counts)| counts).reduce(|mut sum, counts| {
            sum.add(&counts);
            sum
        })
    }
}
