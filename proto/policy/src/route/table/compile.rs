//! Compiles routes into a route table.

use super::lookup::changes_path;
use super::{RouteCandidate, RouteTable};
use crate::route::compiler::{CompileError, RouteCompiler};
use crate::route::matcher::RequestMatcher;
use crate::route::rule::{CompiledRule, RuleId};
use causeway_model::route::{self, Route, RouteMatch, RouteName};
use causeway_model::{Revision, ServiceName};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A route with its registry metadata.
#[derive(Clone, Copy, Debug)]
pub struct RouteSource<'a> {
    /// Its name.
    pub name: &'a RouteName,
    /// The revision that created the route. The older route wins a tie.
    pub created: Revision,
    /// The specification.
    pub route: &'a Route,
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
        compile(route, None, &parent.name, 0, &mut compiler, &mut KnownRules::new());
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

    /// Like [`Self::compile`], but shares the unchanged rules with the port's `previous` table.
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
        let known = previous.map(Self::known_rules).unwrap_or_default();
        let mut table = RouteTableBuilder { known, ..RouteTableBuilder::default() };
        for source in &sources {
            table.add(source, service, port);
        }
        if !table.invalid.is_empty() {
            return Err(table.invalid);
        }
        let passthrough = Self::passthrough(service, port);
        if sources.is_empty() {
            return Ok(passthrough);
        }
        // The sort is stable, so the older route and the earlier rule win ties.
        for candidates in table.hosts.values_mut() {
            candidates.sort_by_key(|candidate| Reverse(candidate.rank));
        }
        Ok(Self::new(table.hosts, table.tcp_rule.unwrap_or(passthrough.tcp_rule)))
    }

    fn new(hosts: BTreeMap<String, Vec<RouteCandidate>>, tcp_rule: Arc<CompiledRule>) -> Self {
        let all = || hosts.values().flatten();
        let has_external_auth = all().any(|it| it.rule.auth_server().is_some());
        let uses_paths = has_external_auth
            || all().any(|it| !it.matcher.matches_all_paths() || changes_path(&it.rule));
        Self { hosts, tcp_rule, uses_paths, has_external_auth }
    }

    fn known_rules(&self) -> KnownRules {
        let mut known = KnownRules::new();
        for RouteCandidate { matcher, rule, .. } in self.hosts.values().flatten() {
            let entry = known.entry(rule.id().clone());
            let (_, matchers) = entry.or_insert_with(|| (Arc::clone(rule), Vec::new()));
            // they repeat for each host
            if matchers.len() < rule.spec().matches.len().max(1) {
                matchers.push(Arc::clone(matcher));
            }
        }
        known
    }

    /// The table of a service without routes: one rule that sends everything to the service itself.
    pub fn passthrough(service: &ServiceName, port: u16) -> Self {
        let id = RuleId { route: None, index: 0, name: None };
        let rule = CompiledRule::new(
            id,
            &route::RouteRule::default(),
            service,
            port,
            &mut RouteCompiler::default(),
        );
        let rule = Arc::new(rule);
        let all = RequestMatcher::new(&RouteMatch::default(), "", &mut RouteCompiler::default())
            .map(Arc::new);
        let all = candidates(&rule, all.into_iter().collect());
        Self::new(BTreeMap::from([(String::new(), all)]), rule)
    }
}

type KnownRules = BTreeMap<RuleId, (Arc<CompiledRule>, Vec<Arc<RequestMatcher>>)>;

#[derive(Default)]
struct RouteTableBuilder {
    known: KnownRules,
    hosts: BTreeMap<String, Vec<RouteCandidate>>,
    tcp_rule: Option<Arc<CompiledRule>>,
    invalid: Vec<InvalidRouteError>,
}

impl RouteTableBuilder {
    fn add(&mut self, source: &RouteSource<'_>, service: &ServiceName, port: u16) {
        let mut compiler = RouteCompiler::default();
        for (rule, matchers) in
            compile(source.route, Some(source.name), service, port, &mut compiler, &mut self.known)
        {
            if self.tcp_rule.is_none() && is_tcp_rule(source.route, rule.spec()) {
                self.tcp_rule = Some(Arc::clone(&rule));
            }
            let candidates = candidates(&rule, matchers);
            for host in keys(source.route) {
                self.hosts.entry(host).or_default().extend(candidates.iter().cloned());
            }
        }
        let invalid = |error| InvalidRouteError { route: source.name.clone(), error };
        self.invalid.extend(compiler.errors.into_iter().map(invalid));
    }
}

fn candidates(rule: &Arc<CompiledRule>, matchers: Vec<Arc<RequestMatcher>>) -> Vec<RouteCandidate> {
    let candidate = |matcher: Arc<RequestMatcher>| RouteCandidate {
        rank: matcher.rank(),
        matcher,
        rule: Arc::clone(rule),
    };
    matchers.into_iter().map(candidate).collect()
}

/// Compiles the rules of a route and their matchers.
fn compile(
    route: &Route,
    name: Option<&RouteName>,
    service: &ServiceName,
    port: u16,
    compiler: &mut RouteCompiler,
    known: &mut KnownRules,
) -> Vec<(Arc<CompiledRule>, Vec<Arc<RequestMatcher>>)> {
    let any = [RouteMatch::default()];
    let rules = route.rules.iter().enumerate().map(|(index, spec)| {
        let id = RuleId { route: name.cloned(), index, name: spec.name.clone() };
        if let Some(same) = known.remove(&id).filter(|(rule, _)| rule.spec() == spec) {
            return same;
        }
        let rule = Arc::new(CompiledRule::new(id, spec, service, port, compiler));
        let matches = if spec.matches.is_empty() { &any[..] } else { &spec.matches };
        let matchers = matches.iter().enumerate().filter_map(|(at, one)| {
            RequestMatcher::new(one, &format!("rules[{index}].matches[{at}]"), compiler)
                .map(Arc::new)
        });
        (rule, matchers.collect())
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
fn keys(route: &Route) -> Vec<String> {
    if route.hostnames.is_empty() {
        return vec![String::new()];
    }
    let key =
        |host: &route::HostPattern| host.wildcard_suffix().unwrap_or(host.as_str()).to_owned();
    let mut keys: Vec<String> = route.hostnames.iter().map(key).collect();
    keys.sort();
    keys.dedup();
    keys
}
