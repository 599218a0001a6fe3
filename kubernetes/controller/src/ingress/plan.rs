//! Computes everything that follows from the objects. Does no I/O.

use super::backends::BackendIndex;
use super::cache::IngressObjects;
use super::condition_reason::ConditionReason;
use super::gateways::{PlannedGateway, PlannedGateways};
use super::listeners::condition;
use super::objects::{CONTROLLER_NAME, GATEWAY, GATEWAY_CLASS, ROUTE_KINDS, field};
use super::route_index::RouteIndex;
use super::workload::{IngressWorkload, workload_key};
use crate::kinds::SourceKind;
use crate::object_key::ObjectKey;
use crate::resources::conditions::merged;
use causeway_model::ingress::MAX_TOTAL_BYTES;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DynamicObject;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The features of the Gateway API whose conformance tests pass, in order.
const FEATURES: &str = include_str!("features.txt");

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
    /// Whether the entries exceed what gateways accept. The status of each Gateway says so.
    pub(super) is_too_large: bool,
    pub(super) writes: PendingWrites,
}

impl IngressPlan {
    /// Also updates the entries in `index`.
    pub(super) fn new(objects: &mut IngressObjects, index: &mut RouteIndex, now: &str) -> Self {
        let changed = std::mem::take(&mut objects.changed_routes);
        let objects = &*objects;
        let mut plan = Self::default();
        let backends = &BackendIndex::new(objects);
        objects
            .classes
            .values()
            .filter(|class| is_ours(class))
            .for_each(|class| plan.accept_class(class, now));
        let mut gateways = plan.own_gateways(objects);
        index.update(objects, backends, &gateways, changed);
        for (id, status) in index.outdated(objects, now) {
            let route = objects.route(&id);
            route.iter().for_each(|route| plan.patch(&ROUTE_KINDS[id.0], &route.metadata, &status));
        }
        for gateway in gateways.values_mut() {
            gateway.complete(index.ingresses.entry(gateway.ingress.clone()).or_default(), backends);
        }
        let size = index.ingresses.values().map(|ingress| ingress.bytes).sum::<usize>();
        plan.is_too_large = size > MAX_TOTAL_BYTES;
        for (key, gateway) in gateways {
            let status = gateway.status(objects, plan.is_too_large.then_some(size), now);
            if status != gateway.object.status {
                plan.patch(&GATEWAY, &gateway.object.metadata, &status);
            }
            plan.writes
                .workloads
                .extend(gateway.workload(objects).map(|workload| (key.clone(), Some(workload))));
        }
        plan
    }

    fn own_gateways<'a>(&mut self, objects: &'a IngressObjects) -> PlannedGateways<'a> {
        let mut own = PlannedGateways::new();
        for (key, gateway) in objects
            .gateways
            .iter()
            .filter(|(_, gateway)| gateway.metadata.deletion_timestamp.is_none())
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
        let problem = class.data["spec"]
            .get("parametersRef")
            .map(|_| (ConditionReason::InvalidParameters, message.into()));
        let wanted = vec![condition("Accepted", problem.as_ref())];
        let conditions =
            merged(field(class, "/status/conditions"), wanted, class.metadata.generation, now);
        let features: Vec<_> = FEATURES.lines().map(|name| json!({ "name": name })).collect();
        let status = json!({ "conditions": conditions, "supportedFeatures": features });
        if status != class.data["status"] {
            self.patch(&GATEWAY_CLASS, &class.metadata, &status);
        }
    }

    fn patch(&mut self, kind: &'static SourceKind, object: &ObjectMeta, status: &impl Serialize) {
        let key = ObjectKey::of(object);
        let version = object.resource_version.clone().unwrap_or_default();
        self.writes.statuses.push(StatusPatch { kind, key, version, status: json!(status) });
    }
}

fn is_ours(class: &DynamicObject) -> bool {
    class.data["spec"]["controllerName"] == CONTROLLER_NAME
}
