//! Finds out whether changed routes still give each call a destination.

use super::{CallEffect, ChangeSet, ObservedCalls};
use crate::change_scope::ChangeScope;
use causeway_api::AppliedDocument;
use causeway_catalog::Catalog;
use causeway_model::route::{BackendRef, ParentRef, RouteMatch, RouteRule};
use causeway_model::{Route, ServiceName, SpiffeId};

/// The effect on the calls of `caller` that `service` has served, itself or as a backend.
pub(super) fn effect<'s>(
    set: &ChangeSet<'s>,
    service: &ServiceName,
    caller: &SpiffeId,
    calls: &ObservedCalls,
) -> Option<(&'s AppliedDocument, CallEffect)> {
    set.changes.iter().find_map(|(document, scope)| {
        let ChangeScope::Route { parents, .. } = scope else { return None };
        let effect = parents.iter().find_map(|parent| {
            let before = routes_for(set.catalogs.0, parent, caller);
            let after = routes_for(set.catalogs.1, parent, caller);
            let mut backends = rules(&before).flat_map(|rule| &rule.backend_refs);
            let is_reached = parent == service || backends.any(|one| one.name == *service);
            if !is_reached || before == after {
                return None;
            }
            Some(match judge(set, parent, &after, calls)? {
                CallEffect::NoDestination(why) if parent != service => {
                    CallEffect::Unknown(format!("if it calls {parent}, {why}"))
                }
                effect => effect,
            })
        })?;
        Some((*document, effect))
    })
}

/// A route, and its reference to the called service.
type AppliedRoute<'a> = (&'a Route, &'a ParentRef);

/// Routes that name the caller replace those for all callers.
fn routes_for<'a>(
    catalog: &'a Catalog,
    service: &'a ServiceName,
    caller: &SpiffeId,
) -> Vec<AppliedRoute<'a>> {
    let routes = catalog.routes_of(service).map(|(_, record)| &*record.route);
    let mut applied: Vec<_> = routes
        .flat_map(|route| route.parent_refs.iter().map(move |parent| (route, parent)))
        .filter(|(_, parent)| parent.name == *service && parent.applies_to(caller))
        .collect();
    if applied.iter().any(|(_, parent)| !parent.is_for_all()) {
        applied.retain(|(_, parent)| !parent.is_for_all());
    }
    applied
}

fn rules<'a>(routes: &[AppliedRoute<'a>]) -> impl Iterator<Item = &'a RouteRule> {
    routes.iter().flat_map(|(route, _)| &route.rules)
}

fn judge(
    set: &ChangeSet<'_>,
    service: &ServiceName,
    routes: &[AppliedRoute<'_>],
    calls: &ObservedCalls,
) -> Option<CallEffect> {
    let mut missing = None;
    let mut has_destination = false;
    for rule in rules(routes) {
        has_destination |= rule.backend_refs.is_empty();
        for backend in rule.backend_refs.iter().filter(|backend| backend.weight.get() > 0) {
            match has_endpoints(set, backend) {
                true => has_destination = true,
                false => missing = Some(&backend.name),
            }
        }
    }
    if let Some(backend) = missing {
        let why =
            format!("the backend {backend} has no healthy endpoint for that port and cluster");
        let is_for_all_ports = routes.iter().all(|(_, parent)| parent.port.is_none());
        return Some(match is_for_all_ports && !has_destination {
            true => CallEffect::NoDestination(why),
            false => CallEffect::Unknown(format!("for a part of its calls, {why}")),
        });
    }
    let matches_all = |(route, _): &AppliedRoute<'_>| {
        let is_default = |rule: &RouteRule| {
            rule.matches.is_empty() || rule.matches.iter().any(RouteMatch::is_any)
        };
        route.hostnames.is_empty() && route.rules.iter().any(is_default)
    };
    let has_gap = calls.requests > 0 && !routes.is_empty() && !routes.iter().any(matches_all);
    has_gap.then(|| {
        CallEffect::Unknown(format!(
            "no rule of {service} matches every request, and unmatched ones get 404"
        ))
    })
}

fn has_endpoints(set: &ChangeSet<'_>, backend: &BackendRef) -> bool {
    let services = &set.state.services;
    let view = services.view(&backend.name, services.operator_requester()).view;
    view.offers.iter().any(|offer| {
        let has_port = |port: std::num::NonZeroU16| {
            offer.ports.iter().any(|offered| offered.port == port.get())
        };
        offer.healthy > 0
            && backend.cluster.as_ref().is_none_or(|cluster| *cluster == offer.cluster.name)
            && backend.port.is_none_or(has_port)
    })
}
