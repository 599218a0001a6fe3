//! The routes of the subscribed and served services.

use causeway_model::{NodeId, Revision, Route, RouteName, ServiceName};
use causeway_wire::control::{MAX_SERVED, MAX_SUBSCRIPTIONS};
use causeway_wire::view::{RouteView, ServiceRoutes};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A route of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedRoute {
    /// The route's name.
    pub name: RouteName,
    /// The revision at which the route was created.
    pub created: Revision,
    /// The route's specification.
    pub route: Arc<Route>,
}

/// The routes of each service that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RouteCache(BTreeMap<ServiceName, Arc<Vec<CachedRoute>>>);

impl RouteCache {
    /// The routes of `service`, if any. The `Arc` stays the same until they change.
    pub fn get(&self, service: &ServiceName) -> Option<&Arc<Vec<CachedRoute>>> {
        self.0.get(service)
    }

    /// Replaces the routes of `service`. Returns whether anything changed.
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

    /// The services that have routes.
    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.0.keys()
    }

    /// Keeps only the services that match `kept`. Returns whether any were removed.
    pub(crate) fn retain(&mut self, kept: impl Fn(&ServiceName) -> bool) -> bool {
        let before = self.0.len();
        self.0.retain(|service, _| kept(service));
        self.0.len() != before
    }
}

/// One gateway's latest routes for a service.
#[derive(Debug)]
struct RouteUpdate {
    revision: Revision,
    routes: Arc<Vec<CachedRoute>>,
}

/// The routes received from each connected gateway. The newest revision wins, so a lagging gateway
/// cannot undo a change.
#[derive(Debug, Default)]
pub(crate) struct RouteUpdates(BTreeMap<NodeId, BTreeMap<ServiceName, RouteUpdate>>);

/// A route update that exceeds a limit or that this release cannot parse.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RouteUpdateError {
    /// Too many routes or services.
    #[error("too many routes for one service, or too many services")]
    TooMany,
    /// Probably sent by a newer release.
    #[error("cannot parse route {0}, keeping the previous routes: {1}")]
    Route(RouteName, serde_json::Error),
}

impl RouteUpdates {
    /// Records an update from `node`. Returns the routes now in effect.
    pub(crate) fn insert(
        &mut self,
        node: NodeId,
        received: ServiceRoutes,
    ) -> Result<Arc<Vec<CachedRoute>>, RouteUpdateError> {
        let updates = self.0.entry(node).or_default();
        let has_room = updates.len() < MAX_SUBSCRIPTIONS + MAX_SERVED
            || updates.contains_key(&received.service);
        // routes for all clients, plus routes for this client
        if !has_room || received.routes.len() > 2 * Route::MAX_PER_SERVICE {
            return Err(RouteUpdateError::TooMany);
        }
        let read = |RouteView { name, created, spec }: RouteView| match Route::from_json(&spec) {
            Ok(route) => Ok(CachedRoute { name, created, route: Arc::new(route) }),
            Err(error) => Err(RouteUpdateError::Route(name, error)),
        };
        let routes: Arc<Vec<_>> =
            Arc::new(received.routes.into_iter().map(read).collect::<Result<_, _>>()?);
        updates.insert(
            received.service.clone(),
            RouteUpdate { revision: received.revision, routes: Arc::clone(&routes) },
        );
        Ok(self.newest(&received.service).unwrap_or(routes))
    }

    /// Drops the updates from `node`. Returns the other gateways' routes for the affected services.
    pub(crate) fn remove_gateway(
        &mut self,
        node: NodeId,
    ) -> Vec<(ServiceName, Arc<Vec<CachedRoute>>)> {
        let gone = self.0.remove(&node).unwrap_or_default();
        gone.into_keys()
            .filter_map(|service| self.newest(&service).map(|routes| (service, routes)))
            .collect()
    }

    /// Keeps only the services that match `kept`.
    pub(crate) fn retain(&mut self, kept: impl Fn(&ServiceName) -> bool) {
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
        let view = |name: &&str| RouteView {
            name: name.parse().unwrap(),
            created: Revision(1),
            spec: spec.into(),
        };
        let service = "pay.shop".parse().unwrap();
        let routes = names.iter().map(view).collect();
        ServiceRoutes { service, revision: Revision(revision), routes }
    }

    fn names(routes: &[CachedRoute]) -> Vec<String> {
        routes.iter().map(|route| route.name.to_string()).collect()
    }

    #[test]
    fn the_newest_update_wins_and_lost_gateways_are_removed() {
        let mut updates = RouteUpdates::default();
        assert_eq!(names(&updates.insert(A, received(5, &["a.shop"])).unwrap()), ["a.shop"]);
        assert_eq!(names(&updates.insert(B, received(4, &[])).unwrap()), ["a.shop"], "it lags");
        assert_eq!(names(&updates.insert(B, received(9, &["b.shop"])).unwrap()), ["b.shop"]);
        let left = updates.remove_gateway(B);
        assert_eq!((left.len(), names(&left[0].1)), (1, vec!["a.shop".to_owned()]));
        assert!(updates.remove_gateway(A).is_empty(), "nobody says anything else");
    }

    #[test]
    fn an_unreadable_update_changes_nothing() {
        let mut updates = RouteUpdates::default();
        updates.insert(A, received(5, &["a.shop"])).unwrap();
        let mut later = received(6, &["a.shop"]);
        later.routes[0].spec =
            r#"{"parentRefs":[{"name":"pay.shop"}],"rules":[{"teleport":{}}]}"#.into();
        assert!(updates.insert(A, later).unwrap_err().to_string().contains("a.shop"));
        assert_eq!(names(&updates.newest(&"pay.shop".parse().unwrap()).unwrap()), ["a.shop"]);
        let many = vec!["a.shop"; 2 * Route::MAX_PER_SERVICE + 1];
        assert!(matches!(updates.insert(A, received(7, &many)), Err(RouteUpdateError::TooMany)));
    }

    #[test]
    fn a_service_without_routes_is_not_stored() {
        let mut routes = RouteCache::default();
        let service = "pay.shop".parse().unwrap();
        let known = RouteUpdates::default().insert(A, received(5, &["a.shop"])).unwrap();
        assert!(!routes.set(&service, Arc::default()) && routes.set(&service, Arc::clone(&known)));
        assert!(!routes.set(&service, known) && routes.get(&service).is_some());
        assert!(routes.set(&service, Arc::default()) && routes == RouteCache::default());
    }
}
