//! Types for listing, draining and advertising gateways.

use crate::states::RegistryMembership;
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A gateway of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GatewayDetail {
    /// Node ID.
    pub node: String,
    /// Display name; not necessarily unique.
    pub name: Option<String>,
    /// `gateway` or `forwarder`.
    pub role: String,
    /// Role in the registry: `leader`, `voter`, `learner` or `none`.
    pub registry: MaybeKnown<RegistryMembership>,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// Addresses advertised to its own cluster.
    pub cluster_addrs: Vec<String>,
    /// Addresses advertised to linked clusters.
    pub link_addrs: Vec<String>,
    /// Whether it responds to probes; `None` for the responding gateway itself.
    pub alive: Option<bool>,
    /// Round-trip time, in microseconds.
    pub rtt_us: Option<u32>,
    /// Whether it is draining.
    pub draining: bool,
    /// Revisions by which its replica trails the responding gateway's, as last reported.
    pub lag: Option<u64>,
    /// Sidecars with a control connection to it.
    pub attached: Option<u32>,
    /// Packets forwarded per second.
    pub packets_per_second: Option<u64>,
    /// Its release.
    pub release: Option<String>,
    /// Uptime, in seconds.
    pub up_seconds: Option<u64>,
    /// Age of its last status report, in milliseconds; `None` if it never reported.
    pub heard_ms_ago: Option<u64>,
}

/// Overrides the configured advertised addresses of the receiving gateway until it stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdvertiseRequest {
    /// Addresses for gateways of linked clusters, as `HOST:PORT`.
    pub link: Vec<String>,
}

/// Drains or undrains a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// `true` to drain, `false` to undrain.
    pub draining: bool,
}

/// Response to the removal of a gateway.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RemovedGateway {
    /// Whether it has already left the registry's members.
    pub left: bool,
}
