//! How the table of a service is made from routes.

use super::{RouteCandidate, RouteTable};
use crate::route::compiler::{CompileError, RouteCompiler};
use crate::route::matcher::RequestMatcher;
use crate::route::rule::{CompiledRule, RuleId};
use causeway_model::route::{self, Route, RouteMatch, RouteName};
use causeway_model::{Revision, ServiceName};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A route as the registry has it.
#[derive(Clone, Copy, Debug)]
pub struct RouteSource<'a> {
    /// Its name.
    pub name: &'a RouteName,
    /// The revision in which it was made: of two routes that match equally well, the older one counts.
    pub created: Revision,
    /// What it says.
    pub route: &'a Route,
}

/// A route that cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("route {route}: {error}")]
pub struct InvalidRouteError {
    /// Which one.
    pub route: RouteName,
    /// What is wrong with it.
    pub error: CompileError,
}

/// What is wrong with a route that its types do not say: regular expressions that are none, or too large.
pub fn check_route(route: &Route) -> Vec<CompileError> {
    let mut compiler = RouteCompiler::default();
    if let Some(parent) = route.parent_refs.first() {
        compile(route, None, (&parent.name, 0), &mut compiler);
    }
    compiler.errors
}

impl RouteTable {
    /// Compiles those of `sources` that are for `port` of `service`. Their [callers](causeway_model::route::ParentRef::from) are the one who
    /// asks: other services must have been taken out of them.
    ///
    /// # Errors
    /// If one cannot be compiled: everything that is wrong. What was compiled before stays the best that is known then.
    pub fn compile(
        service: &ServiceName,
        port: u16,
        sources: &[RouteSource<'_>],
    ) -> Result<Self, Vec<InvalidRouteError>> {
        // where a route names the caller, those for all do not count
        let named = sources.iter().any(|source| applies_to(source.route, service, port, true));
        let mut sources: Vec<&RouteSource<'_>> =
            sources.iter().filter(|source| applies_to(source.route, service, port, named)).collect();
        sources.sort_by_key(|source| (source.created, source.name));
        let mut table = RouteTableBuilder::default();
        for source in &sources {
            table.add(source, (service, port));
        }
        if !table.invalid.is_empty() {
            return Err(table.invalid);
        }
        let passthrough = Self::passthrough(service, port);
        if sources.is_empty() {
            return Ok(passthrough);
        }
        // what is equal stays in order: the older route and the earlier rule first
        for candidates in table.hosts.values_mut() {
            candidates.sort_by_key(|candidate| Reverse(candidate.rank));
        }
        Ok(Self { hosts: table.hosts, tcp_rule: table.tcp_rule.unwrap_or(passthrough.tcp_rule) })
    }

    /// Those of a service without routes: one rule, which sends everything to the service itself.
    pub fn passthrough(service: &ServiceName, port: u16) -> Self {
        let id = RuleId { route: None, index: 0, name: None };
        let rule = CompiledRule::new(
            id,
            &route::RouteRule::default(),
            (service, port),
            &mut RouteCompiler::default(),
        );
        let rule = Arc::new(rule);
        let all =
            RequestMatcher::new(&RouteMatch::default(), "", &mut RouteCompiler::default()).map(Arc::new);
        let all = candidates(&rule, all.into_iter().collect());
        Self { hosts: BTreeMap::from([(String::new(), all)]), tcp_rule: rule }
    }
}

/// What becomes of [`RouteTable`].
#[derive(Default)]
struct RouteTableBuilder {
    hosts: BTreeMap<String, Vec<RouteCandidate>>,
    tcp_rule: Option<Arc<CompiledRule>>,
    invalid: Vec<InvalidRouteError>,
}

impl RouteTableBuilder {
    fn add(&mut self, source: &RouteSource<'_>, target: (&ServiceName, u16)) {
        let mut compiler = RouteCompiler::default();
        for (rule, matchers) in compile(source.route, Some(source.name), target, &mut compiler) {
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

/// The rules of a route with their matches.
fn compile(
    route: &Route,
    name: Option<&RouteName>,
    target: (&ServiceName, u16),
    compiler: &mut RouteCompiler,
) -> Vec<(Arc<CompiledRule>, Vec<Arc<RequestMatcher>>)> {
    let any = [RouteMatch::default()];
    let rules = route.rules.iter().enumerate().map(|(index, spec)| {
        let id = RuleId { route: name.cloned(), index, name: spec.name.clone() };
        let rule = Arc::new(CompiledRule::new(id, spec, target, compiler));
        let matches = if spec.matches.is_empty() { &any[..] } else { &spec.matches };
        let matchers = matches.iter().enumerate().filter_map(|(at, one)| {
            RequestMatcher::new(one, &format!("rules[{index}].matches[{at}]"), compiler).map(Arc::new)
        });
        (rule, matchers.collect())
    });
    rules.collect()
}

/// Whether a route is for a port of a service, and there for the callers that it names or for all.
fn applies_to(route: &Route, service: &ServiceName, port: u16, named: bool) -> bool {
    let mut parents = route.parent_refs.iter().filter(|to| to.is_for_all() != named);
    parents.any(|to| to.name == *service && to.port.is_none_or(|only| only.get() == port))
}

fn is_tcp_rule(route: &Route, rule: &route::RouteRule) -> bool {
    let all = rule.matches.is_empty() || rule.matches.iter().any(RouteMatch::is_any);
    all && route.hostnames.is_empty() && rule.filters.redirect.is_none()
}

/// The names under which a route is found.
fn keys(route: &Route) -> Vec<String> {
    if route.hostnames.is_empty() {
        return vec![String::new()];
    }
    let key = |host: &route::HostPattern| host.wildcard_suffix().unwrap_or(host.as_str()).to_owned();
    let mut keys: Vec<String> = route.hostnames.iter().map(key).collect();
    keys.sort();
    keys.dedup();
    keys
}
