//! What a platform reports about its services, instances and nodes: mainly their addresses.

use crate::network_policy::{LabelSet, NetworkRules};
use crate::{AccessMode, Label, PortKey, ServiceAddressing, ServiceName, Since};
use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Maximum number of addresses of a service or node.
pub const MAX_ADDRESSES: usize = 1024;

/// Changes to the inventory, by name. `None` removes an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InventoryUpdate {
    /// Services, including those outside the mesh.
    pub services: BTreeMap<ServiceName, Option<PlatformService>>,
    /// Instances that have a sidecar, by its `--instance` value.
    pub instances: BTreeMap<String, Option<PlatformInstance>>,
    /// The machines on which they run.
    pub nodes: BTreeMap<String, Option<PlatformNode>>,
    /// Namespaces with their network policies.
    pub namespaces: BTreeMap<Label, Option<PlatformNamespace>>,
    /// Replaces the settings for network policies.
    pub network: Option<NetworkSettings>,
    /// Replaces the networks from which services get their addresses.
    #[schemars(with = "Option<Vec<String>>")]
    pub service_networks: Option<Vec<IpNet>>,
}

/// A service of the platform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PlatformService {
    /// Addresses that belong to it alone. Without any, clients dial its instances.
    pub addresses: Vec<IpAddr>,
    /// Addresses that lead to it only on its ports.
    pub shared_addresses: Vec<IpAddr>,
    /// Its TCP ports, each with the port of every node that leads to it.
    pub ports: BTreeMap<u16, Option<u16>>,
    /// Whether its instances serve it through the mesh.
    pub meshed: bool,
    /// Whether the platform has an endpoint to send connections to.
    pub has_endpoints: bool,
    /// How long an idle client stays with its endpoint; 0 for no affinity.
    pub affinity_seconds: u32,
    /// Whether clients may only use endpoints on their own node.
    pub node_local: bool,
    /// The clients that each instance is meant for.
    pub hints: BTreeMap<String, TopologyHints>,
    /// Its ports that have names, if it is exported.
    #[serde(with = "Since::<5>")]
    #[schemars(with = "Vec<(Label, PortKey)>")]
    pub named_ports: Vec<(Label, PortKey)>,
    /// What its clusterset name resolves to.
    #[serde(with = "Since::<5>")]
    #[schemars(with = "ServiceAddressing")]
    pub addressing: ServiceAddressing,
    /// Its instances that have names of their own.
    #[serde(with = "Since::<5>")]
    #[schemars(with = "BTreeMap<Label, PlatformMember>")]
    pub members: BTreeMap<Label, PlatformMember>,
}

/// An instance with a name of its own in a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlatformMember {
    /// Its `--instance` value.
    pub instance: String,
    /// Whether its name resolves.
    pub published: bool,
}

/// The clients that should prefer an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TopologyHints {
    /// Clients on these nodes.
    pub nodes: BTreeSet<String>,
    /// Clients in these zones, if no endpoint is meant for their node.
    pub zones: BTreeSet<String>,
}

/// An application with a sidecar, such as a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlatformInstance {
    /// The namespace in its identity.
    pub namespace: Label,
    /// The service account in its identity.
    pub account: Label,
    /// The name of its node.
    pub node: String,
    /// Its addresses; empty until the platform has published them.
    #[serde(default)]
    pub addresses: Vec<IpAddr>,
    /// What network policies select it by.
    #[serde(default)]
    pub labels: LabelSet,
    /// Its ports that have names.
    #[serde(default)]
    pub named_ports: Vec<(String, PortKey)>,
    /// The TCP ports of its node that lead to it.
    #[serde(default)]
    pub host_ports: Vec<HostPortMapping>,
    /// Whether its sidecar accepts [`ServiceName::workload_ports`].
    #[serde(default)]
    pub accepts_any_port: bool,
    /// Whether its sidecar has exited, or has not finished starting.
    #[serde(default, with = "Since::<5>")]
    #[schemars(with = "bool")]
    pub is_stopped: bool,
}

/// A port of a node that leads to an instance on that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HostPortMapping {
    /// The port of the node.
    pub port: u16,
    /// Limits it to one address of the node.
    pub address: Option<IpAddr>,
    /// The port of the instance.
    pub target: u16,
}

/// A machine of the platform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PlatformNode {
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// Its zone, if it has one.
    pub zone: Option<String>,
}

/// A namespace of the platform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PlatformNamespace {
    /// What network policies select it by.
    pub labels: LabelSet,
    /// The network policies for its instances.
    pub policies: Vec<NetworkRules>,
}

/// How network policies apply to calls through the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkSettings {
    /// Whether calls are refused or only reported.
    pub mode: AccessMode,
    /// Workloads of other clusters count as instances in this namespace.
    pub remote_namespace: Label,
    /// The labels that they count as having.
    pub remote_labels: LabelSet,
}
