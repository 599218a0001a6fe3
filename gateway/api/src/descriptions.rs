//! Descriptions of exported services that the platforms of linked clusters exchange.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Replaces the local platform's service descriptions. Gateways treat them as opaque and forward
/// them to the clusters that each service is exported to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DescriptionsRequest {
    /// Platform revision of this data.
    pub revision: u64,
    /// By `SERVICE.NAMESPACE`; each at most 8 KiB as JSON.
    pub services: BTreeMap<String, Value>,
}

/// Descriptions of the services exported to this cluster, by cluster and then by
/// `SERVICE.NAMESPACE`.
pub type PeerDescriptions = BTreeMap<String, BTreeMap<String, Value>>;
