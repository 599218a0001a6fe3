//! What the gateways of one cluster exchange, so that each of them can answer operators.

use super::{SetLogFilter, TrafficReport};
use crate::codec::at_most;
use causeway_model::{SpiffeId, WorkloadId};
use serde::{Deserialize, Serialize};

/// Maximum number of reports in [`RelayedReports`].
pub const MAX_RELAYED: usize = 1024;
/// Maximum number of workloads in [`RelayedLogFilter`].
pub const MAX_LOG_TARGETS: usize = 16_384;

/// A report and its sender.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AttributedReport<R = TrafficReport> {
    /// The reporting workload.
    pub workload: WorkloadId,
    /// The identity in its certificate.
    pub identity: SpiffeId,
    /// The report.
    pub report: R,
}

/// The reports that the sender received from its sidecars.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RelayedReports {
    /// Each is an encoded [`AttributedReport`]; at most [`MAX_RELAYED`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_RELAYED>")]
    pub reports: Vec<Vec<u8>>,
}

/// The same for their [`TrafficDetails`](super::details::TrafficDetails).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RelayedDetails(pub RelayedReports);

/// Changes the log filter of sidecars that are attached to the receiver, or its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedLogFilter {
    /// The sidecars in ascending order, at most [`MAX_LOG_TARGETS`]. Empty for the receiver itself.
    #[serde(deserialize_with = "at_most::<_, _, MAX_LOG_TARGETS>")]
    pub workloads: Vec<WorkloadId>,
    /// The change.
    pub change: SetLogFilter,
}

/// Requests the problems that only the receiver can know about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskCauses {}

/// The reply to [`AskCauses`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalCauses {
    /// A list of causes, as in the admin API.
    pub json: String,
}
