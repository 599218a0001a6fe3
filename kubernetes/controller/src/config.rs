//! The settings of the controller.

use crate::external_addresses::{GatewayExposure, NodeAddressType};
use causeway_runtime::LogFormat;
use std::net::IpAddr;
use std::path::PathBuf;

/// Settings shared by the `run` and `prepare` commands.
pub struct Installation {
    /// The namespace of the gateways.
    pub namespace: String,
    /// The prefix of all object names.
    pub prefix: String,
    /// The name of this pod.
    pub pod: String,
    /// The name of its node.
    pub node: String,
    /// How gateways are reached from outside.
    pub exposure: GatewayExposure,
    /// The overlay port on nodes, for [`GatewayExposure::HostPort`].
    pub host_port: u16,
    /// The type of node address to advertise; `None` prefers external addresses.
    pub node_address: Option<NodeAddressType>,
    /// The log filter.
    pub log: Option<String>,
    /// The log format.
    pub log_format: LogFormat,
}

/// Settings of a controller.
pub struct ControllerConfig {
    /// The context file that the gateway in this pod writes.
    pub context: PathBuf,
    /// The addresses of this pod.
    pub ips: Vec<IpAddr>,
    /// Settings for injected sidecars.
    pub sidecar: causeway_inject::InjectionSettings,
    /// Whether gateways keep their data when their pods are replaced.
    pub persistent: bool,
    /// Whether nodes run an agent that installs capture rules for unprivileged pods.
    pub agents: bool,
    /// Whether backends of routes in other namespaces need a ReferenceGrant.
    pub reference_grants: GrantPolicy,
}

/// Whether a backend outside its route's namespace needs a grant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum GrantPolicy {
    /// No grant is needed, as the Gateway API specifies for meshes (GEP-1294).
    #[default]
    Ignore,
    /// A grant in the namespace of the backend must allow the route.
    Require,
}
