//! The domain of a Kubernetes cluster, whose DNS server answers for it. Names of Services that are in the mesh are answered here instead, and so
//! are names that cannot exist, which resolvers make of ours by their search list.

use super::{ServedZones, ZoneNode, service_owner};
use causeway_model::VipName;
use hickory_proto::rr::Name;

/// What a name in that domain means to us. Everything else is for the cluster's DNS server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KubernetesName {
    /// `SERVICE.NAMESPACE.svc`, if the mesh has such a service.
    Service(VipName),
    /// A pod of a service: `POD.SERVICE.NAMESPACE.svc`.
    Pod(VipName),
    /// A name of ours with a domain of the search list behind it.
    NonExistent,
}

/// The most labels before `svc` that a name of the cluster has: `_http._tcp.pay.shop`.
const MAX_LABELS: usize = 4;

impl KubernetesName {
    /// Reads the `labels` before the domain.
    pub(super) fn read(labels: &[&[u8]], zones: &ServedZones) -> Option<Self> {
        let (last, before) = labels.split_last()?;
        if !last.eq_ignore_ascii_case(b"svc") {
            // the search list ends with the domain itself
            return zones.has_name(labels).then_some(Self::NonExistent);
        }
        match before {
            [service, namespace] => service_name(service, namespace).map(Self::Service),
            [pod, service, namespace] if !pod.starts_with(b"_") => {
                service_name(service, namespace).map(Self::Pod)
            }
            // ours with `NAMESPACE.svc` behind it, or with `svc`; shorter ones may be of pods
            [first, .., _]
                if before.len() > MAX_LABELS || before.len() == MAX_LABELS && !first.starts_with(b"_") =>
            {
                let is_ours = zones.has_name(&before[..before.len() - 1]) || zones.has_name(before);
                is_ours.then_some(Self::NonExistent)
            }
            _ => None,
        }
    }
}

fn service_name(service: &[u8], namespace: &[u8]) -> Option<VipName> {
    match service_owner(&[], service, namespace, None) {
        ZoneNode::Service(name, None) => Some(name),
        _ => None,
    }
}

impl ServedZones {
    /// Whether these labels are a name below one of our zones.
    fn has_name(&self, labels: &[&[u8]]) -> bool {
        let Ok(mut name) = Name::from_labels(labels.iter().copied()) else { return false };
        name.set_fqdn(true);
        self.own.iter().any(|zone| zone.apex.zone_of(&name) && zone.apex != name)
    }
}
