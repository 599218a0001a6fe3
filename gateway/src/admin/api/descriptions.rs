//! What the platforms of linked clusters tell each other of exported services.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// What the platform of this cluster says of its services; replaces what it said before. Gateways pass it on to the clusters that a service is
/// exported to, and do not look into it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DescriptionsRequest {
    /// The platform's revision that this is of.
    pub revision: u64,
    /// By `SERVICE.NAMESPACE`; each at most 8 KiB as JSON.
    pub services: BTreeMap<String, Value>,
}

/// What the platforms of linked clusters say of the services that they export to this one: by cluster, and then by `SERVICE.NAMESPACE`.
pub type PeerDescriptions = BTreeMap<String, BTreeMap<String, Value>>;
