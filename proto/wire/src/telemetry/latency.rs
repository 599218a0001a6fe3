//! A sparse histogram of latencies that can be added up.

use crate::codec::at_most;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Buckets per doubling. A bucket's middle is within 7 % of its values.
const STEPS: u64 = 8;
/// The width of the first buckets, in microseconds.
const UNIT_MICROS: u64 = 8;
/// The last bucket starts at 126 s.
const BUCKETS: usize = 176;

/// Counts of latencies in logarithmic buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyHistogram {
    /// Index and count of each used bucket, in ascending order unless a peer sent them otherwise.
    #[serde(deserialize_with = "at_most::<_, _, BUCKETS>")]
    buckets: Vec<(u8, u32)>,
}

impl LatencyHistogram {
    /// Counts one latency.
    pub fn record(&mut self, latency: Duration) {
        let units = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX) / UNIT_MICROS;
        let shift = u64::from(units.max(STEPS).ilog2() - STEPS.ilog2());
        self.add_to_bucket(u8::try_from(shift * STEPS + (units >> shift)).unwrap_or(u8::MAX), 1);
    }

    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.buckets.reserve(other.buckets.len().saturating_sub(self.buckets.len()));
        // Both are normally sorted, so one pass finds the buckets that exist.
        let mut at = 0;
        for &(index, count) in &other.buckets {
            at += self.buckets[at..].iter().take_while(|bucket| bucket.0 < index).count();
            match self.buckets.get_mut(at) {
                Some(bucket) if bucket.0 == index => bucket.1 = bucket.1.saturating_add(count),
                _ => self.add_to_bucket(index, count),
            }
        }
    }

    /// Removes all counts, and keeps the memory.
    pub fn clear(&mut self) {
        self.buckets.clear();
    }

    /// The index and the count of each used bucket.
    pub fn indexed(&self) -> &[(u8, u32)] {
        &self.buckets
    }

    /// Adds `count` to a bucket of [`Self::indexed`].
    pub fn add_to_bucket(&mut self, index: u8, count: u32) {
        let index = index.min(u8::try_from(BUCKETS - 1).unwrap_or(u8::MAX));
        if self.buckets.last().is_none_or(|last| last.0 < index) {
            return self.buckets.push((index, count));
        }
        match self.buckets.binary_search_by_key(&index, |&(index, _)| index) {
            Ok(at) => self.buckets[at].1 = self.buckets[at].1.saturating_add(count),
            Err(at) => self.buckets.insert(at, (index, count)),
        }
    }

    /// The middle and the count of each used bucket, fastest first.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        self.buckets.iter().map(|&(index, count)| {
            let shift = (u64::from(index) / STEPS).saturating_sub(1);
            let first = u64::from(index) - shift * STEPS;
            let middle = ((2 * first + 1) << shift) * UNIT_MICROS / 2;
            (Duration::from_micros(middle), u64::from(count))
        })
    }

    /// The number of latencies.
    pub fn count(&self) -> u64 {
        self.buckets().map(|(_, count)| count).sum()
    }

    /// The lowest latency that more than `percent` % do not exceed, or the highest for 100. So
    /// the 99th percentile is slow if one request in a hundred is.
    pub fn percentile(&self, percent: u8) -> Option<Duration> {
        let total = self.count();
        let rank = (total * u64::from(percent) / 100 + 1).min(total);
        let mut seen = 0;
        self.buckets().find_map(|(latency, count)| {
            seen += count;
            (count > 0 && seen >= rank).then_some(latency)
        })
    }
}
