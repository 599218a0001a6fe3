//! What becomes of the requests for the services in use, and for those that this workload serves.

use causeway_model::{NodeId, Revision, Route, RouteName, ServiceName};
use causeway_wire::control::{MAX_SERVED, MAX_SUBSCRIPTIONS};
use causeway_wire::view::{RouteView, ServiceRoutes};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A route of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedRoute {
    /// What it is called.
    pub name: RouteName,
    /// Since when there is one of that name.
    pub created: Revision,
    /// What it says.
    pub route: Arc<Route>,
}

/// The routes of each service that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RouteCache(BTreeMap<ServiceName, Arc<Vec<CachedRoute>>>);

impl RouteCache {
    /// Those of `service`, if it has any. It is the same allocation for as long as nothing changes.
    pub fn get(&self, service: &ServiceName) -> Option<&Arc<Vec<CachedRoute>>> {
        self.0.get(service)
    }

    /// From now on these are the routes of `service`; whether that is news.
    pub fn set(&mut self, service: &ServiceName, routes: Arc<Vec<CachedRoute>>) -> bool {
        if self.0.get(service).map_or(routes.is_empty(), |known| *known == routes) {
            return false;
        }
        if routes.is_empty() {
            self.0.remove(service);
        } else {
            self.0.insert(service.clone(), routes);
        }
        true
    }

    /// The services that have any.
    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.0.keys()
    }

    /// Forgets the services that are not `kept`; whether there were any.
    pub(super) fn retain(&mut self, kept: impl Fn(&ServiceName) -> bool) -> bool {
        let before = self.0.len();
        self.0.retain(|service, _| kept(service));
        self.0.len() != before
    }
}

/// What a gateway said of a service's routes.
#[derive(Debug)]
struct RouteUpdate {
    revision: Revision,
    routes: Arc<Vec<CachedRoute>>,
}

/// What each gateway that there is a session with said of routes. The newest revision counts, whoever says it: one that lags takes
/// nothing back.
#[derive(Debug, Default)]
pub(super) struct RouteUpdates(BTreeMap<NodeId, BTreeMap<ServiceName, RouteUpdate>>);

/// A gateway said something that breaks a rule, or that this release does not understand.
#[derive(Debug, thiserror::Error)]
pub(super) enum RouteUpdateError {
    /// More than there may be.
    #[error("it has more routes than a service may have, or there are too many services")]
    TooMany,
    /// Of a later release, most likely.
    #[error("route {0} cannot be read, what was known stays: {1}")]
    Route(RouteName, serde_json::Error),
}

impl RouteUpdates {
    /// Takes what the gateway `node` says. Returns what is known then.
    pub(super) fn insert(
        &mut self,
        node: NodeId,
        received: ServiceRoutes,
    ) -> Result<Arc<Vec<CachedRoute>>, RouteUpdateError> {
        let updates = self.0.entry(node).or_default();
        let has_room =
            updates.len() < MAX_SUBSCRIPTIONS + MAX_SERVED || updates.contains_key(&received.service);
        // those for all callers, and those that name this one
        if !has_room || received.routes.len() > 2 * Route::MAX_PER_SERVICE {
            return Err(RouteUpdateError::TooMany);
        }
        let read = |RouteView { name, created, spec }: RouteView| match Route::from_json(&spec) {
            Ok(route) => Ok(CachedRoute { name, created, route: Arc::new(route) }),
            Err(error) => Err(RouteUpdateError::Route(name, error)),
        };
        let routes: Arc<Vec<_>> = Arc::new(received.routes.into_iter().map(read).collect::<Result<_, _>>()?);
        updates.insert(
            received.service.clone(),
            RouteUpdate { revision: received.revision, routes: Arc::clone(&routes) },
        );
        Ok(self.newest(&received.service).unwrap_or(routes))
    }

    /// The session with `node` has ended. Returns what others say of the services that it spoke of.
    pub(super) fn remove_gateway(&mut self, node: NodeId) -> Vec<(ServiceName, Arc<Vec<CachedRoute>>)> {
        let gone = self.0.remove(&node).unwrap_or_default();
        gone.into_keys().filter_map(|service| self.newest(&service).map(|routes| (service, routes))).collect()
    }

    /// Forgets the services that are not `kept`.
    pub(super) fn retain(&mut self, kept: impl Fn(&ServiceName) -> bool) {
        self.0.values_mut().for_each(|updates| updates.retain(|service, _| kept(service)));
    }

    fn newest(&self, service: &ServiceName) -> Option<Arc<Vec<CachedRoute>>> {
        let updates = self.0.values().filter_map(|updates| updates.get(service));
        updates.max_by_key(|update| update.revision).map(|update| Arc::clone(&update.routes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn received(revision: u64, names: &[&str]) -> ServiceRoutes {
        let spec = r#"{"parentRefs":[{"name":"pay.shop"}],"rules":[{}]}"#;
        let view =
            |name: &&str| RouteView { name: name.parse().unwrap(), created: Revision(1), spec: spec.into() };
        let (service, routes) = ("pay.shop".parse().unwrap(), names.iter().map(view).collect());
        ServiceRoutes { service, revision: Revision(revision), routes }
    }

    fn names(routes: &[CachedRoute]) -> Vec<String> {
        routes.iter().map(|route| route.name.to_string()).collect()
    }

    #[test]
    fn the_newest_word_counts_and_those_that_left_are_forgotten() {
        let mut updates = RouteUpdates::default();
        assert_eq!(names(&updates.insert(A, received(5, &["a.shop"])).unwrap()), ["a.shop"]);
        assert_eq!(names(&updates.insert(B, received(4, &[])).unwrap()), ["a.shop"], "it lags");
        assert_eq!(names(&updates.insert(B, received(9, &["b.shop"])).unwrap()), ["b.shop"]);
        let left = updates.remove_gateway(B);
        assert_eq!((left.len(), names(&left[0].1)), (1, vec!["a.shop".to_owned()]));
        assert!(updates.remove_gateway(A).is_empty(), "nobody says anything else");
    }

    #[test]
    fn what_cannot_be_read_changes_nothing() {
        let mut updates = RouteUpdates::default();
        updates.insert(A, received(5, &["a.shop"])).unwrap();
        let mut later = received(6, &["a.shop"]);
        later.routes[0].spec = r#"{"parentRefs":[{"name":"pay.shop"}],"rules":[{"teleport":{}}]}"#.into();
        assert!(updates.insert(A, later).unwrap_err().to_string().contains("a.shop"));
        assert_eq!(names(&updates.newest(&"pay.shop".parse().unwrap()).unwrap()), ["a.shop"]);
        let many = vec!["a.shop"; 2 * Route::MAX_PER_SERVICE + 1];
        assert!(matches!(updates.insert(A, received(7, &many)), Err(RouteUpdateError::TooMany)));
    }

    #[test]
    fn a_service_without_routes_takes_no_place() {
        let (mut routes, service) = (RouteCache::default(), "pay.shop".parse().unwrap());
        let known = RouteUpdates::default().insert(A, received(5, &["a.shop"])).unwrap();
        assert!(!routes.set(&service, Arc::default()) && routes.set(&service, Arc::clone(&known)));
        assert!(!routes.set(&service, known) && routes.get(&service).is_some());
        assert!(routes.set(&service, Arc::default()) && routes == RouteCache::default());
    }
}
