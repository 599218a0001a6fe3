//! The fields of pods and nodes that the inventory needs. Decoding only these saves memory.

use super::network_policies::transport;
use causeway_inject::SIDECAR_CONTAINER;
use causeway_model::account::label_of;
use causeway_model::inventory::{HostPortMapping, MAX_ADDRESSES, PlatformInstance, PlatformNode};
use causeway_model::{PortKey, Transport};
use k8s_openapi::api::core::v1::{ContainerPort, Node, NodeAddress, Pod, PodCondition, PodIP};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, Resource};
use serde::Deserialize;
use std::net::IpAddr;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Sidecars with this flag accept calls to every port of their pod.
const REGISTRY_FLAG: &str = "--addresses=registry";

/// Lets `$part` be listed and watched in place of `$whole`.
macro_rules! part_of {
    ($part:ty, $whole:ty) => {
        impl Resource for $part {
            const API_VERSION: &'static str = <$whole>::API_VERSION;
            const GROUP: &'static str = <$whole>::GROUP;
            const KIND: &'static str = <$whole>::KIND;
            const VERSION: &'static str = <$whole>::VERSION;
            const URL_PATH_SEGMENT: &'static str = <$whole>::URL_PATH_SEGMENT;
            type Scope = <$whole as Resource>::Scope;
        }

        impl Metadata for $part {
            type Ty = ObjectMeta;

            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    };
}

part_of!(PodObject, Pod);
part_of!(NodeObject, Node);

/// A pod.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodObject {
    pub(crate) metadata: ObjectMeta,
    spec: PodSpecFields,
    status: PodStatusFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpecFields {
    node_name: Option<String>,
    service_account_name: Option<String>,
    host_network: bool,
    containers: Vec<ContainerFields>,
    init_containers: Vec<ContainerFields>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerFields {
    args: Vec<String>,
    ports: Vec<ContainerPort>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct PodStatusFields {
    phase: String,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodIP>,
    conditions: Vec<PodCondition>,
    #[serde(rename = "initContainerStatuses")]
    init_containers: Vec<ContainerStatusFields>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerStatusFields {
    name: String,
    started: Option<bool>,
}

impl PodObject {
    /// Whether the kubelet last reported it as ready. The node controller overrides that, without
    /// a reason, when the kubelet is silent.
    pub(crate) fn is_ready_by_kubelet(&self) -> bool {
        let condition = |name| self.status.conditions.iter().find(|one| one.type_ == name);
        condition("ContainersReady").is_some_and(|all| all.status == "True")
            && condition("Ready").is_some_and(|ready| ready.reason.is_none())
    }

    /// `None` unless it can run. A finished pod keeps its address in its status, although the
    /// address may be reused.
    pub(crate) fn instance(&self) -> Option<PlatformInstance> {
        let Self { metadata, spec, status } = self;
        if spec.host_network || matches!(status.phase.as_str(), "Succeeded" | "Failed") {
            return None;
        }
        let named = |port: &ContainerPort| {
            let transport = transport(port.protocol.as_deref())?;
            let key = PortKey { port: port.container_port.try_into().ok()?, transport };
            Some((port.name.clone()?, key))
        };
        let containers = spec.containers.iter().chain(&spec.init_containers);
        let mut args = spec.init_containers.iter().flat_map(|container| &container.args);
        let sidecar = status.init_containers.iter().find(|one| one.name == SIDECAR_CONTAINER);
        Some(PlatformInstance {
            node: spec.node_name.clone()?,
            namespace: metadata.namespace.as_deref()?.parse().ok()?,
            account: label_of(spec.service_account_name.as_deref().unwrap_or("default")).ok()?,
            addresses: status.pod_ips.iter().filter_map(|pod| pod.ip.parse().ok()).collect(),
            labels: metadata.labels.clone().unwrap_or_default().into(),
            named_ports: containers.flat_map(|one| &one.ports).filter_map(named).collect(),
            host_ports: spec
                .containers
                .iter()
                .flat_map(|one| &one.ports)
                .filter_map(host_port)
                .collect(),
            accepts_any_port: args.any(|arg| arg == REGISTRY_FLAG),
            is_stopped: sidecar.is_some_and(|sidecar| sidecar.started == Some(false)),
        })
    }
}

fn host_port(port: &ContainerPort) -> Option<HostPortMapping> {
    transport(port.protocol.as_deref()).filter(|transport| *transport == Transport::Tcp)?;
    let address = port.host_ip.as_ref().and_then(|ip| ip.parse::<IpAddr>().ok());
    Some(HostPortMapping {
        port: port.host_port?.try_into().ok()?,
        address: address.filter(|ip| !ip.is_unspecified()),
        target: port.container_port.try_into().ok()?,
    })
}

/// A node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeObject {
    pub(crate) metadata: ObjectMeta,
    status: NodeStatusFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct NodeStatusFields {
    addresses: Vec<NodeAddress>,
}

impl NodeObject {
    pub(crate) fn node(&self) -> PlatformNode {
        let addresses = self.status.addresses.iter().filter_map(|one| one.address.parse().ok());
        let zone = self.metadata.labels.as_ref().and_then(|labels| labels.get(ZONE_LABEL));
        PlatformNode {
            addresses: addresses.take(MAX_ADDRESSES).collect(),
            zone: zone.filter(|zone| !zone.is_empty()).cloned(),
        }
    }
}
