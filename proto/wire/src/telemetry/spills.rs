//! Counts of the calls that left their caller's zone or region.

use crate::codec::at_most;
use causeway_model::{Locality, SpillReason};
use serde::{Deserialize, Serialize};

/// Maximum number of entries in [`SpillCounts`], with room for the reasons of later releases.
const MAX_SPILLS: usize = 64;

causeway_model::text_enum! {
    /// The widest boundary between two localities.
    pub enum LocalityBoundary {
        /// They are different zones of one region.
        Zone = "zone",
        /// They are in different regions.
        Region = "region",
    }
}

impl LocalityBoundary {
    /// `None` within a zone.
    pub fn between(one: &Locality, other: &Locality) -> Option<Self> {
        match one.distance(other) {
            0 => None,
            1 => Some(Self::Zone),
            _ => Some(Self::Region),
        }
    }
}

/// What a call left, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub struct Spill {
    /// What it left.
    pub boundary: LocalityBoundary,
    /// Why.
    pub reason: SpillReason,
}

/// The lowest bit is the boundary, and the others are the reason.
impl From<Spill> for u8 {
    fn from(spill: Spill) -> Self {
        ((spill.reason as u8) << 1) | u8::from(spill.boundary == LocalityBoundary::Region)
    }
}

impl From<u8> for Spill {
    fn from(code: u8) -> Self {
        let boundary =
            if code & 1 == 0 { LocalityBoundary::Zone } else { LocalityBoundary::Region };
        let reason = SpillReason::ALL.get(usize::from(code >> 1)).copied().unwrap_or_default();
        Self { boundary, reason }
    }
}

/// The number of calls for each [`Spill`] that occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpillCounts(
    #[serde(deserialize_with = "at_most::<_, _, MAX_SPILLS>")] Vec<(Spill, u64)>,
);

impl SpillCounts {
    /// Counts `calls` more.
    pub fn record(&mut self, spill: Spill, calls: u64) {
        match self.0.iter_mut().find(|(known, _)| *known == spill) {
            Some((_, total)) => *total = total.saturating_add(calls),
            None => self.0.push((spill, calls)),
        }
    }

    /// Adds `other`.
    pub fn add(&mut self, other: &Self) {
        for &(spill, calls) in other.entries() {
            self.record(spill, calls);
        }
    }

    /// The counts, in no particular order.
    pub fn entries(&self) -> &[(Spill, u64)] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_of_a_later_release_is_other_and_keeps_its_boundary() {
        for code in 0..=u8::MAX {
            let is_known = usize::from(code) < 2 * SpillReason::ALL.len();
            let expected = if is_known { code } else { code & 1 };
            assert_eq!(u8::from(Spill::from(code)), expected);
        }
        assert_eq!(Spill::from(u8::MAX).reason, SpillReason::Other);
    }
}
