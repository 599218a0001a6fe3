//! The fields of Services and EndpointSlices that decide where kube-proxy sends a connection.

use crate::labels::IMPORTED_LABEL;
use causeway_model::PortSet;
use causeway_model::inventory::{MAX_ADDRESSES, PlatformService, TopologyHints};
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::Endpoint;
use std::net::IpAddr;

/// The default of `sessionAffinityConfig.clientIP.timeoutSeconds`.
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;
/// Another proxy than kube-proxy implements a Service with this label, perhaps without endpoints.
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";

/// What the Service object alone says.
pub(super) fn platform_service(service: &Service, spec: &ServiceSpec) -> PlatformService {
    let own = spec.cluster_ips.as_deref().unwrap_or(spec.cluster_ip.as_slice());
    let addresses: Vec<IpAddr> = own.iter().filter_map(|ip| ip.parse().ok()).collect();
    let shared = spec.external_ips.iter().flatten().chain(load_balancer_ips(service, spec));
    let shared_addresses = if addresses.is_empty() {
        Vec::new()
    } else {
        let room = MAX_ADDRESSES.saturating_sub(addresses.len());
        shared.filter_map(|ip| ip.parse().ok()).take(room).collect()
    };
    let tcp = |port: &ServicePort| {
        let node_port = port.node_port.and_then(|port| port.try_into().ok());
        let is_tcp = port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP");
        is_tcp.then_some((port.port.try_into().ok()?, node_port))
    };
    let config = spec.session_affinity_config.as_ref();
    let timeout = config.and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    let affinity_seconds = match spec.session_affinity.as_deref() {
        Some("ClientIP") => timeout.unwrap_or(DEFAULT_AFFINITY_SECONDS).unsigned_abs(),
        _ => 0,
    };
    PlatformService {
        shared_addresses,
        addresses,
        ports: spec.ports.iter().flatten().take(PortSet::MAX).filter_map(tcp).collect(),
        affinity_seconds,
        node_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
        // the endpoints of an import are the proxies
        has_endpoints: service
            .metadata
            .labels
            .iter()
            .any(|all| all.contains_key(PROXY_NAME) || all.contains_key(IMPORTED_LABEL)),
        ..PlatformService::default()
    }
}

/// The addresses of the load balancer that kube-proxy serves itself, to every client.
fn load_balancer_ips<'a>(service: &'a Service, spec: &ServiceSpec) -> Vec<&'a String> {
    let is_open = spec.load_balancer_source_ranges.as_ref().is_none_or(Vec::is_empty);
    if !is_open {
        return Vec::new();
    }
    let status = service.status.as_ref();
    let ingress = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let direct =
        ingress.into_iter().flatten().filter(|one| one.ip_mode.as_deref() != Some("Proxy"));
    direct.filter_map(|one| one.ip.as_ref()).collect()
}

/// Kubernetes derives hints from `trafficDistribution` and the `topology-mode` annotation.
pub(super) fn hints(endpoint: &Endpoint) -> Option<TopologyHints> {
    let hints = endpoint.hints.as_ref()?;
    Some(TopologyHints {
        nodes: hints.for_nodes.iter().flatten().map(|node| node.name.clone()).collect(),
        zones: hints.for_zones.iter().flatten().map(|zone| zone.name.clone()).collect(),
    })
}
