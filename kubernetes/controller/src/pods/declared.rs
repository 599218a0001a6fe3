//! The Kubernetes Services as they are declared in the registry.

use super::objects::distinct_ports;
use super::{EndpointReadiness, ObjectKey, PodServices};
use crate::clusterset::{ExportMetadata, ExportedServices};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A Service, and whether it is reachable through the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeclaredService {
    /// Ports in mesh notation: `80/http`.
    pub(crate) ports: Vec<String>,
    /// Port numbers by name.
    pub(crate) port_names: BTreeMap<String, u16>,
    /// Why the Service is not reachable through the mesh, if it is not.
    pub(crate) unavailable_reason: Option<UnavailableReason>,
    /// Whether it has joined the mesh with its own sidecars.
    pub(crate) is_meshed: bool,
    /// Whether an endpoint without a sidecar accepts calls, to which no access policy applies.
    pub(crate) has_plain_endpoints: bool,
    /// Whether it has the type ExternalName, which cannot be exported.
    pub(crate) is_external: bool,
    /// Whether its local name may lead to other clusters.
    pub(crate) failover: bool,
}

/// Why a Service is not reachable through the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnavailableReason {
    NotReady,
    NoSidecars,
    Headless,
    NoProxy,
    ProxiesFull,
}

impl UnavailableReason {
    /// The message for the status of its export.
    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::NotReady => "no pod of this Service is ready yet",
            Self::NoSidecars => "its pods have no sidecars",
            Self::Headless => {
                "it is headless and its pods have no sidecars: add sidecars, or give it a clusterIP"
            }
            Self::NoProxy => {
                "its pods have no sidecars, and there is no proxy: set proxy.replicas in the chart"
            }
            Self::ProxiesFull => {
                "its pods have no sidecars, and all proxies are full: raise proxy.replicas in the \
                 chart"
            }
        }
    }
}

impl DeclaredService {
    /// Whether it has ready endpoints that only plaintext can reach.
    pub(crate) fn is_outside_mesh(&self) -> bool {
        self.unavailable_reason.is_some_and(|reason| reason != UnavailableReason::NotReady)
    }
}

/// All Services, including those outside the mesh.
pub(crate) type DeclaredServices = BTreeMap<ObjectKey, DeclaredService>;
/// The Services to declare in the registry; `None` until the first list is complete.
pub(crate) type DeclaredSnapshot = Option<Arc<DeclaredServices>>;

impl PodServices {
    /// Returns all Services if any changed since the last call.
    pub(crate) fn declared(&mut self) -> Option<DeclaredServices> {
        let mut is_new = false;
        for key in std::mem::take(&mut self.stale) {
            let now = self.declare(&key);
            let before = match now.clone() {
                Some(now) => self.declared.insert(key, now),
                None => self.declared.remove(&key),
            };
            is_new |= before != now;
        }
        is_new.then(|| self.declared.clone())
    }

    fn declare(&self, key: &ObjectKey) -> Option<DeclaredService> {
        let service = self.services.get(key)?;
        let ports = service.ports.iter().flat_map(|port| {
            // A headless Service uses the target ports from its EndpointSlices.
            let targets: BTreeSet<u16> = if service.is_headless {
                self.slices_of(key).filter_map(|slice| slice.target(port)).collect()
            } else {
                BTreeSet::from([port.number])
            };
            targets.into_iter().map(|target| service.mesh_port(port, target)).collect::<Vec<_>>()
        });
        let named = service.ports.iter().filter(|port| !port.name.is_empty()).map(|port| {
            let target = self.slices_of(key).find_map(|slice| slice.target(port));
            let number = match target {
                Some(target) if service.is_headless => target,
                _ => port.number,
            };
            (port.name.clone(), number)
        });
        Some(DeclaredService {
            port_names: named.collect(),
            ports: distinct_ports(ports, String::as_str),
            unavailable_reason: self.unavailable_reason(key),
            is_meshed: self.meshed.contains(key),
            has_plain_endpoints: self.has_plain_endpoints(key),
            is_external: service.is_external,
            failover: service.failover,
        })
    }

    fn has_plain_endpoints(&self, key: &ObjectKey) -> bool {
        self.slices_of(key).any(|slice| {
            let has_sidecar = |pod| self.sidecars.contains(pod) || self.deleted.contains(pod);
            let pods = slice.pods.iter().filter(|(pod, _)| !has_sidecar(pod));
            let mut plain = pods.map(|(_, readiness)| readiness).chain(&slice.others);
            plain.any(|readiness| *readiness <= EndpointReadiness::Serving)
        })
    }

    /// Returns the descriptions of exported Services if they changed since the last call.
    pub(crate) fn exports(&mut self) -> Option<ExportedServices> {
        if !std::mem::take(&mut self.exports_changed) {
            return None;
        }
        let exported = |(key, export): (&ObjectKey, &BTreeMap<&'static str, ExportMetadata>)| {
            let service = self.services.get(key).filter(|service| !service.is_external)?;
            // Prefer the ServiceExport, which has more metadata.
            let export = export.values().next_back()?;
            let endpoints = self.slices_of(key).flat_map(|slice| slice.endpoints.iter().cloned());
            Some((key.service_name(), service.exported.with_export(export, endpoints)))
        };
        let exports: ExportedServices = self.exported.iter().filter_map(exported).collect();
        (self.exports != exports).then(|| {
            self.exports.clone_from(&exports);
            exports
        })
    }

    fn unavailable_reason(&self, key: &ObjectKey) -> Option<UnavailableReason> {
        let is_ready = self.slices_of(key).flat_map(super::objects::SliceInfo::readiness).min();
        if is_ready != Some(EndpointReadiness::Ready) {
            return Some(UnavailableReason::NotReady);
        }
        if self.meshed.contains(key) {
            return None;
        }
        if !self.exported.contains_key(key) {
            return Some(UnavailableReason::NoSidecars);
        }
        if self.served_by_proxy(key).is_none() {
            return Some(UnavailableReason::Headless);
        }
        if self.proxies.is_empty() {
            return Some(UnavailableReason::NoProxy);
        }
        let is_served = self.shares().values().flatten().any(|served| served == key);
        (!is_served).then_some(UnavailableReason::ProxiesFull)
    }
}
