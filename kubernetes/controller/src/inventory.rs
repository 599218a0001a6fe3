//! Translates pods, nodes, namespaces and NetworkPolicies into the gateway's inventory.
//!
//! Does no I/O: object changes go in, inventory changes come out.

mod network_policies;
mod objects;

pub(crate) use network_policies::requirements;
pub(crate) use objects::{NodeObject, PodObject};

use crate::object_key::ObjectKey;
use causeway_model::inventory::{
    InventoryUpdate, MAX_ADDRESSES, NetworkSettings, PlatformInstance, PlatformNamespace,
    PlatformNode, PlatformService,
};
use causeway_model::network_policy::{LabelSet, NetworkRules};
use causeway_model::{AccessMode, Label, ServiceName};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use std::collections::{BTreeMap, BTreeSet};

/// The label by which NetworkPolicies select the workloads of other clusters.
const REMOTE_LABEL: &str = "causeway.mesh/remote";

/// A map that remembers which entries changed.
#[derive(Debug)]
pub(crate) struct TrackedMap<K, V> {
    entries: BTreeMap<K, V>,
    changed: BTreeSet<K>,
}

impl<K, V> Default for TrackedMap<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), changed: BTreeSet::new() }
    }
}

impl<K: Clone + Ord, V: Clone + PartialEq> TrackedMap<K, V> {
    /// Sets or removes an entry.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) {
        if self.entries.get(&key) != value.as_ref() {
            self.changed.insert(key.clone());
            match value {
                Some(value) => self.entries.insert(key, value),
                None => self.entries.remove(&key),
            };
        }
    }

    pub(crate) fn keys(&self) -> Vec<K> {
        self.entries.keys().cloned().collect()
    }

    fn mark_all_changed(&mut self) {
        self.changed = self.entries.keys().cloned().collect();
    }

    fn take_changes(&mut self) -> BTreeMap<K, Option<V>> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|key| (key.clone(), self.entries.get(&key).cloned())).collect()
    }
}

/// The inventory, and what the gateway has not received of it.
#[derive(Debug, Default)]
pub(crate) struct ClusterInventory {
    pub(crate) services: TrackedMap<ServiceName, PlatformService>,
    pub(crate) instances: TrackedMap<String, PlatformInstance>,
    pub(crate) nodes: TrackedMap<String, PlatformNode>,
    pub(crate) service_networks: TrackedMap<String, Vec<IpNet>>,
    namespaces: TrackedMap<Label, PlatformNamespace>,
    namespace_labels: BTreeMap<String, LabelSet>,
    policies: BTreeMap<ObjectKey, NetworkRules>,
    /// The namespaces whose labels or policies changed.
    stale: BTreeSet<String>,
    network: Option<NetworkSettings>,
}

impl ClusterInventory {
    /// An empty inventory for gateways in `namespace`.
    pub(crate) fn new(mode: AccessMode, namespace: &str) -> Self {
        let network = namespace.parse().ok().map(|remote_namespace| NetworkSettings {
            mode,
            remote_namespace,
            remote_labels: BTreeMap::from([(REMOTE_LABEL.to_owned(), "true".to_owned())]).into(),
        });
        Self { network, ..Self::default() }
    }

    pub(crate) fn set_namespace(&mut self, name: String, labels: Option<BTreeMap<String, String>>) {
        self.stale.insert(name.clone());
        match labels {
            Some(labels) => self.namespace_labels.insert(name, labels.into()),
            None => self.namespace_labels.remove(&name),
        };
    }

    pub(crate) fn namespace_names(&self) -> Vec<String> {
        self.namespace_labels.keys().cloned().collect()
    }

    pub(crate) fn set_policy(&mut self, key: ObjectKey, policy: Option<&NetworkPolicy>) {
        self.stale.insert(key.namespace.to_string());
        match policy.and_then(|policy| policy.spec.as_ref()) {
            Some(spec) => self.policies.insert(key, network_policies::translate(spec)),
            None => self.policies.remove(&key),
        };
    }

    pub(crate) fn policy_keys(&self) -> Vec<ObjectKey> {
        self.policies.keys().cloned().collect()
    }

    /// The complete inventory.
    pub(crate) fn all(&mut self) -> InventoryUpdate {
        self.services.mark_all_changed();
        self.instances.mark_all_changed();
        self.nodes.mark_all_changed();
        self.service_networks.mark_all_changed();
        self.namespaces.mark_all_changed();
        InventoryUpdate { network: self.network.clone(), ..self.take_changes() }
    }

    /// What changed since the last call.
    pub(crate) fn take_changes(&mut self) -> InventoryUpdate {
        for name in std::mem::take(&mut self.stale) {
            let own = ObjectKey::in_namespace(&self.policies, &name);
            let namespace = PlatformNamespace {
                labels: self.namespace_labels.get(&name).cloned().unwrap_or_default(),
                policies: own.map(|(_, policy)| policy.clone()).collect(),
            };
            if let Ok(name) = name.parse() {
                let exists = namespace != PlatformNamespace::default();
                self.namespaces.set(name, exists.then_some(namespace));
            }
        }
        let has_new_networks = !self.service_networks.take_changes().is_empty();
        let networks = self.service_networks.entries.values().flatten().take(MAX_ADDRESSES);
        InventoryUpdate {
            services: self.services.take_changes(),
            instances: self.instances.take_changes(),
            nodes: self.nodes.take_changes(),
            namespaces: self.namespaces.take_changes(),
            network: None,
            service_networks: has_new_networks.then(|| networks.copied().collect()),
        }
    }
}

#[cfg(test)]
mod tests;
