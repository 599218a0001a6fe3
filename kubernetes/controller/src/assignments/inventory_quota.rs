//! Keeps what is sent to the gateway within its limits, object by object. Pure.
//!
//! The gateway refuses a whole request that is too large. So the largest objects of a namespace
//! that exceeds its [quota](crate::quota) are left out.

use crate::clusterset::ExportedServices;
use crate::object_key::ObjectKey;
use crate::quota::{QuotaDemand, QuotaRules, SharedLimit, namespace_of};
use crate::rejections::RejectedObject;
use causeway_api::AssignmentsRequest;
use causeway_documents::JsonSize;
use causeway_model::inventory::PlatformNamespace;
use causeway_model::network_policy::NetworkRules;
use causeway_model::{Label, ServiceName};
use causeway_wire::link::MAX_DESCRIPTION;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The gateway takes 16 MiB. The rest is for nodes.
const INVENTORY: SharedLimit<'_> =
    SharedLimit { total: 15 << 20, unit: "bytes for pods, Services and NetworkPolicies" };
const DESCRIPTIONS: SharedLimit<'_> =
    SharedLimit { total: 15 << 20, unit: "bytes for the descriptions of exported Services" };
/// The least that a JSON value and an entry cost, which covers the limits on their numbers.
const VALUE_COST: usize = 10;
const MIN_ENTRY_COST: usize = 64;

/// An entry of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EntryId {
    Service(ServiceName),
    /// By UID.
    Pod(String),
    Assignment(String),
    Namespace(Label),
}

/// The sizes of the entries that were offered to the gateway.
#[derive(Debug, Default)]
pub(super) struct InventoryQuota {
    rules: QuotaRules,
    /// The namespace and the cost of each entry.
    costs: BTreeMap<EntryId, (Arc<str>, usize)>,
    total: usize,
    /// What replaces the namespaces that have network policies.
    closed: BTreeMap<Label, PlatformNamespace>,
    rejected: BTreeMap<EntryId, String>,
    /// Whether an entry fits again that only a complete request would have.
    pub(super) has_missing_entries: bool,
}

impl InventoryQuota {
    pub(super) fn new(rules: QuotaRules) -> Self {
        Self { rules, ..Self::default() }
    }

    /// Call before a request with all entries.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.rules.clone());
    }

    /// Counts the changes in `request`, and makes it remove the entries that do not fit.
    pub(super) fn apply(&mut self, request: &mut AssignmentsRequest) {
        let changed = self.count(request);
        if changed.is_empty() {
            return;
        }
        let rejected = self.excess();
        let before = std::mem::replace(&mut self.rejected, rejected);
        let is_missing = |id: &EntryId| !self.rejected.contains_key(id) && !changed.contains(id);
        self.has_missing_entries |= before.keys().any(is_missing);
        let inventory = request.inventory.get_or_insert_default();
        let new =
            self.rejected.keys().filter(|id| !before.contains_key(id) || changed.contains(id));
        for id in new.cloned() {
            match id {
                EntryId::Service(name) => drop(inventory.services.insert(name, None)),
                EntryId::Pod(uid) => drop(inventory.instances.insert(uid, None)),
                EntryId::Assignment(uid) => drop(request.instances.insert(uid, Vec::new())),
                EntryId::Namespace(name) => {
                    let closed = self.closed.get(&name).cloned();
                    inventory.namespaces.insert(name, closed);
                }
            }
        }
    }

    /// Returns the entries that `request` changes.
    fn count(&mut self, request: &AssignmentsRequest) -> BTreeSet<EntryId> {
        let mut entries: Vec<(EntryId, Option<(&str, usize)>)> = Vec::new();
        for (uid, services) in &request.instances {
            let is_proxy =
                services.iter().flat_map(|one| &one.ports).any(|port| port.host.is_some());
            let first = services.first();
            let namespace = first.map(|one| if is_proxy { "" } else { namespace_of(&one.service) });
            let usage = namespace.map(|namespace| (namespace, cost(uid, services)));
            entries.push((EntryId::Assignment(uid.clone()), usage));
        }
        if let Some(inventory) = &request.inventory {
            for (name, service) in &inventory.services {
                let usage =
                    service.as_ref().map(|one| (name.namespace().as_str(), cost(name, one)));
                entries.push((EntryId::Service(name.clone()), usage));
            }
            for (uid, pod) in &inventory.instances {
                let usage = pod.as_ref().map(|pod| (pod.namespace.as_str(), cost(uid, pod)));
                entries.push((EntryId::Pod(uid.clone()), usage));
            }
            for (name, namespace) in &inventory.namespaces {
                match namespace.as_ref().filter(|namespace| !namespace.policies.is_empty()) {
                    Some(namespace) => self.closed.insert(name.clone(), closed(namespace)),
                    None => self.closed.remove(name),
                };
                // without policies it has only labels, which belong to the platform
                let owner = if self.closed.contains_key(name) { name.as_str() } else { "" };
                let usage = namespace.as_ref().map(|namespace| (owner, cost(name, namespace)));
                entries.push((EntryId::Namespace(name.clone()), usage));
            }
        }
        for (id, usage) in &entries {
            let before = match *usage {
                Some((namespace, cost)) => self.costs.insert(id.clone(), (namespace.into(), cost)),
                None => self.costs.remove(id),
            };
            self.total += usage.map_or(0, |(_, cost)| cost);
            self.total -= before.map_or(0, |(_, cost)| cost);
        }
        entries.into_iter().map(|(id, _)| id).collect()
    }

    fn excess(&self) -> BTreeMap<EntryId, String> {
        if INVENTORY.is_far(self.total) {
            return BTreeMap::new();
        }
        let all = self.costs.iter();
        let mut demands: Vec<_> = all
            .map(|(key, (namespace, cost))| QuotaDemand { key, namespace, cost: *cost })
            .collect();
        demands.sort_by_key(|demand| demand.cost);
        let excess = self.rules.excess(INVENTORY, demands).into_iter();
        excess.map(|(id, message)| (id.clone(), message)).collect()
    }

    /// The objects that were left out. `pod_name` finds a name by its UID.
    pub(super) fn rejected<'a>(
        &'a self,
        pod_name: impl Fn(&'a str) -> &'a str,
    ) -> impl Iterator<Item = RejectedObject> {
        self.rejected.iter().filter_map(move |(id, message)| {
            let (kind, name, effect) = match id {
                EntryId::Service(name) => ("Service", name.service().as_str(), "not in the mesh"),
                EntryId::Pod(uid) => ("Pod", pod_name(uid), "its address is not in the mesh"),
                EntryId::Assignment(uid) => ("Pod", pod_name(uid), "it serves no Service"),
                EntryId::Namespace(name) => {
                    ("Namespace", name.as_str(), "its NetworkPolicies allow nothing in the mesh")
                }
            };
            let key = ObjectKey::new(&self.costs.get(id)?.0, name);
            Some(RejectedObject { kind, key, message: format!("{effect}, because {message}") })
        })
    }

    /// The descriptions that the gateway accepts, and the Services whose description it would not.
    pub(super) fn descriptions(
        &self,
        exported: &ExportedServices,
    ) -> serde_json::Result<(BTreeMap<String, Value>, Vec<RejectedObject>)> {
        let mut descriptions = BTreeMap::new();
        let mut demands = Vec::new();
        let mut excess = Vec::new();
        for (name, service) in exported {
            let description = serde_json::to_value(service)?;
            let size = description.to_string().len();
            if size > MAX_DESCRIPTION {
                let message = format!(
                    "its description has {size} bytes, and the limit is {MAX_DESCRIPTION}: export \
                     fewer labels, annotations or ports"
                );
                excess.push((name, message));
                continue;
            }
            let cost = cost(name, &description);
            demands.push(QuotaDemand { key: name, namespace: namespace_of(name), cost });
            descriptions.insert(name.clone(), description);
        }
        demands.sort_by_key(|demand| demand.cost);
        excess.extend(self.rules.excess(DESCRIPTIONS, demands));
        let rejected = excess.into_iter().filter_map(|(name, why)| {
            descriptions.remove(name);
            let message = format!("other clusters learn only its ports, because {why}");
            let key = ObjectKey::from_service_name(name)?;
            Some(RejectedObject { kind: "Service", key, message })
        });
        let rejected = rejected.collect();
        Ok((descriptions, rejected))
    }
}

fn cost(key: &impl Serialize, value: &impl Serialize) -> usize {
    let json = serde_json::to_vec(&(key, value)).unwrap_or_default();
    json.len().max(JsonSize::of(&json).values * VALUE_COST).max(MIN_ENTRY_COST)
}

/// `namespace` with one policy that allows nothing in the directions that its own restrict.
fn closed(namespace: &PlatformNamespace) -> PlatformNamespace {
    let policies = &namespace.policies;
    let nothing = NetworkRules {
        instances: Vec::new(),
        ingress: policies.iter().any(|policy| policy.ingress.is_some()).then(Vec::new),
        egress: policies.iter().any(|policy| policy.egress.is_some()).then(Vec::new),
    };
    PlatformNamespace { labels: namespace.labels.clone(), policies: vec![nothing] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clusterset::ExportedService;
    use causeway_model::Defaults;
    use serde_json::json;

    fn quota() -> InventoryQuota {
        InventoryQuota::new(QuotaRules { platform: "mesh".into(), defaults: Defaults::V0_3 })
    }

    fn pod(namespace: &str, bytes: usize) -> Value {
        let labels = json!({ "x": "x".repeat(bytes) });
        json!({ "namespace": namespace, "account": "a", "node": "n", "labels": labels })
    }

    /// What the gateway gets for this change of the inventory.
    fn send(quota: &mut InventoryQuota, inventory: &Value) -> Value {
        let request = json!({ "revision": 1, "instances": {}, "inventory": inventory });
        let mut request = serde_json::from_value(request).unwrap();
        quota.apply(&mut request);
        assert!(serde_json::to_vec(&request).unwrap().len() < 8 << 20);
        json!(request.inventory)
    }

    #[test]
    fn only_the_largest_pods_of_the_largest_namespace_are_left_out_until_they_fit() {
        let mut quota = quota();
        let mut pods: Value =
            (0..20).map(|at| (format!("large-{at}"), pod("a", 1_000_000))).collect();
        pods["own"] = pod("a", 10);
        pods["other"] = pod("b", 100_000);
        let sent = send(&mut quota, &json!({ "instances": pods }));
        assert!(sent["instances"]["own"].is_object() && sent["instances"]["other"].is_object());
        let rejected: Vec<_> = quota.rejected(|uid| uid).map(|pod| pod.key.name).collect();
        assert_eq!(rejected.len(), 13);
        assert!(rejected.iter().all(|uid| sent["instances"][&**uid].is_null()));
        assert!(!quota.has_missing_entries);

        send(&mut quota, &json!({ "instances": { "large-0": null } }));
        assert!(quota.has_missing_entries);
    }

    #[test]
    fn network_policies_that_do_not_fit_allow_nothing() {
        let key = json!([{ "key": "x".repeat(900_000), "values": null, "negated": false }]);
        let policies = vec![json!({ "instances": key, "ingress": [], "egress": null }); 9];
        let sent = send(&mut quota(), &json!({ "namespaces": { "a": { "policies": policies } } }));
        let nothing = json!([{ "instances": [], "ingress": [], "egress": null }]);
        assert_eq!(sent["namespaces"]["a"]["policies"], nothing);
    }

    #[test]
    fn a_description_that_is_too_large_is_left_out_alone() {
        let annotations = [("x".to_owned(), "x".repeat(MAX_DESCRIPTION))].into();
        let large = ExportedService { annotations, ..ExportedService::default() };
        let all = [("web.a".to_owned(), large), ("db.b".to_owned(), ExportedService::default())];
        let (sent, rejected) = quota().descriptions(&all.into()).unwrap();
        assert!(sent.keys().eq(["db.b"]));
        assert_eq!(rejected[0].key, ObjectKey::new("a", "web"));
    }
}
