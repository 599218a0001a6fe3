//! What the gateways of one cluster exchange, so that each of them can answer operators.

use super::{SetLogFilter, TrafficReport};
use crate::codec::{CodecError, at_most, from_slice, to_vec};
use causeway_model::{SpiffeId, WorkloadId, format};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum number of reports in [`RelayedReports`].
pub const MAX_RELAYED: usize = 1024;
/// Maximum number of workloads in [`RelayedLogFilter`].
pub const MAX_LOG_TARGETS: usize = 16_384;
/// The format version of an entry of [`RelayedReports`] that states none.
const UNVERSIONED_FORMAT: u16 = 4;
/// Starts an entry that states its format version. No workload ID starts with this byte, so
/// earlier releases skip the entry.
const VERSION_MARKER: u8 = 0xff;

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

impl<R: Serialize> AttributedReport<R> {
    /// Its entries in [`RelayedReports`], which must stay together. A report with newer fields is
    /// followed by a copy without them, for the siblings that cannot read it.
    pub fn to_entries(&self) -> Result<Vec<Vec<u8>>, CodecError> {
        let (version, body) = format::in_oldest_version(UNVERSIONED_FORMAT, || to_vec(self));
        let body = body?;
        if version == UNVERSIONED_FORMAT {
            return Ok(vec![body]);
        }
        let mut versioned = vec![VERSION_MARKER];
        versioned.extend(version.to_be_bytes());
        versioned.extend(body);
        let copy = format::in_version(UNVERSIONED_FORMAT, || to_vec(self))?;
        Ok(vec![versioned, copy])
    }
}

/// The reports that the sender received from its sidecars.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RelayedReports {
    /// From [`AttributedReport::to_entries`]; at most [`MAX_RELAYED`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_RELAYED>")]
    pub reports: Vec<Vec<u8>>,
}

impl RelayedReports {
    /// Each report once, in the newest version that this release reads.
    pub fn decode<R: DeserializeOwned>(
        &self,
    ) -> impl Iterator<Item = Result<AttributedReport<R>, CodecError>> {
        let mut entries = self.reports.iter();
        std::iter::from_fn(move || {
            let mut entry = entries.next()?;
            if let [VERSION_MARKER, high, low, body @ ..] = entry.as_slice() {
                let version = u16::from_be_bytes([*high, *low]);
                entry = entries.next()?;
                if let Some(report) = format::decode(version, || from_slice(body)) {
                    return Some(report);
                }
            }
            Some(format::in_version(UNVERSIONED_FORMAT, || from_slice(entry)))
        })
    }
}

/// [`RelayedReports`] with their [`TrafficDetails`](super::details::TrafficDetails).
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
