//! Finds Kubernetes addresses through DNS, for gateways that have no controller. A ClusterIP routes
//! like its Service's name; a pod address, as returned for headless Services, routes to that pod.

use super::pod_views::PodViews;
use crate::names::{ActiveName, AddressOrigin, KnownAddresses, NameTable};
use crate::routing::OutboundRoute;
use causeway_dns::MeshNameError;
use causeway_dns::{AddressOwner, ClusterIpLookup};
use causeway_model::{PortKey, ServiceName, VipName};
use ipnet::IpNet;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long to wait for news about a Service that was outside the mesh when it was last used.
const RECHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of such Services that are remembered.
const MAX_OUTSIDE: usize = 4096;
/// Timeout of the reverse DNS lookup.
const REVERSE_DNS_TIMEOUT: Duration = Duration::from_millis(200);
/// Holds the API server's address in every container. That is the first address of the Service
/// range.
const API_SERVER_ENV: &str = "KUBERNETES_SERVICE_HOST";
/// Holds comma-separated Service addresses, one per family of a dual-stack cluster. The API server
/// has only one family.
const SERVICE_IPS_ENV: &str = "CAUSEWAY_SERVICE_IPS";
/// Prefix lengths (IPv4, IPv6) of the largest possible Service range: 20 host bits.
const SERVICE_PREFIX_LEN: (u8, u8) = (12, 108);

/// Finds services by their Kubernetes addresses.
pub(crate) struct KubernetesIps {
    lookup: ClusterIpLookup,
    /// Addresses seen in DNS answers.
    known: KnownAddresses,
    /// Unknown addresses outside them are not looked up.
    ranges: Option<ServiceRanges>,
    pods: PodViews,
    /// The Services that a gateway did not know when they were last used.
    outside: Mutex<BTreeSet<ServiceName>>,
}

/// The addresses that could be ClusterIPs.
pub(super) struct ServiceRanges {
    /// Never in the mesh, and often dialed early.
    pub(super) api_server: IpAddr,
    ranges: Vec<IpNet>,
}

impl ServiceRanges {
    pub(super) fn new(api_server: IpAddr, services: &str) -> Self {
        Self { api_server, ranges: ranges(api_server, services) }
    }

    /// Returns `None` outside Kubernetes.
    pub(super) fn from_environment() -> Option<Self> {
        let api_server = std::env::var(API_SERVER_ENV).ok()?.parse().ok()?;
        Some(Self::new(api_server, &std::env::var(SERVICE_IPS_ENV).unwrap_or_default()))
    }

    pub(super) fn contains(&self, ip: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(&ip))
    }
}

/// The service that an address belongs to.
pub(super) struct FoundService {
    service: ServiceName,
    kind: AddressKind,
}

/// The kind of a Kubernetes address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AddressKind {
    ClusterIp,
    Pod,
    /// The DNS server has no reverse records, or did not answer.
    Unknown,
}

impl KubernetesIps {
    pub(crate) fn new(lookup: ClusterIpLookup, known: KnownAddresses) -> Self {
        let ranges = ServiceRanges::from_environment();
        Self { lookup, known, ranges, pods: PodViews::default(), outside: Mutex::default() }
    }

    /// The service that `ip` belongs to, if any.
    pub(super) async fn service(&self, ip: IpAddr) -> Option<FoundService> {
        let known = self.known.get(ip);
        let ranges = self.ranges.as_ref();
        if ranges.is_some_and(|ranges| ranges.api_server == ip)
            || known.is_none() && !ranges?.contains(ip)
        {
            return None;
        }
        let owner = timeout(REVERSE_DNS_TIMEOUT, self.lookup.owner(ip))
            .await
            .inspect_err(|error| {
                tracing::debug!(%ip, %error, "no reverse DNS answer");
            })
            .unwrap_or(AddressOwner::Unknown);
        found(owner, known)
    }

    /// The route for a connection to `original`, if the service and port are in the mesh.
    pub(super) async fn route(
        &self,
        FoundService { service, kind }: FoundService,
        original: SocketAddr,
        names: &Arc<NameTable>,
    ) -> Result<Option<OutboundRoute>, MeshNameError> {
        let Some(name) = self.find(service, names).await? else { return Ok(None) };
        let port = PortKey::tcp(original.port());
        if name.ports().and_then(|ports| ports.protocol(port)).is_none() || !name.is_local() {
            return Ok(None);
        }
        let route = OutboundRoute { is_virtual: false, ..OutboundRoute::to(&name, port) };
        if kind == AddressKind::ClusterIp {
            return Ok(Some(route));
        }
        let view = self.pods.view(&name, original.ip(), names);
        if kind == AddressKind::Pod {
            let view = view.await.map_err(|error| MeshNameError::Unavailable(error.to_string()))?;
            return Ok(view.map(|view| OutboundRoute { view, ..route }));
        }
        match timeout(REVERSE_DNS_TIMEOUT, view).await {
            Ok(Ok(Some(view))) => Ok(Some(OutboundRoute { view, ..route })),
            _ => Ok(Some(route)),
        }
    }

    /// Looks up `service`. Without gateways, one that was outside the mesh still is.
    async fn find(
        &self,
        service: ServiceName,
        names: &NameTable,
    ) -> Result<Option<Arc<ActiveName>>, MeshNameError> {
        let outside = || self.outside.lock();
        let was_outside = outside().contains(&service);
        let lookup = names.find(VipName { service: service.clone(), cluster: None });
        let found = match was_outside {
            true => timeout(RECHECK_TIMEOUT, lookup)
                .await
                .inspect_err(|error| {
                    tracing::debug!(%service, %error, "the service still counts as unmeshed");
                })
                .unwrap_or(Err(MeshNameError::Unknown)),
            false => lookup.await,
        };
        let mut outside = outside();
        match found {
            Ok(name) => {
                outside.remove(&service);
                Ok(Some(name))
            }
            Err(MeshNameError::Unknown) => {
                if outside.insert(service) && outside.len() > MAX_OUTSIDE {
                    outside.pop_first();
                }
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Combines the reverse DNS result (`owner`) with earlier forward answers (`known`).
fn found(owner: AddressOwner, known: Option<AddressOrigin>) -> Option<FoundService> {
    if let AddressOwner::Service(name) = owner {
        return Some(FoundService { service: name.service, kind: AddressKind::ClusterIp });
    }
    let AddressOrigin { service, is_pod } = known?;
    Some(FoundService {
        service,
        kind: if is_pod { AddressKind::Pod } else { AddressKind::Unknown },
    })
}

/// The largest possible Service ranges that contain the given addresses.
fn ranges(api_server: IpAddr, services: &str) -> Vec<IpNet> {
    let others = services.split(',').filter_map(|ip| ip.parse().ok());
    let range = |ip: IpAddr| {
        let bits = if ip.is_ipv4() { SERVICE_PREFIX_LEN.0 } else { SERVICE_PREFIX_LEN.1 };
        IpNet::new(ip, bits).ok().map(|range| range.trunc())
    };
    let mut ranges: Vec<IpNet> =
        std::iter::once(api_server).chain(others).filter_map(range).collect();
    ranges.sort_unstable();
    ranges.dedup();
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_ranges_are_derived_from_the_api_server_address() {
        let is_near = |api_server: &str, ip: &str| {
            let ranges = ranges(api_server.parse().unwrap(), "");
            ranges.iter().any(|range| range.contains(&ip.parse::<IpAddr>().unwrap()))
        };
        assert!(is_near("10.96.0.1", "10.96.200.7") && is_near("34.118.224.1", "34.118.231.9"));
        assert!(!is_near("10.96.0.1", "10.244.0.7") && !is_near("10.96.0.1", "1.1.1.1"));
        assert!(
            is_near("fd00:10:96::1", "fd00:10:96::a:7")
                && !is_near("fd00:10:96::1", "fd00:10:244::7")
        );
        // a dual-stack cluster has a range of each family
        let both = ranges("10.96.0.1".parse().unwrap(), "10.96.3.4,fd00:10:96::7");
        assert_eq!(
            both,
            ["10.96.0.0/12".parse().unwrap(), "fd00:10:96::/108".parse::<IpNet>().unwrap()]
        );
    }

    #[test]
    fn reverse_dns_decides_who_owns_an_address() {
        let of = |owner: AddressOwner, known: Option<bool>| {
            let known =
                known.map(|is_pod| AddressOrigin { service: "db.shop".parse().unwrap(), is_pod });
            let found = found(owner, known)?;
            Some((found.service.to_string(), found.kind))
        };
        let web = AddressOwner::Service("web.shop".parse().unwrap());
        assert_eq!(of(web.clone(), None), Some(("web.shop".into(), AddressKind::ClusterIp)));
        assert_eq!(
            of(web, Some(true)),
            Some(("web.shop".into(), AddressKind::ClusterIp)),
            "it has changed hands"
        );
        for owner in [AddressOwner::Other, AddressOwner::Unknown] {
            assert_eq!(of(owner.clone(), Some(true)), Some(("db.shop".into(), AddressKind::Pod)));
            // Not every DNS server has PTR records for Services.
            assert_eq!(of(owner, Some(false)), Some(("db.shop".into(), AddressKind::Unknown)));
        }
        assert_eq!((of(AddressOwner::Other, None), of(AddressOwner::Unknown, None)), (None, None));
    }
}
