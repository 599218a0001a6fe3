//! What a controller of a platform has workloads serve.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// What instances are to serve. `PUT` replaces all that there was, `PATCH` changes these instances only, and is refused as
/// `assignments-unknown` by a gateway that has not been told all of it in the last 30 seconds. An empty `PATCH` within that time keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AssignmentsRequest {
    /// The platform's revision that this is of. Sidecars follow the gateway that knows the newest.
    pub revision: u64,
    /// By what sidecars say with `--instance`, such as the UID of a pod; nothing for one that serves nothing any more.
    pub instances: BTreeMap<String, Vec<ServiceAssignment>>,
    /// Where they are to take connections for services. An instance that is in either map has what both say of it, and nothing else.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, Vec<ListenerAssignment>>,
}

/// A port on which an instance is to take connections for a service: a proxy for callers that have no sidecar.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListenerAssignment {
    /// Where it listens.
    pub listen: u16,
    /// `SERVICE.NAMESPACE`.
    pub service: String,
    /// The port of the service.
    pub port: u16,
}

/// A service that an instance is to serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceAssignment {
    /// `SERVICE.NAMESPACE`.
    pub service: String,
    /// Its ports.
    pub ports: Vec<PortAssignment>,
    /// `healthy`; `unhealthy` while the platform does not let it take requests; `draining` once it is about to stop.
    pub health: String,
}

/// A port of a service, and where its application listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PortAssignment {
    /// The port that clients name, such as `80/http`.
    pub port: String,
    /// The application's port.
    pub target: u16,
    /// Its address, for an instance that is a proxy for others; its own loopback unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<IpAddr>,
}
