//! Assigns exported Services without sidecars to proxies, which forward to their ClusterIPs.

use super::{EndpointReadiness, ObjectKey, PodServices, PodUid};
use causeway_api::{PortAssignment, ServiceAssignment};
use causeway_model::interleave;
use causeway_wire::control::MAX_SERVED;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Number of proxies per Service when one proxy cannot serve all Services.
const PROXIES_PER_SERVICE: usize = 2;

/// The Services that each proxy serves.
pub(super) type ProxyShares = BTreeMap<PodUid, Vec<ObjectKey>>;

impl PodServices {
    /// Distributes the exported Services without sidecars among the proxies.
    pub(super) fn shares(&self) -> ProxyShares {
        let is_served =
            |key: &&ObjectKey| !self.meshed.contains(*key) || self.handed_over.contains(*key);
        let served = |key: &&ObjectKey| self.served_by_proxy(key).is_some();
        let services: Vec<ObjectKey> =
            self.exported.keys().filter(is_served).filter(served).cloned().collect();
        distribute(&interleave(services, |key| &key.namespace), self.proxies.iter().cloned())
    }

    /// A proxy's assignment for the Service `key`; `None` if a proxy cannot serve it.
    pub(super) fn served_by_proxy(&self, key: &ObjectKey) -> Option<ServiceAssignment> {
        let service = self.services.get(key)?;
        let host = Some(service.ip?);
        let readiness = self.slices_of(key).flat_map(super::objects::SliceInfo::readiness).min()?;
        let readiness = match readiness {
            _ if self.meshed.contains(key) => EndpointReadiness::Terminating,
            EndpointReadiness::Serving => EndpointReadiness::Ready,
            other => other,
        };
        let port = |port: &super::objects::KubeServicePort| PortAssignment {
            port: service.mesh_port(port, port.number),
            target: port.number,
            host,
        };
        Some(ServiceAssignment {
            service: key.service_name(),
            ports: service.ports.iter().map(port).collect(),
            health: readiness.health().to_owned(),
        })
    }
}

/// Assigns all `services` to every proxy if they fit, or else each to [`PROXIES_PER_SERVICE`]
/// proxies with spare capacity.
fn distribute(services: &[ObjectKey], proxies: impl Iterator<Item = PodUid>) -> ProxyShares {
    let mut shares: ProxyShares = proxies.map(|proxy| (proxy, Vec::new())).collect();
    if services.len() <= MAX_SERVED {
        shares.values_mut().for_each(|share| share.extend_from_slice(services));
        return shares;
    }
    for service in services {
        // Rendezvous hashing: adding or removing a proxy moves few Services.
        let rank = |proxy: &PodUid| {
            let text = format!("{proxy} {}", service.service_name());
            Sha256::digest(text.as_bytes())
                .first_chunk::<8>()
                .map(|bytes| u64::from_be_bytes(*bytes))
        };
        let mut free: Vec<_> =
            shares.iter_mut().filter(|(_, share)| share.len() < MAX_SERVED).collect();
        free.sort_by_cached_key(|(proxy, _)| rank(proxy));
        free.into_iter()
            .take(PROXIES_PER_SERVICE)
            .for_each(|(_, share)| share.push(service.clone()));
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_sharded_when_they_exceed_one_proxy() {
        let services = |count: usize| -> Vec<ObjectKey> {
            (0..count)
                .map(|n| ObjectKey { namespace: "shop".into(), name: format!("s{n}").into() })
                .collect()
        };
        let shares = |count: usize, proxies: usize| {
            distribute(&services(count), (0..proxies).map(|n| format!("p{n}").into()))
        };
        assert!(shares(MAX_SERVED, 3).values().all(|share| share.len() == MAX_SERVED));
        let many = shares(MAX_SERVED + 10, 4);
        let served: usize = many.values().map(Vec::len).sum();
        assert_eq!(served, PROXIES_PER_SERVICE * (MAX_SERVED + 10));
        assert!(many.values().all(|share| share.len() <= MAX_SERVED));
        // Removing a proxy changes few assignments of the others.
        let fewer = shares(MAX_SERVED + 10, 3);
        let kept =
            fewer.iter().flat_map(|(proxy, share)| share.iter().map(move |key| (proxy, key)));
        let kept = kept.filter(|(proxy, key)| many[*proxy].contains(key)).count();
        assert!(kept * 2 > served, "{kept} of {served}");
        assert!(shares(MAX_SERVED + 10, 0).is_empty());
    }
}
