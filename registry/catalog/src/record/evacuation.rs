//! Evacuations.

use crate::{Evacuate, UndoCause};
use causeway_model::Revision;
use serde::{Deserialize, Serialize};

/// The latest evacuation of a zone or cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvacuationRecord {
    /// Its scope and settings.
    pub settings: Evacuate,
    /// The revision at which it was last started, changed or undone.
    pub generation: Revision,
    /// The percentage of new calls that go elsewhere.
    pub percent: u8,
    /// Who started it.
    pub by: String,
    /// When, in seconds since the Unix epoch.
    pub started_at: u64,
    /// When and why it was undone.
    pub undone: Option<(u64, UndoCause)>,
}

impl EvacuationRecord {
    /// The percentage at which its ramp ends.
    pub fn final_percent(&self) -> u8 {
        if self.undone.is_some() { 0 } else { 100 }
    }

    /// Whether all traffic has returned.
    pub fn is_over(&self) -> bool {
        self.undone.is_some() && self.percent == 0
    }
}
