//! Types with which a platform controller assigns services to workloads.

use causeway_model::inventory::InventoryUpdate;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Assignments of services to instances. `PUT` replaces all assignments. `PATCH` updates only the
/// listed instances, and fails with `assignments-unknown` if the gateway has no full set from the
/// last 30 seconds. An empty `PATCH` within that time keeps the set alive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AssignmentsRequest {
    /// Platform revision of this data. Sidecars follow the gateway with the newest revision.
    pub revision: u64,
    /// Services by the sidecar's `--instance` value, such as a pod UID. An empty list removes the
    /// instance's services.
    #[serde(deserialize_with = "exact_lists")]
    pub instances: BTreeMap<String, Vec<ServiceAssignment>>,
    /// Listeners by instance. An instance that appears in either map gets exactly what the two maps
    /// list for it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, Vec<ListenerAssignment>>,
    /// The platform's addresses and network policies. A `PATCH` may change them only if the `PUT`
    /// had them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inventory: Option<InventoryUpdate>,
    /// Replaces the objects that the controller has rejected, by namespace. Cluster-scoped objects
    /// have the empty name. At most 256 namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<BTreeMap<String, RejectedObjects>>,
}

/// Maximum number of namespaces in [`AssignmentsRequest::rejected`].
pub const MAX_REJECTED_NAMESPACES: usize = 256;
/// Maximum number of [`RejectedObjects::examples`].
pub const MAX_REJECTED_EXAMPLES: usize = 3;

/// The platform's objects in one namespace that have no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RejectedObjects {
    /// Their number.
    pub count: u32,
    /// The kind, name and error of up to three.
    pub examples: Vec<String>,
}

/// A port on which an instance accepts connections for a service, as a proxy for clients without a
/// sidecar.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListenerAssignment {
    /// The port to listen on.
    pub listen: u16,
    /// `SERVICE.NAMESPACE`.
    pub service: String,
    /// The service port.
    pub port: u16,
}

/// A service assigned to an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceAssignment {
    /// `SERVICE.NAMESPACE`.
    pub service: String,
    /// Its ports.
    #[serde(deserialize_with = "exact_list")]
    pub ports: Vec<PortAssignment>,
    /// `healthy`, `unhealthy` (the platform considers it not ready) or `draining` (about to stop).
    pub health: String,
}

/// Maps a service port to the application's port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PortAssignment {
    /// The port that clients use, such as `80/http`.
    pub port: String,
    /// The application's port.
    pub target: u16,
    /// The application's address, if the instance is a proxy for others. Defaults to loopback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<IpAddr>,
}

/// Most lists have one element, for which a `Vec` would keep room for four.
fn exact_list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<PortAssignment>, D::Error> {
    Box::<[_]>::deserialize(input).map(Vec::from)
}

/// Like [`exact_list`], for each value of a map.
fn exact_lists<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<BTreeMap<String, Vec<ServiceAssignment>>, D::Error> {
    let lists = BTreeMap::<String, Box<[ServiceAssignment]>>::deserialize(input)?;
    Ok(lists.into_iter().map(|(key, list)| (key, list.into())).collect())
}
