//! Connections to destinations outside the mesh.

use super::MAX_ROWS;
use super::siblings::RelayedReports;
use crate::codec::at_most;
use serde::{Deserialize, Serialize};

/// The connections that a workload has begun since its previous report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutsideReport {
    /// At most [`MAX_ROWS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_ROWS>")]
    pub rows: Vec<(OutsideHost, OutsideCounts)>,
    /// The connections to further destinations.
    pub omitted: u64,
}

/// [`OutsideReport`]s that a gateway passes on to its siblings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RelayedOutside(pub RelayedReports);

/// A destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OutsideHost {
    /// Its name in DNS, or else its address.
    pub host: String,
    /// Its TCP port.
    pub port: u16,
}

/// Counts of connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutsideCounts {
    /// All of them.
    pub connections: u64,
    /// Those that the sidecar refused.
    pub refused: u64,
    /// Those that it would refuse if all policies were enforced.
    pub would_refuse: u64,
    /// Those that the destination did not accept.
    pub failed: u64,
}

impl OutsideCounts {
    /// Adds `other`.
    pub fn add(&mut self, other: Self) {
        self.connections = self.connections.saturating_add(other.connections);
        self.refused = self.refused.saturating_add(other.refused);
        self.would_refuse = self.would_refuse.saturating_add(other.would_refuse);
        self.failed = self.failed.saturating_add(other.failed);
    }
}
