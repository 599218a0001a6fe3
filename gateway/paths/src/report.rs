//! The candidates and the reason for the choice, for operators.

use crate::candidates::LinkPathId;
use crate::quality::{PathFault, PathQuality};
use crate::standing_queue::StandingQueue;
use causeway_model::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// What a path is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CandidateRole {
    /// It gets traffic by default.
    Default,
    /// It gets the traffic of the avoided paths.
    Chosen,
    /// It would get traffic by default, but that was moved.
    Avoided,
    /// It works, and gets no traffic.
    Standby,
    /// It does not respond, accepts no traffic, or ends at a gateway that reports no arrivals.
    Unavailable,
}

/// One path.
#[derive(Clone, Copy, Debug)]
pub struct CandidateReport {
    /// The path.
    pub id: LinkPathId,
    /// What it is used for.
    pub role: CandidateRole,
    /// Whether the operator prefers it.
    pub is_preferred: bool,
    /// Of the last second, or of the last probes if it is idle.
    pub quality: Option<PathQuality>,
}

/// The paths to one cluster.
#[derive(Clone, Debug, Default)]
pub struct PathChoiceReport {
    /// All paths.
    pub candidates: Vec<CandidateReport>,
    /// The fault of the default paths and its age. Without a chosen path, none was better.
    pub fault: Option<(PathFault, Duration)>,
    /// Whether that is known to last. Traffic also avoids a path for a while after a short fault.
    pub is_fault_confirmed: bool,
    /// The recurring loss of probes on the worst default path to each gateway, in percent.
    pub probe_loss: BTreeMap<NodeId, u8>,
    /// The outgoing and the incoming queue, if they last.
    pub queues: [Option<StandingQueue>; 2],
    /// How often traffic has moved because of quality, including its returns.
    pub moves: u64,
    /// For how long no direct path has worked, if one did before.
    pub direct_lost_for: Option<Duration>,
}

impl PathChoiceReport {
    /// What the measurements show of a path that gets traffic by default.
    pub fn measured_fault(&self) -> Option<PathFault> {
        let defaults = self.candidates.iter().filter(|path| path.role == CandidateRole::Default);
        defaults
            .filter_map(|path| path.quality)
            .find_map(|quality| quality.has_severe_loss().then(|| PathFault::Loss(quality.loss())))
    }

    /// The path to which traffic has moved.
    pub fn chosen(&self) -> Option<LinkPathId> {
        self.candidates.iter().find(|path| path.role == CandidateRole::Chosen).map(|path| path.id)
    }
}
