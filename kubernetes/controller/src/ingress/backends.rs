//! Finds the ports of backends, and the servers of those outside the mesh.

use super::backend_tls::BackendTlsPolicies;
use super::cache::IngressObjects;
use super::objects::{NamedPort, SliceObject};
use crate::object_key::ObjectKey;
use causeway_model::Defaults;
use causeway_model::ingress::BackendEntry;
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum number of servers that an ingress uses per backend.
const MAX_SERVERS: usize = 2048;

/// A backend as a route names it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackendKey {
    pub(super) is_import: bool,
    pub(super) service: ObjectKey,
    pub(super) port: u16,
}

/// What a route depends on in the port of a backend.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackendPort {
    /// The port by which the mesh knows it.
    pub(super) number: u16,
    /// Whether it is declared to speak TLS, but has no policy for that.
    pub(super) lacks_tls_policy: bool,
}

pub(super) struct BackendIndex<'a> {
    pub(super) tls_policies: BackendTlsPolicies<'a>,
    objects: &'a IngressObjects,
    /// By namespace and Service.
    slices: HashMap<(&'a str, &'a str), Vec<&'a SliceObject>>,
}

impl<'a> BackendIndex<'a> {
    pub(super) fn new(objects: &'a IngressObjects) -> Self {
        let mut slices = HashMap::<_, Vec<_>>::new();
        for (key, slice) in &objects.slices {
            slices.entry((&*key.namespace, &*slice.service)).or_default().push(slice);
        }
        Self { tls_policies: BackendTlsPolicies::new(objects), objects, slices }
    }

    fn declared_port(&self, key: &BackendKey) -> Result<&'a NamedPort, String> {
        let ObjectKey { namespace, name } = &key.service;
        let (kind, ports) = match self.objects.services.get(&key.service) {
            _ if key.is_import => ("ServiceImport", self.objects.imports.get(&key.service)),
            Some(service) if service.cluster_ip.is_empty() => {
                return Err(format!(
                    "Service {namespace}/{name} is an ExternalName: give it endpoints"
                ));
            }
            service => ("Service", service.map(|service| &service.ports)),
        };
        let ports = ports.ok_or_else(|| format!("there is no {kind} {namespace}/{name}"))?;
        let port = ports
            .iter()
            .find(|port| port.port == key.port && matches!(&*port.protocol, "TCP" | ""));
        port.ok_or_else(|| format!("{kind} {namespace}/{name} has no TCP port {}", key.port))
    }

    /// Its EndpointSlices, each with the port of its pods.
    fn targets<'k>(
        &'k self,
        key: &'k BackendKey,
        port: &'k NamedPort,
    ) -> impl Iterator<Item = (&'k SliceObject, u16)> {
        let slices = self.slices.get(&(&*key.service.namespace, &*key.service.name));
        slices.into_iter().flatten().filter_map(|slice| {
            Some((
                *slice,
                slice
                    .ports
                    .iter()
                    .find(|target| target.name == port.name && target.port != 0)?
                    .port,
            ))
        })
    }

    /// A headless Service has the ports of its pods.
    pub(super) fn mesh_port(&self, key: &BackendKey) -> Result<BackendPort, String> {
        let port = self.declared_port(key)?;
        let is_headless = self
            .objects
            .services
            .get(&key.service)
            .is_some_and(|service| service.cluster_ip == "None");
        let target = is_headless.then(|| self.targets(key, port).next()).flatten();
        let speaks_tls = ["https", "kubernetes.io/wss"]
            .iter()
            .any(|protocol| port.app_protocol.eq_ignore_ascii_case(protocol));
        Ok(BackendPort {
            number: target.map_or(key.port, |(_, target)| target),
            lacks_tls_policy: speaks_tls
                && self.tls_policies.find(&key.service, &port.name).is_none(),
        })
    }

    /// The addresses of the nodes that have a ready pod of `service`.
    pub(super) fn node_addresses(&self, service: &ObjectKey) -> Vec<String> {
        let slices = self.slices.get(&(&*service.namespace, &*service.name)).into_iter().flatten();
        let names = slices.flat_map(|slice| &slice.nodes);
        let nodes = names.filter_map(|name| self.objects.nodes.get(&ObjectKey::new("", name)));
        nodes.flatten().cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// What an ingress that uses `all` must know about them, beyond what the mesh tells it.
    pub(super) fn entries<'k>(
        &self,
        all: impl Iterator<Item = &'k BackendKey> + Clone,
        client_certificate: Option<&Arc<str>>,
    ) -> Vec<BackendEntry> {
        let imported = all.clone().filter(|key| key.is_import);
        let imported: BTreeSet<_> = imported.map(|key| (&key.service, key.port)).collect();
        // A Service and its import have one entry. Before 0.3 they also have one name.
        let prefers_import = self.objects.quotas.defaults < Defaults::V0_3;
        let preferred = all.clone().filter(|key| key.is_import == prefers_import);
        let preferred: BTreeSet<_> = preferred.map(|key| &key.service).collect();
        let entry = |key: &BackendKey| {
            let port = self.declared_port(key).ok()?;
            let declared = self.objects.declared.as_ref()?.get(&key.service);
            let is_outside = declared.is_some_and(|service| service.is_outside_mesh())
                && preferred.contains(&key.service) != prefers_import;
            let is_clusterset = imported.contains(&(&key.service, key.port));
            let policy = self.tls_policies.find(&key.service, &port.name);
            let own = client_certificate.cloned();
            Some(BackendEntry {
                tls: policy.map(|policy| policy.settings(self.objects, own, is_clusterset)),
                service: key.service.service_name().parse().ok()?,
                port: self.mesh_port(key).ok()?.number,
                http2: port.app_protocol == "kubernetes.io/h2c",
                addresses: if is_outside { self.servers(key, port) } else { Vec::new() },
            })
        };
        all.filter_map(entry)
            .filter(|backend| {
                backend.http2 || backend.tls.is_some() || !backend.addresses.is_empty()
            })
            .collect()
    }

    /// A pod is listed once per address family, so only one of those is used.
    fn servers(&self, key: &BackendKey, port: &NamedPort) -> Vec<SocketAddr> {
        let all = self
            .targets(key, port)
            .flat_map(|(slice, port)| slice.ready.iter().map(move |ip| (*ip, port).into()));
        let all: BTreeSet<SocketAddr> = all.collect();
        let is_ipv4 = all.first().is_some_and(SocketAddr::is_ipv4);
        all.into_iter().filter(|addr| addr.is_ipv4() == is_ipv4).take(MAX_SERVERS).collect()
    }
}
