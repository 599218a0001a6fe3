//! Computes everything that follows from the objects. Does no I/O.

use super::backends::BackendIndex;
use super::cache::IngressObjects;
use super::condition_reason::{ConditionReason, condition};
use super::gateways::{PlannedGateway, PlannedGateways};
use super::objects::{
    BACKEND_TLS_POLICY, CONTROLLER_NAME, GATEWAY, GATEWAY_CLASS, ROUTE_KINDS, field,
};
use super::route_index::RouteIndex;
use super::workload::{IngressWorkload, workload_key};
use crate::kinds::SourceKind;
use crate::object_key::ObjectKey;
use crate::quota::{QuotaDemand, QuotaRules, SharedLimit};
use crate::rejections::RejectedObject;
use crate::resources::conditions::merged;
use causeway_model::ingress::{IngressEntries, MAX_TOTAL_BYTES, total_size};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DynamicObject;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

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
    /// The routes that are invalid, and the routes and Gateways that exceed their quota.
    pub(super) rejected: BTreeSet<RejectedObject>,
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
        plan.rejected.extend(index.rejected());
        let mut excess = complete(&mut gateways, index, backends, &objects.quotas);
        plan.report_tls_policies(objects, backends, &gateways, index, now);
        for (key, gateway) in gateways {
            let excess = excess.remove(key);
            if let Some(message) = excess.clone() {
                plan.rejected.insert(RejectedObject {
                    kind: GATEWAY.kind,
                    key: key.clone(),
                    message,
                });
            }
            let status = gateway.status(objects, backends, excess, now);
            if status != gateway.object.status {
                plan.patch(&GATEWAY, &gateway.object.metadata, &status);
            }
            plan.writes
                .workloads
                .extend(gateway.workload(objects).map(|workload| (key.clone(), Some(workload))));
        }
        plan
    }

    fn report_tls_policies(
        &mut self,
        objects: &IngressObjects,
        backends: &BackendIndex<'_>,
        gateways: &PlannedGateways<'_>,
        index: &RouteIndex,
        now: &str,
    ) {
        if objects.tls_policies.is_empty() {
            return;
        }
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for (&key, gateway) in gateways {
            let ingress = index.ingresses.get(&gateway.ingress);
            for backend in ingress.iter().flat_map(|ingress| ingress.backends.keys()) {
                users.entry(&backend.service).or_default().push(key);
            }
        }
        for policy in objects.tls_policies.values() {
            if let Some(status) = backends.tls_policies.new_status(policy, &users, now) {
                self.patch(&BACKEND_TLS_POLICY, &policy.metadata, &status);
            }
        }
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

/// Adds the listeners and backends of each Gateway to `index`, in the room that routes leave.
/// Returns the Gateways for which there is none, with a message.
fn complete<'a>(
    gateways: &mut PlannedGateways<'a>,
    index: &mut RouteIndex,
    backends: &BackendIndex<'_>,
    quotas: &QuotaRules,
) -> BTreeMap<&'a ObjectKey, String> {
    let mut entries = Vec::new();
    let mut demands = Vec::new();
    for (&key, gateway) in gateways {
        let ingress = index.ingresses.entry(gateway.ingress.clone()).or_default();
        let others = gateway.complete(ingress, backends);
        demands.push(QuotaDemand { key, namespace: &key.namespace, cost: total_size(&others) });
        entries.push((key, &gateway.ingress, others));
    }
    demands.sort_by_key(|demand| demand.cost);
    let total = MAX_TOTAL_BYTES.saturating_sub(index.route_bytes);
    let limit = SharedLimit { total, unit: "bytes for the listeners and backends of Gateways" };
    let excess: BTreeMap<_, _> = quotas.excess(limit, demands).into_iter().collect();
    for (key, ingress, others) in entries {
        let others = if excess.contains_key(key) { IngressEntries::new() } else { others };
        index.ingresses.entry(ingress.clone()).or_default().set_others(others);
    }
    excess
}

fn is_ours(class: &DynamicObject) -> bool {
    class.data["spec"]["controllerName"] == CONTROLLER_NAME
}
