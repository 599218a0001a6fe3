//! Computes which services each pod serves, from Services and EndpointSlices.
//!
//! Does no I/O: object changes go in, assignment changes come out.

mod declared;
mod manual_slices;
mod members;
mod objects;
mod proxies;
mod routing;

#[cfg(test)]
pub(crate) use declared::DeclaredService;
pub(crate) use declared::{DeclaredServices, DeclaredSnapshot};

use crate::clusterset::{ExportMetadata, ExportedServices, proxy_listeners};
use crate::object_key::ObjectKey;
use crate::quota::namespace_of;
use causeway_api::{AssignmentsRequest, ListenerAssignment, PortAssignment, ServiceAssignment};
use causeway_model::inventory::{PlatformInstance, PlatformService};
use causeway_model::{ServiceName, interleave};
use causeway_wire::control::{MAX_LISTENERS, MAX_SERVED};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use manual_slices::ManualSlices;
use objects::{EndpointReadiness, KubeService, SliceInfo, distinct_ports};
use proxies::ProxyShares;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// The UID of a pod.
type PodUid = Arc<str>;

/// The value of the [`causeway_inject::SIDECAR`] label on proxy pods.
const PROXY: &str = "proxy";

/// The services and listeners assigned to a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PodAssignment {
    services: Vec<ServiceAssignment>,
    listeners: Vec<ListenerAssignment>,
}

/// Cache of the cluster's Services, EndpointSlices and sidecar pods.
#[derive(Debug, Default)]
pub(crate) struct PodServices {
    services: BTreeMap<ObjectKey, KubeService>,
    slices: HashMap<ObjectKey, SliceInfo>,
    /// EndpointSlices by pod and by Service.
    by_pod: HashMap<PodUid, BTreeSet<ObjectKey>>,
    by_service: HashMap<ObjectKey, BTreeSet<ObjectKey>>,
    /// The pods that have a sidecar.
    sidecars: HashSet<PodUid>,
    /// Deleted ones that an EndpointSlice still lists, and that must not count as pods without.
    deleted: HashSet<PodUid>,
    /// Those that the kubelet last reported as ready.
    ready_by_kubelet: HashSet<PodUid>,
    manual: ManualSlices,
    /// New pods, until every Service that selects them lists them. Their sidecars cannot tell yet
    /// which policies protect a port.
    unlisted: HashMap<PodUid, PlatformInstance>,
    /// The entry that tells each other pod that its assignment is complete.
    complete: HashMap<PodUid, ServiceName>,
    /// The subset that are proxies for Services without sidecars.
    proxies: HashSet<PodUid>,
    /// The Services that are in the mesh.
    meshed: HashSet<ObjectKey>,
    /// Services that just joined the mesh. Proxies keep serving them until clients have the pods'
    /// endpoints.
    handed_over: BTreeSet<ObjectKey>,
    /// The exported Services, with or without sidecars, by the kinds of object that export them.
    exported: BTreeMap<ObjectKey, BTreeMap<&'static str, ExportMetadata>>,
    /// The last published descriptions, and whether they may be out of date.
    exports: ExportedServices,
    exports_changed: bool,
    /// Proxy listeners for imported services, by EndpointSlice.
    imported: BTreeMap<ObjectKey, Vec<ListenerAssignment>>,
    /// The last assignment sent for each pod.
    sent: HashMap<PodUid, PodAssignment>,
    /// The pods whose services may have changed since.
    changed: BTreeSet<PodUid>,
    /// The Services to declare in the registry, and those that need recomputing.
    declared: DeclaredServices,
    stale: BTreeSet<ObjectKey>,
    /// The Services whose entry in the inventory may have changed.
    rerouted: BTreeSet<ObjectKey>,
    revision: u64,
}

impl PodServices {
    /// Marks these services (`SERVICE.NAMESPACE`) as already in the mesh.
    pub(crate) fn mark_meshed<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        for key in names.filter_map(ObjectKey::from_service_name).collect::<BTreeSet<_>>() {
            self.meshed.insert(key.clone());
            // It may only be served by proxies or hosts.
            self.touch_service(&key);
        }
    }

    /// Adds or updates a Service.
    pub(crate) fn set_service(&mut self, service: &Service) {
        self.observe_revision(&service.metadata);
        let key = ObjectKey::of(&service.metadata);
        let Some(service) = KubeService::of(service) else { return self.remove_service(&key) };
        if self.services.get(&key) != Some(&service) {
            self.services.insert(key.clone(), service);
            self.changed.extend(self.unlisted.keys().cloned());
            self.touch_service(&key);
        }
    }

    pub(crate) fn remove_service(&mut self, key: &ObjectKey) {
        if self.services.remove(key).is_some() {
            self.changed.extend(self.unlisted.keys().cloned());
            self.touch_service(key);
        }
    }

    /// Adds or updates an EndpointSlice.
    pub(crate) fn set_slice(&mut self, slice: &EndpointSlice) {
        self.observe_revision(&slice.metadata);
        let key = ObjectKey::of(&slice.metadata);
        // The endpoints of an import's slice are the proxies themselves.
        if let Some(listeners) = proxy_listeners(slice) {
            if self.imported.get(&key) != Some(&listeners) {
                self.imported.insert(key, listeners);
                self.touch_proxies();
            }
            return;
        }
        let Some(slice) = SliceInfo::of(&self.manual.resolve(slice)) else {
            return self.remove_slice(&key);
        };
        if self.slices.get(&key) == Some(&slice) {
            return;
        }
        // Re-evaluate the Service only after inserting the new slice. Without these pods it could
        // appear to have left the mesh.
        self.detach_slice(&key);
        for (pod, _) in &slice.pods {
            self.by_pod.entry(pod.clone()).or_default().insert(key.clone());
        }
        let service = slice.service.clone();
        self.by_service.entry(service.clone()).or_default().insert(key.clone());
        self.slices.insert(key, slice);
        self.touch_service(&service);
    }

    pub(crate) fn remove_slice(&mut self, key: &ObjectKey) {
        self.manual.remove(key);
        if self.imported.remove(key).is_some() {
            self.touch_proxies();
        }
        if let Some(service) = self.detach_slice(key) {
            self.touch_service(&service);
        }
    }

    /// Removes an EndpointSlice and returns its Service, if it was known.
    fn detach_slice(&mut self, key: &ObjectKey) -> Option<ObjectKey> {
        let slice = self.slices.remove(key)?;
        for (pod, _) in slice.pods {
            if let Some(slices) = self.by_pod.get_mut(&pod) {
                slices.remove(key);
                if slices.is_empty() {
                    self.by_pod.remove(&pod);
                }
            }
            self.changed.insert(pod);
        }
        if let Some(slices) = self.by_service.get_mut(&slice.service) {
            slices.remove(key);
            if slices.is_empty() {
                self.by_service.remove(&slice.service);
            }
        }
        Some(slice.service)
    }

    /// Records that a pod has a sidecar.
    pub(crate) fn set_sidecar(&mut self, pod: &ObjectMeta) {
        self.observe_revision(pod);
        let Some(uid) = pod.uid.as_deref().map(PodUid::from) else { return };
        let label = pod.labels.as_ref().and_then(|labels| labels.get(causeway_inject::SIDECAR));
        if label.is_some_and(|label| label == PROXY) && self.proxies.insert(uid.clone()) {
            self.touch_proxies();
        }
        self.deleted.remove(&uid);
        if self.sidecars.insert(uid.clone()) {
            self.touch_pod(&uid);
        }
    }

    pub(crate) fn set_ready_by_kubelet(&mut self, uid: &PodUid, is_ready: bool) {
        let pods = &mut self.ready_by_kubelet;
        let has_changed = if is_ready { pods.insert(uid.clone()) } else { pods.remove(uid) };
        if has_changed {
            self.touch_pod(uid);
        }
    }

    /// Records the labels and addresses of a pod, or that it has none any more.
    pub(crate) fn set_instance(&mut self, uid: &PodUid, instance: Option<&PlatformInstance>) {
        for slice in self.manual.set_pod(uid, instance) {
            self.set_slice(&slice);
        }
        match instance.filter(|instance| instance.accepts_any_port) {
            Some(_) if self.complete.contains_key(uid) => return,
            Some(instance) => drop(self.unlisted.insert(uid.clone(), instance.clone())),
            None => drop((self.unlisted.remove(uid), self.complete.remove(uid))),
        }
        self.changed.insert(uid.clone());
    }

    /// The entry that marks the assignment of `pod` as complete, once it is.
    fn completion(&mut self, pod: &PodUid) -> Option<ServiceAssignment> {
        if let Some(PlatformInstance { namespace, labels, .. }) = self.unlisted.get(pod) {
            let slices = || {
                self.by_pod.get(pod).into_iter().flatten().filter_map(|key| self.slices.get(key))
            };
            let is_missing = |(key, service): (&ObjectKey, &KubeService)| {
                let selector = service.selector.as_ref();
                selector.is_some_and(|all| {
                    all.iter().all(|(name, value)| labels.get(name) == Some(value))
                }) && !slices().any(|slice| slice.service == *key)
            };
            if !ObjectKey::in_namespace(&self.services, namespace.as_str()).any(is_missing) {
                self.complete.insert(pod.clone(), ServiceName::workload_ports(namespace.clone()));
                self.unlisted.remove(pod);
            }
        }
        Some(ServiceAssignment {
            service: self.complete.get(pod)?.to_string(),
            ports: Vec::new(),
            health: EndpointReadiness::Ready.health().to_owned(),
        })
    }

    /// Records that a pod is gone.
    pub(crate) fn remove_sidecar(&mut self, uid: &str) {
        if let Some(uid) = self.sidecars.take(uid) {
            self.deleted.insert(uid.clone());
            self.ready_by_kubelet.remove(&uid);
            if self.proxies.remove(&uid) {
                self.touch_proxies();
            }
            self.touch_pod(&uid);
        }
    }

    /// Records that an object of this kind exports the Service.
    pub(crate) fn set_exported(
        &mut self,
        key: ObjectKey,
        kind: &'static str,
        export: ExportMetadata,
    ) {
        self.rerouted.insert(key.clone());
        let kinds = self.exported.entry(key).or_default();
        if kinds.insert(kind, export).is_none() && kinds.len() == 1 {
            self.touch_proxies();
        }
        self.exports_changed = true;
    }

    pub(crate) fn remove_exported(&mut self, key: &ObjectKey, kind: &'static str) {
        let Some(kinds) = self.exported.get_mut(key) else { return };
        kinds.remove(kind);
        if kinds.is_empty() {
            self.exported.remove(key);
            self.rerouted.insert(key.clone());
            self.stale.insert(key.clone());
            self.touch_proxies();
        }
        self.exports_changed = true;
    }

    pub(crate) fn exported_by(&self, kind: &'static str) -> Vec<ObjectKey> {
        let exported = self.exported.iter().filter(|(_, kinds)| kinds.contains_key(kind));
        exported.map(|(key, _)| key.clone()).collect()
    }

    /// Whether proxies still serve a Service that its pods have taken over.
    pub(crate) fn is_handing_over(&self) -> bool {
        !self.handed_over.is_empty()
    }

    /// Ends the handover, once clients have the pods' endpoints.
    pub(crate) fn end_handover(&mut self) {
        self.handed_over.clear();
        self.touch_proxies();
    }

    fn touch_proxies(&mut self) {
        self.changed.extend(self.proxies.iter().cloned());
        self.stale.extend(self.exported.keys().cloned());
    }

    fn slices_of(&self, service: &ObjectKey) -> impl Iterator<Item = &SliceInfo> {
        self.by_service
            .get(service)
            .into_iter()
            .flatten()
            .filter_map(|slice| self.slices.get(slice))
    }

    pub(crate) fn service_keys(&self) -> Vec<ObjectKey> {
        self.services.keys().cloned().collect()
    }

    pub(crate) fn slice_keys(&self) -> Vec<ObjectKey> {
        self.slices.keys().chain(self.imported.keys()).cloned().collect()
    }

    pub(crate) fn sidecar_uids(&self) -> Vec<PodUid> {
        self.sidecars.iter().cloned().collect()
    }

    /// The complete assignments of all pods.
    pub(crate) fn all_assignments(&mut self) -> AssignmentsRequest {
        self.sent.clear();
        // Services found by a full sync did not just join, so they need no handover.
        self.handed_over.clear();
        self.changed = self.sidecars.iter().cloned().collect();
        self.take_changes().unwrap_or(AssignmentsRequest {
            revision: self.revision,
            ..AssignmentsRequest::default()
        })
    }

    /// The assignments that changed since the last call, if any.
    pub(crate) fn take_changes(&mut self) -> Option<AssignmentsRequest> {
        let mut assignments =
            AssignmentsRequest { revision: self.revision, ..AssignmentsRequest::default() };
        self.deleted.retain(|pod| self.by_pod.contains_key(pod));
        let changed = std::mem::take(&mut self.changed);
        let has_proxies = changed.iter().any(|pod| self.proxies.contains(pod));
        let shares = if has_proxies { self.shares() } else { ProxyShares::default() };
        for pod in changed {
            let assignment = match () {
                () if self.proxies.contains(&pod) => {
                    // Slices of several clusters and address families list the same ports.
                    let by_port: BTreeMap<u16, &ListenerAssignment> = self
                        .imported
                        .values()
                        .flatten()
                        .map(|listener| (listener.listen, listener))
                        .collect();
                    let all = by_port.into_values().cloned().collect();
                    let mut listeners =
                        interleave(all, |one: &ListenerAssignment| namespace_of(&one.service));
                    listeners.truncate(MAX_LISTENERS);
                    listeners.sort_by_key(|listener| listener.listen);
                    let share = shares.get(&pod).into_iter().flatten();
                    PodAssignment {
                        services: share.filter_map(|key| self.served_by_proxy(key)).collect(),
                        listeners,
                    }
                }
                () if self.sidecars.contains(&pod) => {
                    let mut services = self.served(&pod);
                    let completion = self.completion(&pod);
                    // A full list may have left out a Service with a policy.
                    if services.len() < MAX_SERVED {
                        services.extend(completion);
                    }
                    PodAssignment { services, ..PodAssignment::default() }
                }
                () => PodAssignment::default(),
            };
            let known = if assignment == PodAssignment::default() {
                self.sent.remove(&pod)
            } else {
                self.sent.insert(pod.clone(), assignment.clone())
            };
            if known.unwrap_or_default() == assignment {
                continue;
            }
            assignments.instances.insert(pod.to_string(), assignment.services);
            if !assignment.listeners.is_empty() {
                assignments.listeners.insert(pod.to_string(), assignment.listeners);
            }
        }
        (!assignments.instances.is_empty()).then_some(assignments)
    }

    /// The highest Kubernetes resource version seen.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// All kinds share one sequence of resource versions.
    pub(crate) fn observe_revision(&mut self, metadata: &ObjectMeta) {
        let version = metadata.resource_version.as_deref().and_then(|version| version.parse().ok());
        self.revision = self.revision.max(version.unwrap_or_default());
    }

    fn touch_pod(&mut self, uid: &PodUid) {
        self.changed.insert(uid.clone());
        let of_pod =
            self.by_pod.get(uid).into_iter().flatten().filter_map(|slice| self.slices.get(slice));
        let services: BTreeSet<ObjectKey> = of_pod.map(|slice| slice.service.clone()).collect();
        services.iter().for_each(|service| self.touch_service(service));
    }

    fn touch_service(&mut self, key: &ObjectKey) {
        let is_meshed = self.is_meshed(key);
        if !is_meshed {
            self.meshed.remove(key);
        } else if self.meshed.insert(key.clone()) && self.exported.contains_key(key) {
            self.handed_over.insert(key.clone());
        }
        let pods =
            self.slices_of(key).flat_map(|slice| slice.pods.iter().map(|(pod, _)| pod.clone()));
        let pods: Vec<PodUid> = pods.collect();
        self.changed.extend(pods);
        self.stale.insert(key.clone());
        self.rerouted.insert(key.clone());
        if self.exported.contains_key(key) {
            self.exports_changed = true;
            self.touch_proxies();
        }
    }

    /// A Service joins the mesh once all its ready pods have sidecars; earlier, the few that do
    /// would get all the load. It leaves the mesh when its last sidecar is replaced.
    fn is_meshed(&self, key: &ObjectKey) -> bool {
        let listed = self.slices_of(key).flat_map(|slice| &slice.pods);
        let pods: Vec<_> = listed.filter(|(pod, _)| !self.deleted.contains(pod)).collect();
        let has_others =
            self.slices_of(key).any(|slice| slice.others.contains(&EndpointReadiness::Ready));
        let mut with = pods.iter().filter(|(pod, _)| self.sidecars.contains(pod)).peekable();
        if with.peek().is_none() {
            // A Service scaled to zero keeps its state, because its pods will come back unchanged.
            // A slice may list a new pod before its sidecar is known.
            let is_served = pods.iter().any(|(_, is)| *is <= EndpointReadiness::Serving);
            return !is_served && !has_others && self.meshed.contains(key);
        }
        let without = |(pod, readiness): &&(PodUid, EndpointReadiness)| {
            *readiness == EndpointReadiness::Ready && !self.sidecars.contains(pod)
        };
        let stays = with.any(|(_, readiness)| {
            matches!(readiness, EndpointReadiness::Ready | EndpointReadiness::NotReady)
        });
        self.meshed.contains(key) && stays
            || !(has_others || pods.iter().copied().any(|pod| without(&pod)))
    }

    /// The inventory entries of the Services that may have changed since the last call.
    pub(crate) fn take_rerouted(&mut self) -> Vec<(ServiceName, Option<PlatformService>)> {
        let keys = std::mem::take(&mut self.rerouted);
        let entry = |key: &ObjectKey| Some((key.service_name().parse().ok()?, self.platform(key)));
        keys.iter().filter_map(entry).collect()
    }

    fn platform(&self, key: &ObjectKey) -> Option<PlatformService> {
        let known = self.services.get(key)?;
        let mut service = known.platform.clone();
        let mut listed = self.slices_of(key).flat_map(|slice| &slice.pods);
        service.has_endpoints |= listed.any(|endpoint| self.is_last_resort(known, endpoint));
        let best = self.slices_of(key).flat_map(SliceInfo::readiness).min();
        service.has_endpoints |= best.is_some_and(|best| best <= EndpointReadiness::Serving);
        service.meshed = self.meshed.contains(key);
        // Hints count only if every ready endpoint has some.
        let hints = self
            .ready_pods(key)
            .map(|(slice, pod)| slice.hints.get(pod).map(|hints| (pod.to_string(), hints.clone())));
        service.hints = hints.collect::<Option<_>>().unwrap_or_default();
        if self.exported.contains_key(key) {
            members::add_names(&mut service, known, &self.slices_of(key).collect::<Vec<_>>());
        }
        Some(service)
    }

    fn ready_pods(&self, key: &ObjectKey) -> impl Iterator<Item = (&SliceInfo, &PodUid)> {
        self.slices_of(key).flat_map(|slice| {
            let ready = slice.pods.iter().filter(|(_, is)| *is == EndpointReadiness::Ready);
            ready.map(move |(pod, _)| (slice, pod))
        })
    }

    /// Whether a pod that is not ready still passes its probe. After an outage of the API server,
    /// Kubernetes can mark all pods as not ready until their kubelets have reconnected.
    fn is_last_resort(
        &self,
        service: &KubeService,
        (pod, readiness): &(PodUid, EndpointReadiness),
    ) -> bool {
        match readiness {
            EndpointReadiness::Serving => true,
            EndpointReadiness::NotReady => {
                service.selector.is_some() && self.ready_by_kubelet.contains(pod)
            }
            EndpointReadiness::Ready | EndpointReadiness::Terminating => false,
        }
    }

    /// The readiness of `pod`. A last resort counts as ready while no other can replace it.
    fn readiness(
        &self,
        service: &KubeService,
        slice: &SliceInfo,
        pod: &PodUid,
    ) -> EndpointReadiness {
        let replaces = |(of, other): (&SliceInfo, &PodUid)| {
            !service.platform.node_local || of.nodes.get(other) == slice.nodes.get(pod)
        };
        match slice.pods.iter().find(|(uid, _)| uid == pod) {
            Some(endpoint)
                if self.is_last_resort(service, endpoint)
                    && !self.ready_pods(&slice.service).any(replaces) =>
            {
                EndpointReadiness::Ready
            }
            Some((_, readiness)) => *readiness,
            None => EndpointReadiness::NotReady,
        }
    }

    fn served(&self, pod: &PodUid) -> Vec<ServiceAssignment> {
        let mut services: BTreeMap<&ObjectKey, (Vec<PortAssignment>, EndpointReadiness)> =
            BTreeMap::new();
        let slices =
            self.by_pod.get(pod).into_iter().flatten().filter_map(|slice| self.slices.get(slice));
        for slice in slices.filter(|slice| self.meshed.contains(&slice.service)) {
            let Some(service) = self.services.get(&slice.service) else { continue };
            let readiness = self.readiness(service, slice, pod);
            // Merge the IPv4 and IPv6 slices.
            let entry = services.entry(&slice.service).or_insert((Vec::new(), readiness));
            entry.1 = entry.1.max(readiness);
            for port in &service.ports {
                let Some(target) = slice.target(port) else { continue };
                let port = service.mesh_port(port, target);
                entry.0.push(PortAssignment { port, target, host: None });
            }
        }
        let assigned =
            |(key, (ports, readiness)): (&ObjectKey, (Vec<PortAssignment>, EndpointReadiness))| {
                let mut ports = distinct_ports(ports.into_iter(), |one| &one.port);
                ports.sort_by(|one, other| one.port.cmp(&other.port));
                ServiceAssignment {
                    service: key.service_name(),
                    ports,
                    health: readiness.health().to_owned(),
                }
            };
        services
            .into_iter()
            .map(assigned)
            .filter(|service| !service.ports.is_empty())
            .take(MAX_SERVED)
            .collect()
    }
}

#[cfg(test)]
mod tests;
