//! The index of routes, and their limit per service.

use crate::{Catalog, CatalogLimit, CommandRefusal};
use causeway_model::{Label, Route, RouteName, ServiceName};
use std::collections::BTreeSet;

/// The distinct parent services of `route`.
fn parents(route: &Route) -> BTreeSet<&ServiceName> {
    route.parent_refs.iter().map(|parent| &parent.name).collect()
}

/// The client namespaces to which `route` applies for `service`. `None` means all clients.
fn audiences<'a>(route: &'a Route, service: &ServiceName) -> BTreeSet<Option<&'a Label>> {
    let mut audiences = BTreeSet::new();
    for parent in route.parent_refs.iter().filter(|parent| parent.name == *service) {
        if parent.is_for_all() {
            audiences.insert(None);
        }
        audiences.extend(parent.from.iter().map(|from| Some(&from.namespace)));
    }
    audiences
}

impl Catalog {
    /// Prepares for `name` to become `route`, or to be removed.
    pub(super) fn index_route(
        &mut self,
        name: &RouteName,
        route: Option<&Route>,
    ) -> Result<(), CommandRefusal> {
        let after = route.map(parents).unwrap_or_default();
        for &parent in &after {
            for audience in route.into_iter().flat_map(|route| audiences(route, parent)) {
                let others = self.routes_of(parent).filter(|(other, _)| *other != name);
                let others =
                    others.filter(|(_, other)| audiences(&other.route, parent).contains(&audience));
                CatalogLimit::ServiceRoutes.check(others.count() + 1)?;
            }
        }
        let before = self.routes.get(name).map(|existing| parents(&existing.route));
        self.by_parent.reindex(name, before.unwrap_or_default(), after);
        Ok(())
    }
}
