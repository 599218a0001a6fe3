//! Builds the Kubernetes objects for an import.

use crate::clusterset::{
    ClusterSetService, ExportedEndpoint, ExportedPort, ExportedService, SERVICE_ANNOTATION,
};
use crate::install_scope::FIELD_MANAGER;
use crate::labels::{IMPORT_NAME, IMPORTED_LABEL, SERVICE_NAME, SOURCE_CLUSTER};
use crate::quota::namespace_of;
use causeway_api::{ListenerAssignment, OfferInfo};
use k8s_openapi::api::core::v1::{ObjectReference, Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// `ServiceImport` annotation that sets the name of the derived Service.
pub(super) const NAME_ANNOTATION: &str = "causeway.mesh/service-name";
/// Default suffix of the derived Service's name.
const SUFFIX: &str = "-clusterset";
/// The range of proxy ports for imports.
const PORTS: RangeInclusive<u16> = 20_000..=29_999;
/// Maximum length of a port name, without the appended number.
const MAX_PORT_NAME: usize = 50;

/// A service of the cluster set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterSetImport {
    /// `SERVICE.NAMESPACE`
    pub(super) service: String,
    pub(super) name: String,
    pub(super) namespace: String,
    merged: ClusterSetService,
}

/// The proxy port allocated to each service port.
#[derive(Debug, Default)]
pub(super) struct ProxyPorts(BTreeMap<(String, u16), u16>);

impl ProxyPorts {
    /// Starts with the ports already in use.
    pub(super) fn from_listeners(listeners: impl Iterator<Item = ListenerAssignment>) -> Self {
        Self(
            listeners
                .map(|listener| ((listener.service, listener.port), listener.listen))
                .collect(),
        )
    }

    /// Frees the ports of the services that `is_imported` rejects.
    pub(super) fn retain(&mut self, is_imported: impl Fn(&str) -> bool) {
        self.0.retain(|(service, _), _| is_imported(service));
    }

    /// Returns or allocates the proxy port for a service port. `None` if its namespace has as many
    /// as are free.
    fn allocate(&mut self, service: &str, port: u16) -> Option<u16> {
        let key = (service.to_owned(), port);
        if let Some(allocated) = self.0.get(&key) {
            return Some(*allocated);
        }
        let own = self.0.keys().filter(|(other, _)| namespace_of(other) == namespace_of(service));
        if own.count() + self.0.len() >= PORTS.len() {
            return None;
        }
        let taken: std::collections::BTreeSet<u16> = self.0.values().copied().collect();
        let free = PORTS.into_iter().find(|port| !taken.contains(port))?;
        self.0.insert(key, free);
        Some(free)
    }
}

/// Describes a service from its offer, for clusters that send no description.
pub(super) fn from_offer(offer: &OfferInfo) -> ExportedService {
    let port = |port: &String| {
        let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
        let transport = if protocol == "udp" { "UDP" } else { "TCP" };
        let name = format!("{protocol}-{number}");
        Some(ExportedPort {
            name,
            protocol: transport.to_owned(),
            app_protocol: None,
            port: number.parse().ok()?,
        })
    };
    let ports = offer.ports.iter().filter_map(port).collect();
    // Any real description takes precedence.
    ExportedService { since: i64::MAX, ports, ..ExportedService::default() }
}

/// The port name in the derived Service. `proxy_listeners` parses the number from it.
fn port_name(port: &ExportedPort) -> String {
    let name: String = port.name.chars().take(MAX_PORT_NAME).collect();
    match name.trim_end_matches('-') {
        "" => format!("port-{}", port.port),
        name => format!("{name}-{}", port.port),
    }
}

/// Proxies handle only TCP; UDP needs a sidecar.
fn is_tcp(port: &&ExportedPort) -> bool {
    port.protocol == "TCP"
}

impl ClusterSetImport {
    /// `None` if `service` has no namespace.
    pub(super) fn new(service: String, merged: ClusterSetService) -> Option<Self> {
        let (name, namespace) = service.split_once('.')?;
        Some(Self { name: name.to_owned(), namespace: namespace.to_owned(), merged, service })
    }

    pub(super) fn conflicts(&self) -> &[&'static str] {
        &self.merged.conflicts
    }

    /// Whether it gets a derived Service for pods without sidecars.
    pub(super) fn has_service(&self) -> bool {
        !self.merged.service.headless && self.merged.service.ports.iter().any(|port| is_tcp(&port))
    }

    /// The name of the derived Service.
    pub(super) fn service_name(&self, wanted: Option<&str>) -> String {
        wanted.map_or_else(|| format!("{}{SUFFIX}", self.name), str::to_owned)
    }

    /// A value that changes whenever the objects need updating.
    pub(super) fn fingerprint(&self) -> Value {
        let clusters: Vec<_> = self.merged.clusters.iter().collect();
        json!([self.merged.service, clusters])
    }

    pub(super) fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("multicluster.x-k8s.io/v1alpha1".to_owned()),
            kind: Some("ServiceImport".to_owned()),
            name: Some(self.name.clone()),
            namespace: Some(self.namespace.clone()),
            ..ObjectReference::default()
        }
    }

    fn metadata(&self, name: &str, owner: &OwnerReference) -> ObjectMeta {
        let labels = [(IMPORTED_LABEL.to_owned(), "true".to_owned())];
        let namespace = Some(self.namespace.clone());
        ObjectMeta {
            name: Some(name.to_owned()),
            namespace,
            labels: Some(labels.into()),
            owner_references: Some(vec![owner.clone()]),
            ..ObjectMeta::default()
        }
    }

    /// The derived Service, which has no selector.
    pub(super) fn derived_service(&self, name: &str, owner: &OwnerReference) -> Service {
        let port = |port: &ExportedPort| ServicePort {
            name: Some(port_name(port)),
            port: i32::from(port.port),
            protocol: Some("TCP".to_owned()),
            app_protocol: port.app_protocol.clone(),
            target_port: Some(IntOrString::Int(i32::from(port.port))),
            ..ServicePort::default()
        };
        let ports = Some(self.merged.service.ports.iter().filter(is_tcp).map(port).collect());
        // Request an address of each family that the cluster supports.
        let ip_family_policy = Some("PreferDualStack".to_owned());
        let spec = Some(ServiceSpec { ports, ip_family_policy, ..ServiceSpec::default() });
        Service { metadata: self.metadata(name, owner), spec, ..Service::default() }
    }

    /// One EndpointSlice per cluster and address family. The endpoints are the pods of a headless
    /// service, or else the proxies.
    pub(super) fn endpoint_slices(
        &self,
        name: &str,
        owner: &OwnerReference,
        proxies: &[IpAddr],
        ports: &mut ProxyPorts,
    ) -> Vec<EndpointSlice> {
        let mut slice = |(cluster, exported): (&String, &ExportedService), family: SliceFamily| {
            let suffix = if family == SliceFamily::V6 { ".ipv6" } else { "" };
            let mut metadata = self.metadata(&format!("{name}-{cluster}{suffix}"), owner);
            let labels = metadata.labels.get_or_insert_default();
            labels.insert(
                "endpointslice.kubernetes.io/managed-by".to_owned(),
                FIELD_MANAGER.to_owned(),
            );
            labels.insert(IMPORT_NAME.to_owned(), self.name.clone());
            labels.insert(SOURCE_CLUSTER.to_owned(), cluster.clone());
            if exported.headless {
                return pods(metadata, exported, family);
            }
            labels.insert(SERVICE_NAME.to_owned(), name.to_owned());
            metadata.annotations =
                Some([(SERVICE_ANNOTATION.to_owned(), self.service.clone())].into());
            let port = |port: &ExportedPort| {
                let listen = ports.allocate(&self.service, port.port)?;
                Some(endpoint_port(port_name(port), "TCP", listen))
            };
            // Skip ports that lost a conflict between clusters.
            let own = exported
                .ports
                .iter()
                .filter(is_tcp)
                .filter(|port| self.merged.service.ports.contains(port));
            EndpointSlice {
                metadata,
                address_type: family.name().to_owned(),
                ports: Some(own.filter_map(port).collect()),
                endpoints: family
                    .select(proxies)
                    .map(|proxy| ready_endpoint(&[proxy], None))
                    .collect(),
            }
        };
        let mut slices = Vec::new();
        for (cluster, exported) in &self.merged.clusters {
            let pods: Vec<IpAddr> = exported
                .endpoints
                .iter()
                .flat_map(|endpoint| endpoint.addresses.iter().copied())
                .collect();
            let families = SliceFamily::present_in(if exported.headless { &pods } else { proxies });
            slices.extend(families.into_iter().map(|family| slice((cluster, exported), family)));
        }
        slices
    }

    fn object(&self) -> Value {
        json!({
            "apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceImport",
            "metadata": { "name": self.name, "namespace": self.namespace },
        })
    }

    pub(super) fn service_import(
        &self,
        ips: &[String],
        families: &[String],
        owner: &OwnerReference,
    ) -> Value {
        let service = &self.merged.service;
        let mut object = self.object();
        let mut labels = json!(service.labels);
        labels[IMPORTED_LABEL] = "true".into();
        object["metadata"]["labels"] = labels;
        object["metadata"]["annotations"] = json!(service.annotations);
        object["metadata"]["ownerReferences"] = json!([owner]);
        let families = if families.is_empty() { &service.ip_families } else { families };
        let spec = json!({
            "type": if service.headless { "Headless" } else { "ClusterSetIP" },
            "ips": ips,
            "ipFamilies": families,
            "ports": service.ports,
            "sessionAffinity": service.session_affinity,
            "sessionAffinityConfig": service.session_affinity_config,
            "internalTrafficPolicy": service.internal_traffic_policy,
            "trafficDistribution": service.traffic_distribution,
        });
        object["spec"] = spec;
        if let Some(spec) = object["spec"].as_object_mut() {
            spec.retain(|_, value| !value.is_null());
        }
        object
    }

    pub(super) fn service_import_status(&self) -> Value {
        let mut object = self.object();
        let clusters: Vec<Value> =
            self.merged.clusters.keys().map(|cluster| json!({ "cluster": cluster })).collect();
        object["status"] = json!({ "clusters": clusters, "endpointSliceObjects": "Present" });
        object
    }
}

fn endpoint_port(name: String, protocol: &str, port: u16) -> EndpointPort {
    EndpointPort {
        name: Some(name),
        port: Some(i32::from(port)),
        protocol: Some(protocol.to_owned()),
        ..EndpointPort::default()
    }
}

fn ready_endpoint(addresses: &[IpAddr], hostname: Option<String>) -> Endpoint {
    Endpoint {
        addresses: addresses.iter().map(ToString::to_string).collect(),
        hostname,
        conditions: Some(EndpointConditions { ready: Some(true), ..EndpointConditions::default() }),
        ..Endpoint::default()
    }
}

/// The address family of an EndpointSlice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SliceFamily {
    V4,
    V6,
}

impl SliceFamily {
    /// The families in `ips`. Defaults to IPv4, because a slice's ports matter even without
    /// endpoints.
    fn present_in(ips: &[IpAddr]) -> Vec<Self> {
        let found =
            [Self::V4, Self::V6].into_iter().filter(|family| family.select(ips).next().is_some());
        let found: Vec<Self> = found.collect();
        if found.is_empty() { vec![Self::V4] } else { found }
    }

    fn select(self, ips: &[IpAddr]) -> impl Iterator<Item = IpAddr> {
        ips.iter().copied().filter(move |ip| ip.is_ipv6() == (self == Self::V6))
    }

    fn name(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }
}

/// The EndpointSlice for the pods of a headless Service.
fn pods(metadata: ObjectMeta, exported: &ExportedService, family: SliceFamily) -> EndpointSlice {
    let endpoint = |endpoint: &ExportedEndpoint| {
        let of_family: Vec<IpAddr> = family.select(&endpoint.addresses).collect();
        (!of_family.is_empty()).then(|| ready_endpoint(&of_family, endpoint.hostname.clone()))
    };
    let port = |port: &ExportedPort| endpoint_port(port.name.clone(), &port.protocol, port.port);
    EndpointSlice {
        metadata,
        address_type: family.name().to_owned(),
        ports: Some(exported.ports.iter().map(port).collect()),
        endpoints: exported.endpoints.iter().filter_map(endpoint).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clusterset::merge_by_export_age;
    use crate::clusterset::proxy_listeners;
    use kube::ResourceExt;

    fn import() -> ClusterSetImport {
        let offer = json!({
            "cluster": "phx", "region": "west", "zones": [], "origin": "imported",
            "ports": ["80/http", "5432", "53/udp"], "exported_to": [], "identities": [],
            "endpoints": [],
            "healthy": 1, "total": 1, "stale_for": null,
        });
        let offer: OfferInfo = serde_json::from_value(offer).unwrap();
        let merged =
            merge_by_export_age([(offer.cluster.clone(), from_offer(&offer))].into()).unwrap();
        ClusterSetImport::new("orders.shop".to_owned(), merged).unwrap()
    }

    #[test]
    fn an_endpoint_slice_records_the_proxy_ports() {
        let import = import();
        let mut ports = ProxyPorts::default();
        let proxies = ["10.0.0.7".parse().unwrap()];
        let slices = import.endpoint_slices(
            "orders-clusterset",
            &OwnerReference::default(),
            &proxies,
            &mut ports,
        );
        assert_eq!(slices[0].name_any(), "orders-clusterset-phx");
        let reported = proxy_listeners(&slices[0]).unwrap();
        let listener =
            |listen, port| ListenerAssignment { listen, service: "orders.shop".to_owned(), port };
        assert_eq!(reported, [listener(20_000, 80), listener(20_001, 5432)]);
        // The next leader keeps these ports.
        let mut next = ProxyPorts::from_listeners(reported.into_iter());
        assert_eq!(
            (next.allocate("orders.shop", 5432), next.allocate("web.shop", 80)),
            (Some(20_001), Some(20_002))
        );
        assert_eq!(proxy_listeners(&EndpointSlice::default()), None);
    }

    #[test]
    fn each_family_has_an_endpoint_slice() {
        let addresses = |slices: &[EndpointSlice]| -> Vec<String> {
            let text = |slice: &EndpointSlice| {
                let ips = slice.endpoints.iter().flat_map(|endpoint| endpoint.addresses.clone());
                format!(
                    "{} {} {}",
                    slice.name_any(),
                    slice.address_type,
                    ips.collect::<Vec<_>>().join(",")
                )
            };
            slices.iter().map(text).collect()
        };
        let proxies = |proxies: &[&str]| -> Vec<IpAddr> {
            proxies.iter().map(|ip| ip.parse().unwrap()).collect()
        };
        let of = |import: &ClusterSetImport, given: &[&str]| {
            let owner = OwnerReference::default();
            addresses(&import.endpoint_slices(
                "x",
                &owner,
                &proxies(given),
                &mut ProxyPorts::default(),
            ))
        };
        let both = ["x-phx IPv4 10.0.0.7", "x-phx.ipv6 IPv6 fd00::7,fd00::8"];
        assert_eq!(of(&import(), &["10.0.0.7", "fd00::7", "fd00::8"]), both);
        assert_eq!(of(&import(), &["fd00::7"]), ["x-phx.ipv6 IPv6 fd00::7"]);
        assert_eq!(of(&import(), &[]), ["x-phx IPv4 "]);
        // Each slice of a headless Service lists the pods' addresses of one family.
        let endpoint = |ip: &str| crate::clusterset::ExportedEndpoint {
            hostname: None,
            addresses: proxies(&[ip]),
        };
        let endpoints = vec![endpoint("10.0.0.9"), endpoint("fd00::9")];
        let exported = ExportedService { headless: true, endpoints, ..ExportedService::default() };
        let merged = merge_by_export_age([("phx".to_owned(), exported)].into()).unwrap();
        let headless = ClusterSetImport::new("db.shop".to_owned(), merged).unwrap();
        assert_eq!(
            of(&headless, &["10.0.0.7"]),
            ["x-phx IPv4 10.0.0.9", "x-phx.ipv6 IPv6 fd00::9"]
        );
    }

    #[test]
    fn the_derived_service_has_a_default_name_that_can_be_overridden() {
        let import = import();
        assert_eq!(import.service_name(None), "orders-clusterset");
        assert_eq!(import.service_name(Some("orders")), "orders");
        let service = import.derived_service("orders", &OwnerReference::default());
        assert!(service.spec.unwrap().selector.is_none(), "it has no pods");
    }

    #[test]
    fn a_headless_import_has_the_pods_of_its_cluster_and_no_address() {
        let endpoint = crate::clusterset::ExportedEndpoint {
            hostname: Some("db-0".to_owned()),
            addresses: vec!["10.0.0.9".parse().unwrap()],
        };
        let exported = ExportedService {
            headless: true,
            endpoints: vec![endpoint],
            ..ExportedService::default()
        };
        let import = ClusterSetImport::new(
            "db.shop".to_owned(),
            merge_by_export_age([("phx".to_owned(), exported)].into()).unwrap(),
        )
        .unwrap();
        assert!(!import.has_service());
        let slices = import.endpoint_slices(
            "db",
            &OwnerReference::default(),
            &[],
            &mut ProxyPorts::default(),
        );
        assert_eq!(slices[0].endpoints[0].hostname.as_deref(), Some("db-0"));
        assert_eq!(proxy_listeners(&slices[0]), None);
        let object = import.service_import(&[], &[], &OwnerReference::default());
        assert_eq!(
            (&object["spec"]["type"], &object["spec"]["ips"]),
            (&json!("Headless"), &json!([]))
        );
    }
}
