//! Routes.

use crate::catalog::{CommandEffect, done};
use crate::{
    Catalog, CatalogEvent, CatalogLimit, CommandRefusal, RemoveRoute, RouteRecord, SetRoute,
};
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
    pub(crate) fn set_route(&mut self, c: &SetRoute) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let existing = self.routes.get(&c.name);
        if existing.is_some_and(|existing| existing.route == c.route) {
            return Ok(done([]));
        }
        if existing.is_none() {
            CatalogLimit::Routes.check(self.routes.len() + 1)?;
        }
        let created = existing.map_or(self.revision, |existing| existing.created);
        for parent in parents(&c.route) {
            for audience in audiences(&c.route, parent) {
                let others = self.routes_of(parent).filter(|(name, _)| **name != c.name);
                let others =
                    others.filter(|(_, other)| audiences(&other.route, parent).contains(&audience));
                CatalogLimit::ServiceRoutes.check(others.count() + 1)?;
            }
        }
        self.unindex_route(&c.name);
        for parent in parents(&c.route) {
            self.by_parent.update(parent, BTreeSet::new, |names| names.insert(c.name.clone()));
        }
        self.routes.insert(c.name.clone(), RouteRecord { created, route: c.route.clone() });
        Ok(done([CatalogEvent::RouteChanged(c.name.clone())]))
    }

    pub(crate) fn remove_route(
        &mut self,
        c: &RemoveRoute,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if !self.routes.contains_key(&c.name) {
            return Err(CommandRefusal::RouteUnknown { name: c.name.clone() });
        }
        self.unindex_route(&c.name);
        self.routes.remove(&c.name);
        Ok(done([CatalogEvent::RouteChanged(c.name.clone())]))
    }

    fn unindex_route(&mut self, name: &RouteName) {
        let Some(route) = self.routes.get(name).map(|existing| existing.route.clone()) else {
            return;
        };
        for parent in parents(&route) {
            if let Some(names) = self.by_parent.get_mut(parent) {
                names.remove(name);
                if names.is_empty() {
                    self.by_parent.remove(parent);
                }
            }
        }
    }
}
