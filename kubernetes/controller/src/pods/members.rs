//! The names of an exported Service's ports and pods.

use super::objects::{EndpointReadiness, KubeService, KubeServicePort, SliceInfo};
use causeway_model::inventory::{PlatformMember, PlatformService};
use causeway_model::{Label, MAX_MEMBERS, ServiceAddressing, ServicePort};
use std::collections::BTreeMap;

/// A Service that selects by this label stands for one pod of a StatefulSet.
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// Adds them to `entry`.
pub(super) fn add_names(entry: &mut PlatformService, service: &KubeService, slices: &[&SliceInfo]) {
    let named = |port: &KubeServicePort| {
        let target = slices.iter().find_map(|slice| slice.target(port)).unwrap_or(port.number);
        let in_mesh: ServicePort = service.mesh_port(port, target).parse().ok()?;
        Some((port.name.parse().ok()?, in_mesh.key()))
    };
    entry.named_ports = service.ports.iter().filter_map(named).collect();
    let only_pod = service.selector.as_ref().and_then(|labels| labels.get(POD_NAME)?.parse().ok());
    entry.addressing = match only_pod {
        _ if !entry.meshed => return,
        _ if service.is_headless => ServiceAddressing::Headless,
        Some(_) => ServiceAddressing::SingleMember,
        None => return,
    };
    entry.members = members(slices, only_pod.as_ref());
}

fn members(slices: &[&SliceInfo], only_pod: Option<&Label>) -> BTreeMap<Label, PlatformMember> {
    let mut all = Vec::new();
    for slice in slices {
        for (pod, readiness) in &slice.pods {
            all.extend(only_pod.or(slice.hosts.get(pod)).map(|host| (host, *readiness, pod)));
        }
    }
    // A pod is in the slices of both address families, and may overlap with its replacement.
    all.sort_by_key(|&(host, _, pod)| (pod, host));
    all.dedup_by_key(|(.., pod)| *pod);
    all.sort_by_key(|&(host, readiness, _)| (host.as_str().len(), host, readiness));
    all.dedup_by_key(|(host, ..)| *host);
    // one more tells the gateway that the list is incomplete
    let listed = all.into_iter().take(MAX_MEMBERS + 1).map(|(host, readiness, pod)| {
        let published = readiness == EndpointReadiness::Ready;
        (host.clone(), PlatformMember { instance: pod.to_string(), published })
    });
    listed.collect()
}
