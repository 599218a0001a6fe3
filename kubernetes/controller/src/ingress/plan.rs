//! Computes everything that follows from the objects. Does no I/O.

use super::backends::BackendIndex;
use super::cache::IngressObjects;
use super::gateways::PlannedGateway;
use super::listeners::{UnmetReason, condition};
use super::objects::{CONTROLLER_NAME, GATEWAY, GATEWAY_CLASS, ROUTE_KINDS, field};
use super::routes::{RouteInput, RouteTranslation};
use super::workload::{IngressWorkload, workload_key};
use crate::kinds::SourceKind;
use crate::object_key::ObjectKey;
use crate::resources::conditions::{merged, route_status};
use causeway_model::ingress::{IngressEntries, MAX_TOTAL_BYTES, total_size};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DynamicObject;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};

/// The features of the Gateway API whose conformance tests pass, in order.
const FEATURES: &str = include_str!("features.txt");
/// Maximum number of status updates in a plan. Writing them causes the next plan.
const MAX_PATCHES: usize = 256;

/// What the last plan found out about a route.
pub(super) struct KnownRoute {
    translation: RouteTranslation,
    /// A resource version whose status is correct for these verdicts of the parents.
    reported: Option<(Option<String>, Vec<ParentVerdict>)>,
}

/// The index of a parent, and why it does not accept the route.
type ParentVerdict = (usize, Option<UnmetReason>);
/// By UID.
pub(super) type KnownRoutes = HashMap<String, KnownRoute>;
type PlannedGateways<'a> = BTreeMap<&'a ObjectKey, PlannedGateway<'a>>;

/// A status that differs from the object's.
pub(super) struct StatusPatch {
    pub(super) kind: &'static SourceKind,
    pub(super) key: ObjectKey,
    pub(super) version: String,
    pub(super) status: Value,
}

/// The leader's part of a plan.
#[derive(Default)]
pub(crate) struct PendingWrites {
    pub(super) statuses: Vec<StatusPatch>,
    /// By Gateway. `None` for one that has moved to another implementation.
    pub(super) workloads: BTreeMap<ObjectKey, Option<IngressWorkload>>,
}

#[derive(Default)]
pub(super) struct IngressPlan {
    /// By `ACCOUNT.NAMESPACE`.
    pub(super) entries: BTreeMap<String, IngressEntries>,
    /// Whether the entries exceed what gateways accept. The status of each Gateway says so.
    pub(super) is_too_large: bool,
    pub(super) writes: PendingWrites,
}

impl IngressPlan {
    pub(super) fn new(objects: &IngressObjects, known: &mut KnownRoutes, now: &str) -> Self {
        let (mut plan, backends) = (Self::default(), &BackendIndex::new(objects));
        objects.classes.values().filter(|it| is_ours(it)).for_each(|it| plan.accept_class(it, now));
        let mut gateways = plan.own_gateways(objects);
        let mut before = std::mem::replace(known, KnownRoutes::with_capacity(known.len()));
        for (kind, routes) in ROUTE_KINDS.iter().zip(&objects.routes) {
            for (key, route) in routes {
                let uid = route.metadata.uid.clone().unwrap_or_default();
                let input = RouteInput {
                    objects,
                    backends,
                    kind,
                    key,
                    route,
                    attachments: Default::default(),
                };
                let added = plan.add_route(input, before.remove(&uid), &mut gateways, now);
                known.extend(added.map(|added| (uid, added)));
            }
        }
        for gateway in gateways.values_mut() {
            plan.entries.insert(gateway.ingress.to_string(), gateway.take_entries(backends));
        }
        let size = plan.entries.values().map(total_size).sum::<usize>();
        plan.is_too_large = size > MAX_TOTAL_BYTES;
        for (key, gateway) in gateways {
            let status = gateway.status(objects, plan.is_too_large.then_some(size), now);
            if status != gateway.object.status {
                plan.patch(&GATEWAY, &gateway.object.metadata, &status);
            }
            plan.writes
                .workloads
                .extend(gateway.workload(objects).map(|it| (key.clone(), Some(it))));
        }
        plan
    }

    fn own_gateways<'a>(&mut self, objects: &'a IngressObjects) -> PlannedGateways<'a> {
        let mut own = PlannedGateways::new();
        for (key, gateway) in
            objects.gateways.iter().filter(|(_, it)| it.metadata.deletion_timestamp.is_none())
        {
            let class = objects.classes.get(&ObjectKey::new("", &gateway.spec.gateway_class_name));
            let is_deployed = objects.deployments.contains_key(&workload_key(key));
            // Without its class, a running ingress must still follow its routes and grants.
            if class.map_or(is_deployed, is_ours) {
                own.insert(key, PlannedGateway::new(objects, key, gateway));
            } else if is_deployed {
                self.writes.workloads.insert(key.clone(), None);
            }
        }
        own
    }

    fn accept_class(&mut self, class: &DynamicObject, now: &str) {
        let message = "parametersRef is not supported: use the chart's values";
        let problem =
            class.data["spec"].get("parametersRef").map(|_| ("InvalidParameters", message.into()));
        let wanted = vec![condition("Accepted", problem.as_ref())];
        let conditions =
            merged(field(class, "/status/conditions"), wanted, class.metadata.generation, now);
        let features: Vec<_> = FEATURES.lines().map(|name| json!({ "name": name })).collect();
        let status = json!({ "conditions": conditions, "supportedFeatures": features });
        if status != class.data["status"] {
            self.patch(&GATEWAY_CLASS, &class.metadata, &status);
        }
    }

    fn add_route(
        &mut self,
        mut input: RouteInput<'_>,
        old: Option<KnownRoute>,
        gateways: &mut PlannedGateways<'_>,
        now: &str,
    ) -> Option<KnownRoute> {
        let RouteInput { kind, key, route, .. } = input;
        let (mut verdicts, mut parents) = (Vec::new(), BTreeMap::new());
        for (index, (parent, _)) in route.parents.iter().enumerate() {
            if let Some((&key, gateway)) = gateways.get_key_value(&parent.key(&key.namespace)) {
                verdicts.push((index, gateway.attach(parent, &mut input).err()));
                parents.insert(gateway.ingress.clone(), key);
            }
        }
        let mut known = match old.filter(|old| input.is_unchanged(&old.translation)) {
            Some(old) => old,
            None => KnownRoute { translation: input.translate()?, reported: None },
        };
        let RouteTranslation { key, entries, error, attachments, backends, resolved_refs, .. } =
            &known.translation;
        for ((ingress, listeners), entry) in attachments.iter().zip(entries) {
            let gateway = gateways.get_mut(parents.get(ingress)?)?;
            gateway.routes.insert(key.clone(), entry.clone());
            if error.is_some() {
                continue;
            }
            gateway.backends.extend(backends.iter().map(|(backend, _)| backend.clone()));
            let attached = gateway.listeners.iter_mut().filter(|it| listeners.contains(&it.key));
            attached.for_each(|listener| listener.attached_routes += 1);
        }
        let current = (route.metadata.resource_version.clone(), verdicts);
        if known.reported.as_ref() != Some(&current) && self.writes.statuses.len() < MAX_PATCHES {
            let invalid = error.as_ref().map(|why| ("UnsupportedValue", format!("{why:.2000}")));
            let wanted = current.1.iter().map(|(index, verdict)| {
                let accepted = condition("Accepted", verdict.as_ref().or(invalid.as_ref()));
                (&route.parents[*index].1, vec![accepted, resolved_refs.clone()])
            });
            match route_status(
                CONTROLLER_NAME,
                &route.status,
                wanted,
                route.metadata.generation,
                now,
            ) {
                Some(status) => self.patch(kind, &route.metadata, &status),
                None => known.reported = Some(current),
            }
        }
        Some(known)
    }

    fn patch(&mut self, kind: &'static SourceKind, object: &ObjectMeta, status: &impl Serialize) {
        let (key, version) =
            (ObjectKey::of(object), object.resource_version.clone().unwrap_or_default());
        self.writes.statuses.push(StatusPatch { kind, key, version, status: json!(status) });
    }
}

fn is_ours(class: &DynamicObject) -> bool {
    class.data["spec"]["controllerName"] == CONTROLLER_NAME
}
