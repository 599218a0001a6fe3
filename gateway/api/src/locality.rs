//! Types for the calls and bytes that cross zones and regions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects traffic between zones and regions.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LocalityQuery {
    /// Length of the window, in seconds: 2 to 3,600. Defaults to 60.
    pub window: Option<u32>,
    /// Only calls to services in this namespace, and bytes from or to it.
    pub namespace: Option<String>,
}

/// The traffic between zones and regions that starts or ends in this cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LocalityResponse {
    /// The time covered, which is shorter than requested if the gateway started later.
    pub window_seconds: u32,
    /// The calls of this cluster that left their zone, the most first.
    pub spills: Vec<SpillStats>,
    /// The bytes that each namespace sent, the most first.
    pub namespaces: Vec<NamespaceBytes>,
    /// The same bytes by caller and server, the most first.
    pub transfers: Vec<TransferStats>,
    /// What is missing because a limit was reached.
    pub gaps: Vec<String>,
}

/// The calls to a service that left their caller's zone or region for one reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SpillStats {
    /// The service.
    pub service: String,
    /// The cluster that they went to.
    pub cluster: String,
    /// What they left: `zone` within a region, or `region`.
    pub boundary: String,
    /// Why: `no-endpoint`, `unhealthy`, `failures`, `load`, `evacuation`, `affinity`, `policy`,
    /// `retry` or `other`.
    pub reason: String,
    /// Requests, and connections that carry no HTTP.
    pub calls: u64,
    /// Their share of this cluster's calls to the service, from 0 to 1.
    pub ratio: f64,
}

/// The IP packets that the sidecars of one namespace sent, as callers and as servers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceBytes {
    /// The namespace. Null for those beyond a limit.
    pub namespace: Option<String>,
    /// Bytes to other zones of the sender's region.
    pub cross_zone_bytes: u64,
    /// Bytes to other regions.
    pub cross_region_bytes: u64,
}

/// The IP packets between the sidecars of two zones, with all headers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TransferStats {
    /// The side that made the calls.
    pub caller: TransferParty,
    /// The side that served them.
    pub server: TransferParty,
    /// What lies between them: `zone` within a region, or `region`.
    pub boundary: String,
    /// Bytes from the caller.
    pub bytes_to_server: u64,
    /// Bytes from the server.
    pub bytes_to_client: u64,
}

/// The sidecars of one namespace in one zone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TransferParty {
    /// The namespace. Null for those beyond a limit.
    pub namespace: Option<String>,
    /// The region.
    pub region: String,
    /// The zone. It is `unknown` if the caller did not know it.
    pub zone: String,
}
