//! Connections to destinations outside the mesh.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The outside destinations of this cluster's workloads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EgressResponse {
    /// How long this gateway has been collecting them, in seconds.
    pub observed_seconds: u64,
    /// Ordered by caller, host and port.
    pub destinations: Vec<EgressDestination>,
    /// The connections to further destinations, for which there was no room.
    pub omitted: u64,
}

/// The connections of one identity to one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EgressDestination {
    /// The caller's namespace.
    pub namespace: String,
    /// The caller's service account.
    pub account: String,
    /// The destination's name in DNS, or else its address.
    pub host: String,
    /// Its TCP port.
    pub port: u16,
    /// All connections.
    pub connections: u64,
    /// Those that the caller's sidecar refused.
    pub refused: u64,
    /// Those that it would refuse if all policies were enforced.
    pub would_refuse: u64,
    /// Those that the destination did not accept.
    pub failed: u64,
    /// The time since the last one, in seconds.
    pub idle_seconds: u64,
}
