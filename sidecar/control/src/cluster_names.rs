//! Cluster names learned from gateways. Identities and messages between sidecars only contain trust
//! domains and ids.

use causeway_model::{ClusterName, TrustDomain};
use causeway_wire::control::MAX_BUNDLES;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Cluster names by trust domain, for logs. Clones share the map.
#[derive(Clone, Debug, Default)]
pub struct ClusterNames(Arc<RwLock<BTreeMap<TrustDomain, ClusterName>>>);

impl ClusterNames {
    /// The name of the cluster with `domain`, if known.
    pub fn get(&self, domain: &TrustDomain) -> Option<ClusterName> {
        self.0.read().get(domain).cloned()
    }

    /// Records a name received from a gateway.
    pub(crate) fn insert(&self, domain: &TrustDomain, name: &ClusterName) {
        if self.get(domain).as_ref() == Some(name) {
            return;
        }
        let mut known = self.0.write();
        if known.len() < MAX_BUNDLES || known.contains_key(domain) {
            known.insert(domain.clone(), name.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_name_counts_and_memory_is_bounded() {
        let names = ClusterNames::default();
        let domain = |n: usize| format!("c{n}.mesh").parse::<TrustDomain>().unwrap();
        assert_eq!(names.get(&domain(0)), None);
        for name in ["old", "new"] {
            names.insert(&domain(0), &name.parse().unwrap());
        }
        (1..2 * MAX_BUNDLES).for_each(|n| names.insert(&domain(n), &"x".parse().unwrap()));
        assert_eq!(names.get(&domain(0)), Some("new".parse().unwrap()));
        assert_eq!(
            (names.get(&domain(MAX_BUNDLES - 1)).is_some(), names.get(&domain(MAX_BUNDLES))),
            (true, None)
        );
    }
}
