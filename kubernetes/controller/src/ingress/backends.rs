//! Finds the ports of backends, and the servers of those outside the mesh.

use super::cache::IngressObjects;
use super::objects::{NamedPort, SliceObject};
use crate::object_key::ObjectKey;
use causeway_model::Defaults;
use causeway_model::ingress::BackendEntry;
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;

/// Maximum number of servers that an ingress uses per backend.
const MAX_SERVERS: usize = 2048;

/// A backend as a route names it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackendKey {
    pub(super) is_import: bool,
    pub(super) service: ObjectKey,
    pub(super) port: u16,
}

pub(super) struct BackendIndex<'a> {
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
        Self { objects, slices }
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

    /// The port by which the mesh knows the backend. A headless Service has those of its pods.
    pub(super) fn mesh_port(&self, key: &BackendKey) -> Result<u16, String> {
        let port = self.declared_port(key)?;
        let is_headless = self
            .objects
            .services
            .get(&key.service)
            .is_some_and(|service| service.cluster_ip == "None");
        let target = is_headless.then(|| self.targets(key, port).next()).flatten();
        Ok(target.map_or(key.port, |(_, target)| target))
    }

    /// What an ingress that uses `all` must know about them, beyond what the mesh tells it.
    pub(super) fn entries<'k>(
        &self,
        all: impl Iterator<Item = &'k BackendKey> + Clone,
    ) -> Vec<BackendEntry> {
        // A Service and its import have one entry. Before 0.3 they also have one name.
        let prefers_import = self.objects.quotas.defaults < Defaults::V0_3;
        let preferred = all.clone().filter(|key| key.is_import == prefers_import);
        let preferred: BTreeSet<_> = preferred.map(|key| &key.service).collect();
        let entry = |key: &BackendKey| {
            let port = self.declared_port(key).ok()?;
            let declared = self.objects.declared.as_ref()?.get(&key.service);
            let is_outside = declared.is_some_and(|service| service.is_outside_mesh())
                && preferred.contains(&key.service) != prefers_import;
            Some(BackendEntry {
                service: key.service.service_name().parse().ok()?,
                port: self.mesh_port(key).ok()?,
                http2: port.app_protocol == "kubernetes.io/h2c",
                addresses: if is_outside { self.servers(key, port) } else { Vec::new() },
            })
        };
        all.filter_map(entry)
            .filter(|backend| backend.http2 || !backend.addresses.is_empty())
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
