//! Commands that move traffic away from a zone or cluster, and back.

use causeway_model::{BoundedVec, ClusterId, EvacuationScope, Revision, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// Starts an evacuation. One that is in effect keeps its progress and its baseline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evacuate {
    /// This or a linked cluster, or a zone of one.
    pub scope: EvacuationScope,
    /// The time from 0 to 100 percent.
    pub ramp_seconds: u32,
    /// When the traffic starts to return, in seconds since the Unix epoch.
    pub expires_at: Option<u64>,
    /// The percentage of moved calls whose failure undoes it; `None` if errors never do.
    pub max_error_increase: Option<u8>,
    /// The errors before it.
    pub baseline: Arc<ErrorBaseline>,
}

/// The failure rates before an evacuation, per thousand calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBaseline {
    /// The services with the highest rates.
    pub services: BoundedVec<ServiceBaseline, 0, { ErrorBaseline::MAX_SERVICES }>,
    /// The highest rate of any other service.
    pub others: u16,
    /// The linked clusters whose rates are unknown.
    pub unknown: BTreeSet<ClusterId>,
}

impl ErrorBaseline {
    /// Maximum number of services with a rate of their own.
    pub const MAX_SERVICES: usize = 256;
    /// Maximum number of clusters with a rate of their own for one service.
    pub const MAX_CALLERS: usize = 16;
}

/// The failure rates of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceBaseline {
    /// The service.
    pub service: ServiceName,
    /// The highest rate of any cluster's endpoints, or of all callers together.
    pub highest: u16,
    /// The rates of each cluster's callers. `highest` applies to those that are missing.
    pub callers: BoundedVec<(ClusterId, u16), 0, { ErrorBaseline::MAX_CALLERS }>,
}

/// Takes one step of a ramp. Does nothing if the evacuation has changed since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceEvacuation {
    /// The evacuation.
    pub scope: EvacuationScope,
    /// Its [`generation`](crate::EvacuationRecord::generation).
    pub generation: Revision,
    /// The new percentage.
    pub percent: u8,
}

/// Lets the traffic return.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoEvacuation {
    /// The evacuation.
    pub scope: EvacuationScope,
    /// The [`generation`](crate::EvacuationRecord::generation) that it must have.
    pub generation: Option<Revision>,
    /// The time from 100 to 0 percent, if it differs from the evacuation's.
    pub ramp_seconds: Option<u32>,
    /// Why.
    pub cause: UndoCause,
}

/// Why an evacuation ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoCause {
    /// An operator asked for it.
    Requested,
    /// Its time was over.
    Expired,
    /// Its destinations failed, as described.
    RolledBack(String),
}

impl fmt::Display for Evacuate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rollback = if self.max_error_increase.is_some() { "" } else { ", without rollback" };
        write!(f, "{} over {}s{rollback}", self.scope, self.ramp_seconds)
    }
}

impl fmt::Display for UndoEvacuation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            UndoCause::Requested => write!(f, "{}", self.scope),
            UndoCause::Expired => write!(f, "{}: expired", self.scope),
            UndoCause::RolledBack(why) => write!(f, "{}: {why}", self.scope),
        }
    }
}
