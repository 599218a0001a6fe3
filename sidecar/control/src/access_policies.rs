//! Access policies of the services that this workload serves.

use causeway_model::{ClusterName, Revision, ServiceName, TrustDomain};
use causeway_wire::control::{AccessKnown, MAX_SERVED, ServiceAccess};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The access policies of the served services. A missing service has no known policies yet and must
/// refuse all traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedPolicies {
    /// Registry revision of the policies; 0 until a gateway reports one.
    revision: Revision,
    /// Policies by service.
    services: BTreeMap<ServiceName, Arc<ServiceAccess>>,
}

impl ServedPolicies {
    /// The policies of `service`, if known.
    pub fn get(&self, service: &ServiceName) -> Option<&ServiceAccess> {
        self.services.get(service).map(AsRef::as_ref)
    }

    /// The clusters that rules refer to, with their trust domains.
    pub(crate) fn clusters(&self) -> impl Iterator<Item = &(TrustDomain, ClusterName)> {
        self.services.values().flat_map(|access| &access.clusters)
    }

    /// Applies an update and returns whether anything changed. The newest revision wins, so a
    /// lagging gateway cannot reopen access.
    pub(crate) fn update(&mut self, received: Self) -> bool {
        if received.revision < self.revision || received == *self {
            return false;
        }
        *self = received;
        true
    }

    /// Allows all access to `services`, unless a revision has been received. Returns whether
    /// anything changed.
    ///
    /// Used with gateways that predate access policies. No policy can exist then, because the
    /// registry accepts the first one only when every gateway supports them.
    pub(crate) fn default_open(&mut self, services: impl Iterator<Item = ServiceName>) -> bool {
        if self.revision != Revision::default() {
            return false;
        }
        let before = self.services.len();
        for service in services {
            let default_open = ServiceAccess {
                service: service.clone(),
                policies: Vec::new(),
                clusters: Vec::new(),
                selections: Vec::new(),
            };
            self.services.entry(service).or_insert_with(|| Arc::new(default_open));
        }
        self.services.len() != before
    }
}

/// The access policies received on one session.
#[derive(Debug, Default)]
pub(crate) struct PendingPolicies(BTreeMap<ServiceName, Arc<ServiceAccess>>);

impl PendingPolicies {
    /// Adds or replaces the policies of a service. Returns `false` if the limit is reached.
    pub(crate) fn insert(&mut self, access: ServiceAccess) -> bool {
        let has_room = self.0.len() < MAX_SERVED || self.0.contains_key(&access.service);
        if has_room {
            self.0.insert(access.service.clone(), Arc::new(access));
        }
        has_room
    }

    /// Drops the services that `known` does not list and returns the rest. A listed service without
    /// received policies stays unknown.
    pub(crate) fn commit(&mut self, known: &AccessKnown) -> ServedPolicies {
        self.0.retain(|service, _| known.services.contains(service));
        ServedPolicies { revision: known.revision, services: self.0.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(service: &str, clusters: usize) -> ServiceAccess {
        let cluster = |n| (format!("c{n}.mesh").parse().unwrap(), format!("c{n}").parse().unwrap());
        ServiceAccess {
            service: service.parse().unwrap(),
            policies: Vec::new(),
            clusters: (0..clusters).map(cluster).collect(),
            selections: Vec::new(),
        }
    }

    fn known(revision: u64, services: &[&str]) -> AccessKnown {
        let services = services.iter().map(|name| name.parse().unwrap()).collect();
        AccessKnown { revision: Revision(revision), services }
    }

    #[test]
    fn policies_apply_on_commit_and_older_ones_are_ignored() {
        let mut one = PendingPolicies::default();
        let mut two = PendingPolicies::default();
        let mut access = ServedPolicies::default();
        let pay = "pay.shop".parse().unwrap();
        let web = "web.shop".parse().unwrap();
        assert!(one.insert(received("pay.shop", 1)) && two.insert(received("pay.shop", 2)));
        assert!(access.update(one.commit(&known(5, &["pay.shop", "web.shop"]))));
        assert_eq!((access.get(&pay).unwrap().clusters.len(), access.get(&web)), (1, None));
        // A lagging gateway, which then catches up without new policies.
        assert!(!access.update(two.commit(&known(4, &["pay.shop"]))));
        assert_eq!(access.get(&pay).unwrap().clusters.len(), 1);
        assert!(access.update(two.commit(&known(6, &["pay.shop"]))));
        assert_eq!(access.get(&pay).unwrap().clusters.len(), 2);
        assert!(!access.update(two.commit(&known(6, &["pay.shop"]))), "nothing new");
    }

    #[test]
    fn an_older_gateway_opens_only_services_without_known_policies() {
        let service: ServiceName = "pay.shop".parse().unwrap();
        let mut access = ServedPolicies::default();
        assert!(access.get(&service).is_none());
        assert!(
            access.default_open([service.clone()].into_iter()) && access.get(&service).is_some()
        );
        let another: ServiceName = "web.shop".parse().unwrap();
        assert!(
            access.default_open([service.clone(), another.clone()].into_iter())
                && access.get(&another).is_some()
        );
        assert!(access.update(PendingPolicies::default().commit(&known(1, &["pay.shop"]))));
        assert!(
            !access.default_open([service.clone()].into_iter()) && access.get(&service).is_none()
        );
    }

    #[test]
    fn pending_policies_are_bounded() {
        let mut telling = PendingPolicies::default();
        let kept = (0..MAX_SERVED + 9)
            .filter(|n| telling.insert(received(&format!("s{n}.shop"), 0)))
            .count();
        assert_eq!(kept, MAX_SERVED);
        assert!(telling.insert(received("s0.shop", 1)));
    }
}
