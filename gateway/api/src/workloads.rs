//! Types for listing workloads.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A live workload of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadInfo {
    /// Workload ID of this instance.
    pub id: String,
    /// Its SPIFFE ID.
    pub identity: String,
    /// The services it serves.
    pub services: Vec<String>,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// `healthy`, or the worst health among its services.
    pub health: String,
    /// The gateways that report it as alive.
    pub gateways: Vec<String>,
    /// Its sidecar's release.
    pub release: String,
}
