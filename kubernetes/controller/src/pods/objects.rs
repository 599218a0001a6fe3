//! The parts of Services and EndpointSlices that determine assignments.

use super::{PodUid, routing};
use crate::clusterset::{ExportedEndpoint, ExportedService, endpoints};
use crate::labels::{HEADLESS, SERVICE_NAME};
use crate::object_key::ObjectKey;
use causeway_inject::port_protocol;
use causeway_model::inventory::{PlatformService, TopologyHints};
use causeway_model::{Label, PortSet, ServiceName};
use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use kube::ResourceExt;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const FAILOVER_ANNOTATION: &str = "causeway.mesh/failover";

/// A Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KubeService {
    /// The ClusterIP, unless the Service is headless.
    pub(super) ip: Option<IpAddr>,
    pub(super) is_headless: bool,
    /// Whether the type is ExternalName.
    pub(super) is_external: bool,
    /// Whether its local name may lead to other clusters.
    pub(super) failover: bool,
    pub(super) ports: Vec<KubeServicePort>,
    /// The description for other clusters, used if it is exported.
    pub(super) exported: ExportedService,
    /// The labels of its pods, if Kubernetes manages its endpoints.
    pub(super) selector: Option<BTreeMap<String, String>>,
    /// Its addresses and balancing rules.
    pub(super) platform: PlatformService,
}

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KubeServicePort {
    pub(super) name: String,
    pub(super) number: u16,
    /// The protocol suffix in mesh notation: `/http`.
    protocol: &'static str,
}

impl KubeService {
    /// `None` if its name is not a valid mesh service name.
    pub(super) fn of(service: &Service) -> Option<Self> {
        let key = ObjectKey::of(&service.metadata);
        let spec = service.spec.clone().unwrap_or_default();
        key.service_name().parse::<ServiceName>().ok()?;
        let is_external = spec.type_.as_deref() == Some("ExternalName");
        let port = |port: &ServicePort| {
            let text = |text: &Option<String>| text.clone().unwrap_or_default();
            let name = text(&port.name);
            let transport = text(&port.protocol);
            let protocol = port_protocol(&transport, &text(&port.app_protocol), &name)?;
            Some(KubeServicePort { number: u16::try_from(port.port).ok()?, protocol, name })
        };
        Some(Self {
            ip: spec.cluster_ip.as_deref().and_then(|ip| ip.parse().ok()),
            is_headless: spec.cluster_ip.as_deref() == Some("None"),
            is_external,
            failover: has_failover(service),
            ports: if is_external {
                Vec::new()
            } else {
                spec.ports.iter().flatten().filter_map(port).take(PortSet::MAX).collect()
            },
            exported: ExportedService::of(service),
            selector: spec.selector.clone().filter(|labels| !labels.is_empty() && !is_external),
            platform: routing::platform_service(service, &spec),
        })
    }

    /// Formats `port` in mesh notation. Clients of a headless Service connect to the pods, so it
    /// uses the `target` port.
    pub(super) fn mesh_port(&self, port: &KubeServicePort, target: u16) -> String {
        let number = if self.is_headless { target } else { port.number };
        format!("{number}{}", port.protocol)
    }
}

/// Keeps the first of the `ports` with each number and transport, up to the limit of a service.
/// Several ports of a headless Service can have one target. `text` returns the mesh notation.
pub(super) fn distinct_ports<T>(ports: impl Iterator<Item = T>, text: fn(&T) -> &str) -> Vec<T> {
    let mut seen = BTreeSet::new();
    let is_new = |port: &T| {
        text(port).parse::<causeway_model::ServicePort>().is_ok_and(|port| seen.insert(port.key()))
    };
    ports.filter(is_new).take(PortSet::MAX).collect()
}

fn has_failover(service: &Service) -> bool {
    let Some(value) = service.annotations().get(FAILOVER_ANNOTATION) else { return false };
    value.parse().unwrap_or_else(|_| {
        let name = ObjectKey::of(&service.metadata).service_name();
        tracing::warn!(
            "{name} has no failover, because of {FAILOVER_ANNOTATION}={value:?}: use true or false"
        );
        false
    })
}

/// The endpoints in an EndpointSlice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SliceInfo {
    pub(super) service: ObjectKey,
    /// Target ports by port name.
    ports: Vec<(String, u16)>,
    pub(super) pods: Vec<(PodUid, EndpointReadiness)>,
    /// The node of each pod.
    pub(super) nodes: BTreeMap<PodUid, String>,
    /// The DNS label of each pod, if the Service is headless.
    pub(super) hosts: BTreeMap<PodUid, Label>,
    /// The clients that pods are meant for.
    pub(super) hints: BTreeMap<PodUid, TopologyHints>,
    /// Manually managed endpoints, which are not pods of this cluster.
    pub(super) others: Vec<EndpointReadiness>,
    /// The ready endpoints, if the Service is headless.
    pub(super) endpoints: Vec<ExportedEndpoint>,
}

impl SliceInfo {
    /// `None` if it belongs to no Service.
    pub(super) fn of(slice: &EndpointSlice) -> Option<Self> {
        let service = slice.metadata.labels.as_ref()?.get(SERVICE_NAME)?;
        let port = |port: &EndpointPort| {
            let target = u16::try_from(port.port?).ok().filter(|target| *target != 0)?;
            Some((port.name.clone().unwrap_or_default(), target))
        };
        let mut pods = Vec::new();
        let mut others = Vec::new();
        let mut nodes = BTreeMap::new();
        let mut hosts = BTreeMap::new();
        let mut hints = BTreeMap::new();
        for endpoint in &slice.endpoints {
            let target = endpoint.target_ref.as_ref();
            let pod = target.filter(|target| target.kind.as_deref() == Some("Pod"));
            match pod.and_then(|pod| pod.uid.as_deref()).map(PodUid::from) {
                Some(uid) => {
                    nodes.extend(endpoint.node_name.clone().map(|node| (uid.clone(), node)));
                    hints.extend(routing::hints(endpoint).map(|found| (uid.clone(), found)));
                    if slice.labels().contains_key(HEADLESS) {
                        hosts.extend(host_label(endpoint).map(|host| (uid.clone(), host)));
                    }
                    pods.push((uid, EndpointReadiness::of(endpoint)));
                }
                None => others.push(EndpointReadiness::of(endpoint)),
            }
        }
        let namespace = ObjectKey::of(&slice.metadata).namespace;
        Some(Self {
            service: ObjectKey { namespace, name: service.as_str().into() },
            ports: slice.ports.iter().flatten().filter_map(port).collect(),
            pods,
            nodes,
            hosts,
            hints,
            others,
            endpoints: endpoints(slice),
        })
    }

    /// The target port for `port`.
    pub(super) fn target(&self, port: &KubeServicePort) -> Option<u16> {
        self.ports.iter().find(|(name, _)| *name == port.name).map(|(_, target)| *target)
    }

    pub(super) fn readiness(&self) -> impl Iterator<Item = EndpointReadiness> {
        self.pods.iter().map(|(_, readiness)| *readiness).chain(self.others.iter().copied())
    }
}

/// CoreDNS names a pod without a hostname in the same way.
fn host_label(endpoint: &Endpoint) -> Option<Label> {
    match &endpoint.hostname {
        Some(hostname) => hostname.parse().ok(),
        None => endpoint.addresses.first()?.replace(['.', ':'], "-").parse().ok(),
    }
}

/// Whether an endpoint accepts requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EndpointReadiness {
    Ready,
    /// It is terminating, but passes its probe. It is used if no endpoint is ready.
    Serving,
    NotReady,
    Terminating,
}

impl EndpointReadiness {
    fn of(endpoint: &Endpoint) -> Self {
        let conditions = endpoint.conditions.clone().unwrap_or_default();
        match (conditions.terminating, conditions.ready) {
            // With `publishNotReadyAddresses`, even a terminating pod is ready.
            (_, Some(true)) => Self::Ready,
            (Some(true), _) if conditions.serving == Some(true) => Self::Serving,
            (Some(true), _) => Self::Terminating,
            (_, Some(false)) => Self::NotReady,
            _ => Self::Ready,
        }
    }

    /// The health value used in assignments.
    pub(super) fn health(self) -> &'static str {
        match self {
            Self::Ready => "healthy",
            Self::NotReady => "unhealthy",
            Self::Serving | Self::Terminating => "draining",
        }
    }
}
