//! The settings of the controller.

use crate::external_addresses::{GatewayExposure, NodeAddressType};
use causeway_runtime::LogFormat;
use std::net::IpAddr;
use std::path::PathBuf;

/// Settings shared by the `run` and `prepare` commands.
#[derive(clap::Args)]
pub struct Installation {
    /// The namespace of the gateways
    #[arg(long, env = "POD_NAMESPACE")]
    pub namespace: String,
    /// The name of this pod
    #[arg(long, env = "POD_NAME")]
    pub pod: String,
    /// The name of this pod's node
    #[arg(long, env = "NODE_NAME")]
    pub node: String,
    /// The addresses of this pod, separated by commas
    #[arg(long, env = "POD_IPS", value_delimiter = ',', required = true)]
    pub pod_ips: Vec<IpAddr>,
    /// The prefix of all object names
    #[arg(long, default_value = "causeway")]
    pub prefix: String,
    /// How gateways are reached from outside the Kubernetes cluster
    #[arg(long, value_enum, default_value = "node-port")]
    pub exposure: GatewayExposure,
    /// The overlay port on nodes, for --exposure host-port
    #[arg(long, default_value_t = 7443)]
    pub host_port: u16,
    /// The type of node address advertised to other clusters [default: external if the node has
    /// one, else internal]
    #[arg(long, value_enum)]
    pub node_address: Option<NodeAddressType>,
    /// The log filter
    #[arg(long)]
    pub log: Option<String>,
    /// The log format: text or json
    #[arg(long, default_value = "text")]
    pub log_format: LogFormat,
}

/// Settings of a controller.
pub struct ControllerConfig {
    /// The context file that the gateway in this pod writes.
    pub context: PathBuf,
    /// The file with the service-account token for join requests.
    pub token_file: Option<PathBuf>,
    /// The addresses of this pod.
    pub ips: Vec<IpAddr>,
    /// Settings for injected sidecars.
    pub sidecar: causeway_inject::InjectionSettings,
    /// Whether gateways keep their data when their pods are replaced.
    pub persistent: bool,
    /// Whether nodes run an agent that installs capture rules for unprivileged pods.
    pub agents: bool,
    /// The same setting as that of the gateways.
    pub defaults: causeway_model::Defaults,
    /// Whether backends of routes in other namespaces need a ReferenceGrant.
    pub reference_grants: GrantPolicy,
    /// Whether teams get credentials for their own namespaces.
    pub team_access: bool,
    /// Whether NetworkPolicies are enforced on calls through the mesh, or only reported.
    pub network_policies: causeway_model::AccessMode,
    /// The TCP port for the webhooks and for join requests.
    pub webhook_port: u16,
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
