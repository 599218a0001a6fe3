//! The routes of the subscribed and served services.

use causeway_model::{Revision, Route, RouteName, ServiceName};
use causeway_wire::view::RouteView;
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

    /// The services that have routes, with their routes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ServiceName, &Arc<Vec<CachedRoute>>)> {
        self.0.iter()
    }

    /// Collects the services that have routes.
    pub(crate) fn collect<'a>(
        all: impl Iterator<Item = (&'a ServiceName, &'a Arc<Vec<CachedRoute>>)>,
    ) -> Self {
        let routed = all.filter(|(_, routes)| !routes.is_empty());
        Self(routed.map(|(service, routes)| (service.clone(), Arc::clone(routes))).collect())
    }
}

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

/// Parses the routes of one service.
pub(crate) fn parse_routes(views: Vec<RouteView>) -> Result<Vec<CachedRoute>, RouteUpdateError> {
    // routes for all clients, plus routes for this client
    if views.len() > 2 * Route::MAX_PER_SERVICE {
        return Err(RouteUpdateError::TooMany);
    }
    let parse = |RouteView { name, created, spec }: RouteView| match Route::from_json(&spec) {
        Ok(route) => Ok(CachedRoute { name, created, route: Arc::new(route) }),
        Err(error) => Err(RouteUpdateError::Route(name, error)),
    };
    views.into_iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(rule: &str) -> RouteView {
        let spec = format!(r#"{{"parentRefs":[{{"name":"pay.shop"}}],"rules":[{rule}]}}"#);
        RouteView { name: "a.shop".parse().unwrap(), created: Revision(1), spec }
    }

    #[test]
    fn an_unreadable_or_oversized_update_is_rejected() {
        let error = parse_routes(vec![view(r#"{"teleport":{}}"#)]).unwrap_err();
        assert!(error.to_string().contains("a.shop"), "{error}");
        let many = vec![view("{}"); 2 * Route::MAX_PER_SERVICE + 1];
        assert!(matches!(parse_routes(many), Err(RouteUpdateError::TooMany)));
    }

    #[test]
    fn a_service_without_routes_is_not_stored() {
        let mut routes = RouteCache::default();
        let service = "pay.shop".parse().unwrap();
        let known = Arc::new(parse_routes(vec![view("{}")]).unwrap());
        assert!(!routes.set(&service, Arc::default()) && routes.set(&service, Arc::clone(&known)));
        assert!(!routes.set(&service, known) && routes.get(&service).is_some());
        assert!(routes.set(&service, Arc::default()) && routes == RouteCache::default());
    }
}
