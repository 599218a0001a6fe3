//! Compiles routes into a route table.

use super::readings::changes_path;
use super::{HostRoutes, RouteCandidate, RouteTable};
use crate::route::compiler::{CompileError, RouteCompiler};
use crate::route::matcher::RequestMatcher;
use crate::route::rule::{CompiledRule, RuleId};
use causeway_model::route::{self, Route, RouteMatch, RouteName};
use causeway_model::{Revision, ServiceName};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A route with its registry metadata.
#[derive(Clone, Copy, Debug)]
pub struct RouteSource<'a> {
    /// Its name.
    pub name: &'a RouteName,
    /// The revision that created the route. The older route wins a tie.
    pub created: Revision,
    /// The specification.
    pub route: &'a Arc<Route>,
}

/// A route that cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("route {route}: {error}")]
pub struct InvalidRouteError {
    /// The route.
    pub route: RouteName,
    /// The error.
    pub error: CompileError,
}

/// Returns the errors that deserialization does not catch: invalid or oversized regular
/// expressions.
pub fn check_route(route: &Route) -> Vec<CompileError> {
    let mut compiler = RouteCompiler::for_errors_only();
    if let Some(parent) = route.parent_refs.first() {
        compile(&route.clone().into(), None, &parent.name, 0, &mut compiler);
    }
    compiler.errors
}

impl RouteTable {
    /// Compiles the `sources` that apply to `port` of `service`. Any
    /// [callers](causeway_model::route::ParentRef::from) in them are assumed to match, so parents
    /// for other callers must already be removed.
    ///
    /// # Errors
    /// All compile errors. The previous table should then stay in use.
    pub fn compile(
        service: &ServiceName,
        port: u16,
        sources: &[RouteSource<'_>],
    ) -> Result<Self, Vec<InvalidRouteError>> {
        Self::recompile(None, service, port, sources)
    }

    /// Like [`Self::compile`], but shares the unchanged routes with the port's `previous` table.
    ///
    /// # Errors
    /// All compile errors.
    pub fn recompile(
        previous: Option<&Self>,
        service: &ServiceName,
        port: u16,
        sources: &[RouteSource<'_>],
    ) -> Result<Self, Vec<InvalidRouteError>> {
        // Routes that name the caller replace the routes for all callers.
        let for_all = sources
            .iter()
            .flat_map(|source| parents(source.route, service, port))
            .all(|parent| parent.is_for_all());
        let mut sources: Vec<&RouteSource<'_>> = sources
            .iter()
            .filter(|source| {
                parents(source.route, service, port).any(|to| to.is_for_all() == for_all)
            })
            .collect();
        sources.sort_by_key(|source| (source.created, source.name));
        let mut routes = Vec::with_capacity(sources.len());
        let mut invalid = Vec::new();
        for source in sources {
            let known = previous.and_then(|previous| previous.compiled(source));
            routes.push(
                known.unwrap_or_else(|| {
                    CompiledRoute::new(source, service, port, &mut invalid).into()
                }),
            );
        }
        if !invalid.is_empty() {
            return Err(invalid);
        }
        let passthrough = Self::passthrough(service, port);
        if routes.is_empty() {
            return Ok(passthrough);
        }
        let mut hosts = BTreeMap::<_, Vec<_>>::new();
        for route in &routes {
            for host in keys(&route.spec) {
                hosts.entry(host).or_default().extend(route.candidates.iter().cloned());
            }
        }
        let tcp_rule = routes.iter().find_map(|route| route.tcp_rule());
        let tcp_rule = tcp_rule.unwrap_or(passthrough.tcp_rule);
        let uses_paths = routes.iter().any(|route| route.uses_paths);
        let hosts: BTreeMap<_, _> =
            hosts.into_iter().map(|(host, all)| (host.to_owned(), HostRoutes::new(all))).collect();
        let has_external_auth = hosts.values().any(|host| !host.protected().is_empty());
        Ok(Self { routes, hosts, tcp_rule, uses_paths, has_external_auth })
    }

    /// What this table has compiled from `source`.
    fn compiled(&self, source: &RouteSource<'_>) -> Option<Arc<CompiledRoute>> {
        let key = (source.created, source.name);
        let at =
            self.routes.binary_search_by(|route| (route.created, &route.name).cmp(&key)).ok()?;
        self.routes.get(at).filter(|known| known.spec == *source.route).cloned()
    }

    /// The table of a service without routes: one rule that sends everything to the service itself.
    pub fn passthrough(service: &ServiceName, port: u16) -> Self {
        let id = RuleId { route: None, index: 0, name: None };
        let compiler = &mut RouteCompiler::default();
        let rule = Arc::new(CompiledRule::new(id, None, service, port, compiler));
        let all = HostRoutes::new(candidates(&rule, compiler));
        Self {
            routes: Vec::new(),
            hosts: BTreeMap::from([(String::new(), all)]),
            tcp_rule: rule,
            uses_paths: false,
            has_external_auth: false,
        }
    }
}

/// One route, which later tables share while it does not change.
#[derive(Debug)]
pub(super) struct CompiledRoute {
    name: RouteName,
    created: Revision,
    spec: Arc<Route>,
    /// In the order of the rules and their matches.
    candidates: Box<[RouteCandidate]>,
    uses_paths: bool,
}

impl CompiledRoute {
    fn new(
        &RouteSource { name, created, route }: &RouteSource<'_>,
        service: &ServiceName,
        port: u16,
        invalid: &mut Vec<InvalidRouteError>,
    ) -> Self {
        let mut compiler = RouteCompiler::default();
        let candidates = compile(route, Some(name), service, port, &mut compiler);
        let named = |error| InvalidRouteError { route: name.clone(), error };
        invalid.extend(compiler.errors.into_iter().map(named));
        let uses_paths = candidates.iter().any(|RouteCandidate { matcher, rule, .. }| {
            !matcher.matches_all_paths() || changes_path(rule) || rule.auth_server().is_some()
        });
        Self { name: name.clone(), created, spec: Arc::clone(route), candidates, uses_paths }
    }

    fn tcp_rule(&self) -> Option<Arc<CompiledRule>> {
        let mut rules = self.candidates.iter().map(|candidate| &candidate.rule);
        rules.find(|rule| is_tcp_rule(&self.spec, rule.spec())).cloned()
    }
}

/// Compiles the matches of `rule`.
fn candidates(rule: &Arc<CompiledRule>, compiler: &mut RouteCompiler) -> Vec<RouteCandidate> {
    let any = [RouteMatch::default()];
    let index = rule.id().index;
    let matches = &rule.spec().matches;
    let matches = if matches.is_empty() { &any[..] } else { matches };
    let candidates = matches.iter().enumerate().filter_map(|(at, one)| {
        let matcher = RequestMatcher::new(one, &format!("rules[{index}].matches[{at}]"), compiler)?;
        Some(RouteCandidate { rank: matcher.rank(), matcher: matcher.into(), rule: rule.clone() })
    });
    candidates.collect()
}

/// Compiles the rules of a route and their matches.
fn compile(
    route: &Arc<Route>,
    name: Option<&RouteName>,
    service: &ServiceName,
    port: u16,
    compiler: &mut RouteCompiler,
) -> Box<[RouteCandidate]> {
    let rules = route.rules.iter().enumerate().flat_map(|(index, spec)| {
        let id = RuleId { route: name.cloned(), index, name: spec.name.clone() };
        let rule = CompiledRule::new(id, Some(route), service, port, compiler);
        candidates(&rule.into(), compiler)
    });
    rules.collect()
}

/// The parents of `route` that refer to this service and port.
fn parents<'a>(
    route: &'a Route,
    service: &'a ServiceName,
    port: u16,
) -> impl Iterator<Item = &'a route::ParentRef> {
    let parents = route.parent_refs.iter();
    parents.filter(move |to| to.name == *service && to.port.is_none_or(|only| only.get() == port))
}

fn is_tcp_rule(route: &Route, rule: &route::RouteRule) -> bool {
    let all = rule.matches.is_empty() || rule.matches.iter().any(RouteMatch::is_any);
    all && route.hostnames.is_empty() && rule.filters.redirect.is_none()
}

/// The host keys of a route in the table.
fn keys(route: &Route) -> BTreeSet<&str> {
    if route.hostnames.is_empty() {
        return BTreeSet::from([""]);
    }
    route.hostnames.iter().map(|host| host.wildcard_suffix().unwrap_or(host.as_str())).collect()
}
