//! Who may do what on the services that this workload serves.

use causeway_model::{ClusterName, Revision, ServiceName, TrustDomain};
use causeway_wire::control::{AccessKnown, MAX_SERVED, ServiceAccess};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The access policies of the services that this workload serves. A service that is not in it is not known yet, and is to be closed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedPolicies {
    /// The revision of the registry that they are of; 0 if no gateway has said one.
    revision: Revision,
    /// One for each service.
    services: BTreeMap<ServiceName, Arc<ServiceAccess>>,
}

impl ServedPolicies {
    /// The policies of `service`, if they are known.
    pub fn get(&self, service: &ServiceName) -> Option<&ServiceAccess> {
        self.services.get(service).map(AsRef::as_ref)
    }

    /// The clusters that rules ask for, by trust domain.
    pub(super) fn clusters(&self) -> impl Iterator<Item = &(TrustDomain, ClusterName)> {
        self.services.values().flat_map(|access| &access.clusters)
    }

    /// Takes what a gateway said; whether it is to be saved. The newest revision counts, whoever says it: a gateway that lags opens
    /// nothing.
    pub(super) fn update(&mut self, received: Self) -> bool {
        if received.revision < self.revision || received == *self {
            return false;
        }
        *self = received;
        true
    }

    /// Opens `services`, unless anything is known: a gateway that never tells of access policies is of a release before them. Nobody
    /// has made one then, for the registry takes the first only when every gateway knows what it is.
    pub(super) fn default_open(&mut self, services: impl Iterator<Item = ServiceName>) -> bool {
        if self.revision != Revision::default() {
            return false;
        }
        let before = self.services.len();
        for service in services {
            let default_open =
                ServiceAccess { service: service.clone(), policies: Vec::new(), clusters: Vec::new() };
            self.services.entry(service).or_insert_with(|| Arc::new(default_open));
        }
        self.services.len() != before
    }
}

/// What one gateway has told of access policies.
#[derive(Debug, Default)]
pub(super) struct PendingPolicies(BTreeMap<ServiceName, Arc<ServiceAccess>>);

impl PendingPolicies {
    /// It tells `access`, in the place of what it told of that service before; whether there was room for it.
    pub(super) fn insert(&mut self, access: ServiceAccess) -> bool {
        let has_room = self.0.len() < MAX_SERVED || self.0.contains_key(&access.service);
        if has_room {
            self.0.insert(access.service.clone(), Arc::new(access));
        }
        has_room
    }

    /// What it says now, and forgets what does not count any more. A service of which it told nothing stays unknown.
    pub(super) fn commit(&mut self, known: &AccessKnown) -> ServedPolicies {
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
        }
    }

    fn known(revision: u64, services: &[&str]) -> AccessKnown {
        let services = services.iter().map(|name| name.parse().unwrap()).collect();
        AccessKnown { revision: Revision(revision), services }
    }

    #[test]
    fn what_was_told_counts_when_it_is_said_and_nothing_older_replaces_it() {
        let (mut one, mut two, mut access) =
            (PendingPolicies::default(), PendingPolicies::default(), ServedPolicies::default());
        let (pay, web) = ("pay.shop".parse().unwrap(), "web.shop".parse().unwrap());
        assert!(one.insert(received("pay.shop", 1)) && two.insert(received("pay.shop", 2)));
        assert!(access.update(one.commit(&known(5, &["pay.shop", "web.shop"]))));
        assert_eq!((access.get(&pay).unwrap().clusters.len(), access.get(&web)), (1, None));
        // a gateway that lags, and has caught up without a change of its own
        assert!(!access.update(two.commit(&known(4, &["pay.shop"]))));
        assert_eq!(access.get(&pay).unwrap().clusters.len(), 1);
        assert!(access.update(two.commit(&known(6, &["pay.shop"]))));
        assert_eq!(access.get(&pay).unwrap().clusters.len(), 2);
        assert!(!access.update(two.commit(&known(6, &["pay.shop"]))), "nothing new");
    }

    #[test]
    fn a_gateway_of_an_older_release_opens_only_what_nobody_knows() {
        let (service, mut access): (ServiceName, _) =
            ("pay.shop".parse().unwrap(), ServedPolicies::default());
        assert!(access.get(&service).is_none());
        assert!(access.default_open([service.clone()].into_iter()) && access.get(&service).is_some());
        let another: ServiceName = "web.shop".parse().unwrap();
        assert!(
            access.default_open([service.clone(), another.clone()].into_iter())
                && access.get(&another).is_some()
        );
        assert!(access.update(PendingPolicies::default().commit(&known(1, &["pay.shop"]))));
        assert!(!access.default_open([service.clone()].into_iter()) && access.get(&service).is_none());
    }

    #[test]
    fn what_a_gateway_can_make_us_keep_is_bounded() {
        let mut telling = PendingPolicies::default();
        let kept = (0..MAX_SERVED + 9).filter(|n| telling.insert(received(&format!("s{n}.shop"), 0))).count();
        assert_eq!(kept, MAX_SERVED);
        assert!(telling.insert(received("s0.shop", 1)));
    }
}
