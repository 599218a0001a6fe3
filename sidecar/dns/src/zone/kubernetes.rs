//! Parses names in the Kubernetes cluster domain. The sidecar answers for Services in the mesh, and
//! for the nonexistent names that result from appending a search domain to a mesh name.

use super::{ServedZones, ZoneNode, service_owner};
use causeway_model::VipName;
use hickory_proto::rr::Name;

/// A name in the cluster domain that is relevant to the mesh. All others go to the cluster DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KubernetesName {
    /// `SERVICE.NAMESPACE.svc`, if the mesh has such a service.
    Service(VipName),
    /// A pod of a service: `POD.SERVICE.NAMESPACE.svc`.
    Pod(VipName),
    /// A mesh name with a search domain appended.
    NonExistent,
}

/// Maximum number of labels before `svc` in a cluster name: `_http._tcp.pay.shop`.
const MAX_LABELS: usize = 4;

impl KubernetesName {
    /// Parses the `labels` before the domain.
    pub(super) fn read(labels: &[&[u8]], zones: &ServedZones) -> Option<Self> {
        let (last, before) = labels.split_last()?;
        if !last.eq_ignore_ascii_case(b"svc") {
            // The last search domain is the cluster domain itself.
            return zones.has_name(labels).then_some(Self::NonExistent);
        }
        match before {
            [service, namespace] => service_name(service, namespace).map(Self::Service),
            [pod, service, namespace] if !pod.starts_with(b"_") => {
                service_name(service, namespace).map(Self::Pod)
            }
            // A mesh name followed by `NAMESPACE.svc` or `svc`. Shorter names may belong to pods.
            [first, .., _]
                if before.len() > MAX_LABELS
                    || before.len() == MAX_LABELS && !first.starts_with(b"_") =>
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
    /// Whether these labels form a name below an authoritative zone.
    fn has_name(&self, labels: &[&[u8]]) -> bool {
        let Ok(mut name) = Name::from_labels(labels.iter().copied()) else { return false };
        name.set_fqdn(true);
        self.own.iter().any(|zone| zone.apex.zone_of(&name) && zone.apex != name)
    }
}
