//! Connections to addresses of the Kubernetes cluster: the ClusterIP of a Service leads where its name does, and the address of a pod, which names
//! of headless Services have, to that pod.

use super::pod_views::PodViews;
use crate::names::{AddressOrigin, KnownAddresses, NameTable};
use crate::outbound::OutboundRoute;
use causeway_dns::{AddressOwner, ClusterIpLookup};
use causeway_model::{PortKey, ServiceName, VipName};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long each step may take that finds out where a connection leads. After that it goes on as if there were no mesh.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the DNS server has to say whose an address is.
const REVERSE_DNS_TIMEOUT: Duration = Duration::from_millis(200);
/// How long gateways have to find a pod of a service that is in the mesh: to be slow must not lead a call around its policies. While there is no
/// gateway, nothing waits for one.
const POD_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Where every container finds the address of the API server, which is the first one that a Kubernetes cluster has for Services.
const API_SERVER_ENV: &str = "KUBERNETES_SERVICE_HOST";
/// Addresses of Services, set apart by commas, of each family that a dual-stack cluster has: the API
/// server has only one.
const SERVICE_IPS_ENV: &str = "CAUSEWAY_SERVICE_IPS";
/// A range of Service addresses is no larger: twenty bits.
const SERVICE_PREFIX_LEN: (u8, u8) = (12, 108);

/// Finds services by the addresses that they have in the Kubernetes cluster.
pub(crate) struct KubernetesIps {
    lookup: ClusterIpLookup,
    /// What names have led to.
    known: KnownAddresses,
    /// It is in no mesh, and is called early.
    api_server: IpAddr,
    /// Where ClusterIPs may be: nobody is asked about others.
    ranges: Vec<IpNet>,
    pods: PodViews,
}

/// What a connection is for.
pub(super) struct FoundService {
    service: ServiceName,
    kind: AddressKind,
}

/// What an address is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AddressKind {
    ClusterIp,
    Pod,
    /// Nobody says: the DNS server has no reverse names, or does not answer.
    Unknown,
}

impl KubernetesIps {
    /// None outside of Kubernetes.
    pub(crate) fn new(lookup: ClusterIpLookup, known: KnownAddresses) -> Option<Self> {
        let api_server = std::env::var(API_SERVER_ENV).ok()?.parse().ok()?;
        let ranges = ranges(api_server, &std::env::var(SERVICE_IPS_ENV).unwrap_or_default());
        Some(Self { lookup, known, api_server, ranges, pods: PodViews::default() })
    }

    /// The service that `ip` is of, if it is of any.
    pub(super) async fn service(&self, ip: IpAddr) -> Option<FoundService> {
        if ip == self.api_server {
            return None;
        }
        let known = self.known.get(ip);
        if known.is_none() && !self.ranges.iter().any(|range| range.contains(&ip)) {
            return None;
        }
        let owner =
            timeout(REVERSE_DNS_TIMEOUT, self.lookup.owner(ip)).await.unwrap_or(AddressOwner::Unknown);
        found(owner, known)
    }

    /// Where a connection to `original` goes that is for `found`, if that is in the mesh with that port.
    pub(super) async fn route(
        &self,
        FoundService { service, kind }: FoundService,
        original: SocketAddr,
        port: PortKey,
        names: &Arc<NameTable>,
    ) -> Option<OutboundRoute> {
        let name =
            timeout(LOOKUP_TIMEOUT, names.find(VipName { service, cluster: None })).await.ok()?.ok()?;
        let has_port = name.ports()?.iter().any(|known| known.key() == port);
        if !has_port || !name.is_local() {
            return None;
        }
        let route = OutboundRoute::to(&name, port);
        if kind == AddressKind::ClusterIp {
            return Some(route);
        }
        let limit = if kind == AddressKind::Pod { POD_LOOKUP_TIMEOUT } else { REVERSE_DNS_TIMEOUT };
        let view = timeout(limit, self.pods.view(&name, original.ip(), names)).await;
        match view.ok().flatten() {
            Some(view) => Some(OutboundRoute { view, ..route }),
            None => (kind == AddressKind::Unknown).then_some(route),
        }
    }
}

/// What an address is for that has this `owner`, and that names were `known` to have.
fn found(owner: AddressOwner, known: Option<AddressOrigin>) -> Option<FoundService> {
    if let AddressOwner::Service(name) = owner {
        return Some(FoundService { service: name.service, kind: AddressKind::ClusterIp });
    }
    let AddressOrigin { service, is_pod } = known?;
    Some(FoundService { service, kind: if is_pod { AddressKind::Pod } else { AddressKind::Unknown } })
}

/// Where Services may have addresses if these are some of them.
fn ranges(api_server: IpAddr, services: &str) -> Vec<IpNet> {
    let others = services.split(',').filter_map(|ip| ip.parse().ok());
    let range = |ip: IpAddr| {
        let bits = if ip.is_ipv4() { SERVICE_PREFIX_LEN.0 } else { SERVICE_PREFIX_LEN.1 };
        IpNet::new(ip, bits).ok().map(|range| range.trunc())
    };
    let mut ranges: Vec<IpNet> = std::iter::once(api_server).chain(others).filter_map(range).collect();
    ranges.sort_unstable();
    ranges.dedup();
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_services_are_near_that_of_the_api_server() {
        let is_near = |api_server: &str, ip: &str| {
            let ranges = ranges(api_server.parse().unwrap(), "");
            ranges.iter().any(|range| range.contains(&ip.parse::<IpAddr>().unwrap()))
        };
        assert!(is_near("10.96.0.1", "10.96.200.7") && is_near("34.118.224.1", "34.118.231.9"));
        assert!(!is_near("10.96.0.1", "10.244.0.7") && !is_near("10.96.0.1", "1.1.1.1"));
        assert!(is_near("fd00:10:96::1", "fd00:10:96::a:7") && !is_near("fd00:10:96::1", "fd00:10:244::7"));
        // a dual-stack cluster has a range of each family
        let both = ranges("10.96.0.1".parse().unwrap(), "10.96.3.4,fd00:10:96::7");
        assert_eq!(both, ["10.96.0.0/12".parse().unwrap(), "fd00:10:96::/108".parse::<IpNet>().unwrap()]);
    }

    #[test]
    fn the_cluster_knows_whose_an_address_is_now() {
        let of = |owner: AddressOwner, known: Option<bool>| {
            let known = known.map(|is_pod| AddressOrigin { service: "db.shop".parse().unwrap(), is_pod });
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
            // not every DNS server has reverse names for Services
            assert_eq!(of(owner, Some(false)), Some(("db.shop".into(), AddressKind::Unknown)));
        }
        assert_eq!((of(AddressOwner::Other, None), of(AddressOwner::Unknown, None)), (None, None));
    }
}
