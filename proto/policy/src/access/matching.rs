//! Matches an access rule against a caller and an operation.

use super::tristate::Tristate;
use super::{Caller, Claims, Operation};
use causeway_model::{
    AccessAction, AccessConditions, AccessHostPattern, AccessRule, CallerMatch, ClusterName,
    ClusterSelection, ClusterSelector, MethodName, NamePattern, OperationMatch, PathPattern,
    PathReadings, PolicyName, RequestPath, SpiffeRole, ValuePattern,
};
use http::{HeaderMap, Method};
use std::net::IpAddr;

/// What is known about a caller's cluster.
pub(super) struct CallerCluster<'a> {
    pub(super) name: Option<&'a ClusterName>,
    /// Its position in each selection.
    pub(super) position: Option<usize>,
    /// Sorted by action and selector.
    pub(super) selections: &'a [ClusterSelection],
}

impl CallerCluster<'_> {
    fn is_selected(&self, action: AccessAction, selector: &ClusterSelector) -> Option<bool> {
        let key = (action, selector);
        let at = self.selections.binary_search_by_key(&key, |one| (one.action, &one.selector));
        self.selections.get(at.ok()?)?.contains(self.position?)
    }
}

type CallerWithCluster<'a> = (&'a Caller, &'a CallerCluster<'a>);

/// Whether `rule` of `policy` matches the caller and `operation`.
pub(super) fn rule(
    policy: &PolicyName,
    rule: &AccessRule,
    caller: CallerWithCluster<'_>,
    operation: &Operation<'_>,
) -> Tristate {
    let from = || match caller.0.address {
        Some(ip) => match_unauthenticated(rule, ip).into(),
        None if caller.0.is_proxied => match_proxied(rule, caller),
        None => any_of(rule.from.as_deref(), |entry| match_caller(entry, rule.action, caller)),
    };
    let to = || any_of(rule.to.as_deref(), |entry| match_operation(entry, operation));
    let when = || {
        rule.when.as_ref().map_or(Tristate::Yes, |when| holds(when, rule.action, policy, operation))
    };
    all_of([&from, &to, &when])
}

/// Whether `operation` needs the `check`. In doubt, it does.
pub(super) fn needs_check(
    check: &causeway_model::ExternalCheck,
    operation: &Operation<'_>,
) -> bool {
    let matches = |entry: &OperationMatch| match_operation(entry, operation);
    any_of(check.to.as_deref(), matches) >= Tristate::Maybe
        && check
            .except
            .as_deref()
            .unwrap_or_default()
            .iter()
            .all(|entry| matches(entry) != Tristate::Yes)
}

/// Short-circuiting AND.
fn all_of<const N: usize>(parts: [&dyn Fn() -> Tristate; N]) -> Tristate {
    Tristate::all(parts.into_iter().map(|part| part()))
}

/// Whether any entry matches. An absent list matches everything.
fn any_of<T>(entries: Option<&[T]>, holds: impl Fn(&T) -> Tristate) -> Tristate {
    entries.map_or(Tristate::Yes, |entries| Tristate::any(entries.iter().map(holds)))
}

/// Whether the callers of `rule` include the one at `ip`, whose identity is unknown. An
/// unspecified `ip` could be any address of its family.
fn match_unauthenticated(rule: &AccessRule, ip: IpAddr) -> bool {
    let denies = rule.action == AccessAction::Deny;
    let is_match = |entry: &CallerMatch| match entry.cidr() {
        Some(_) if entry.has_identity() && !denies => false,
        Some(cidr) if ip.is_unspecified() => denies || cidr.is_everything() && cidr.contains(ip),
        Some(cidr) => cidr.contains(ip),
        None => denies,
    };
    rule.from.as_deref().map_or(denies, |entries| entries.iter().any(is_match))
}

/// Whether the callers of `rule` include an unknown pod in the cluster of the proxy `caller`.
fn match_proxied(rule: &AccessRule, caller: CallerWithCluster<'_>) -> Tristate {
    let entries = rule.from.as_deref();
    if rule.action == AccessAction::Deny {
        return any_of(entries, |entry| match_cluster(entry, rule.action, caller));
    }
    let names_proxy = |entry: &&CallerMatch| {
        let account = entry.service_account().map(ToString::to_string);
        let name = account.or(entry.spiffe_id().map(ToString::to_string));
        name.is_some_and(|name| !name.ends_with('*'))
    };
    let named = entries.unwrap_or_default().iter().filter(names_proxy);
    Tristate::any(named.map(|entry| match_caller(entry, rule.action, caller)))
}

fn match_caller(
    entry: &CallerMatch,
    action: AccessAction,
    (caller, cluster): CallerWithCluster<'_>,
) -> Tristate {
    let (namespace, account) = match &caller.role {
        SpiffeRole::Workload { namespace, account } => {
            (Some(namespace.as_str()), Some(account.as_str()))
        }
        SpiffeRole::Gateway(_) | SpiffeRole::Forwarder(_) | SpiffeRole::Other => (None, None),
    };
    // An identity without a namespace or account matches no pattern for them.
    let named = |pattern: Option<&NamePattern>, name: Option<&str>| {
        pattern.is_none_or(|pattern| name.is_some_and(|name| pattern.matches(name)))
    };
    let certain = entry.spiffe_id().is_none_or(|id| id.matches(&caller.id))
        && named(entry.namespace(), namespace);
    let account = match (entry.service_account(), account) {
        (None, _) => Tristate::Yes,
        (Some(_), None) => Tristate::No,
        (Some(pattern), Some(label)) => pattern.matches(label).map_or(Tristate::Maybe, Into::into),
    };
    let client = match_client(entry, action, caller);
    match_cluster(entry, action, (caller, cluster)).min(account).min(client).min(certain.into())
}

/// Matches the network of `entry` with the client for which an authenticated `caller` calls.
fn match_client(entry: &CallerMatch, action: AccessAction, caller: &Caller) -> Tristate {
    let Some(network) = entry.cidr() else { return Tristate::Yes };
    match (caller.client, entry.has_identity()) {
        (Some(client), true) => network.contains(client.ip).into(),
        // an ingress of an earlier release does not name its clients
        (None, true) => Tristate::Maybe,
        (Some(client), false) => {
            (action == AccessAction::Deny && client.is_denied_by(network)).into()
        }
        (None, false) => Tristate::No,
    }
}

fn match_path(pattern: &PathPattern, path: &RequestPath) -> Tristate {
    Tristate::of(pattern.matches(path), || pattern.matches_leniently(path))
}

/// Whether a pattern of `entry` does not match all `readings` alike.
pub(super) fn distinguishes(entry: &OperationMatch, readings: &PathReadings) -> bool {
    let methods = entry.grpc().unwrap_or_default().iter().map(|method| method.paths());
    entry.paths().unwrap_or_default().iter().chain(methods).any(|pattern| {
        let normal = match_path(pattern, readings.normal());
        readings.iter().any(|reading| match_path(pattern, reading) != normal)
    })
}

/// Matches the fields of `entry` that are about the caller's cluster.
fn match_cluster(
    entry: &CallerMatch,
    action: AccessAction,
    (caller, cluster): CallerWithCluster<'_>,
) -> Tristate {
    let domain = caller.id.trust_domain().as_str();
    let has_domain = entry.trust_domain().is_none_or(|pattern| pattern.matches(domain));
    let labels = entry.cluster_selector().map_or(Tristate::Yes, |selector| {
        cluster.is_selected(action, selector).map_or(Tristate::Maybe, Into::into)
    });
    let cluster = match (entry.cluster(), cluster.name) {
        (None, _) => Tristate::Yes,
        (Some(_), None) => Tristate::Maybe,
        (Some(pattern), Some(cluster)) => pattern.matches(cluster.as_str()).into(),
    };
    cluster.min(labels).min(has_domain.into())
}

fn match_operation(entry: &OperationMatch, operation: &Operation<'_>) -> Tristate {
    let port = || any_of(entry.ports(), |port| (port.0 == operation.port()).into());
    let Operation::Request { request, .. } = operation else {
        let needs_request = entry.hosts().is_some()
            || entry.methods().is_some()
            || entry.paths().is_some()
            || entry.grpc().is_some();
        return port().min(if needs_request { Tristate::Maybe } else { Tristate::Yes });
    };
    let host =
        || entry.hosts().map_or(Tristate::Yes, |patterns| match_hosts(patterns, &request.hosts()));
    let method = || any_of(entry.methods(), |name| match_method(name, request.method));
    let place = |paths: &PathPattern| match request.readings() {
        Some(readings) => Tristate::of(readings.iter().all(|path| paths.matches(path)), || {
            readings.iter().any(|path| paths.matches_leniently(path))
        }),
        None if request.is_path_unknown() => Tristate::Maybe,
        None => Tristate::No,
    };
    let path = || any_of(entry.paths(), place);
    let grpc = || {
        any_of(entry.grpc(), |called| match place(called.paths()) {
            // gRPC requires POST, but some servers also accept other methods.
            Tristate::Yes if request.method != Method::POST => Tristate::Maybe,
            truth => truth,
        })
    };
    all_of([&port, &host, &method, &path, &grpc])
}

/// All hosts in the request must match for a definite result, because the application may use any
/// of them.
fn match_hosts(patterns: &[AccessHostPattern], hosts: &[&str]) -> Tristate {
    let is_match = |host: &&str| patterns.iter().any(|pattern| pattern.matches(host));
    let readable = !hosts.is_empty() && !hosts.contains(&"");
    Tristate::of(readable && hosts.iter().all(is_match), || !readable || hosts.iter().any(is_match))
}

/// Methods are case-sensitive (RFC 9110 section 9.1), but some applications ignore case.
fn match_method(name: &MethodName, method: &Method) -> Tristate {
    let name = name.as_str();
    let method = method.as_str();
    Tristate::of(name == method, || name.eq_ignore_ascii_case(method))
}

fn holds(
    conditions: &AccessConditions,
    action: AccessAction,
    policy: &PolicyName,
    operation: &Operation<'_>,
) -> Tristate {
    let Operation::Request { request, .. } = operation else { return Tristate::Maybe };
    let token_claims = request.claims_for(policy);
    let favourable = Tristate::from(action == AccessAction::Allow);
    let claims = conditions.claims().map(|(name, values)| match request.pending {
        Some(pending) if pending.contains_token() => favourable,
        _ => match_claim(token_claims, name.as_str(), values),
    });
    let headers = conditions.headers().map(|(name, values)| match request.pending {
        Some(pending) if pending.contains(name.as_str()) => favourable,
        _ => match_header(request.headers, name.as_str(), values),
    });
    Tristate::all(claims.chain(headers))
}

fn match_claim(claims: &Claims, name: &str, patterns: &[ValuePattern]) -> Tristate {
    let values = claims.get(name).map_or(&[][..], Vec::as_slice);
    values.iter().any(|value| patterns.iter().any(|pattern| pattern.matches(value))).into()
}

/// Matches a header's values. An application may use any line or list element (RFC 9110 section
/// 5.3), so the result is `Yes` only if all lines match, and `Maybe` if any part does.
fn match_header(headers: &HeaderMap, name: &str, patterns: &[ValuePattern]) -> Tristate {
    let meant = |value: &str| patterns.iter().any(|pattern| pattern.matches(value));
    let mut lines = headers.get_all(name).iter().peekable();
    if lines.peek().is_none() {
        return Tristate::No;
    }
    let mut all = true;
    let mut one = false;
    for line in lines {
        match line.to_str() {
            Ok(text) => {
                let whole = meant(text.trim());
                all &= whole;
                one |= whole || text.split(',').any(|part| meant(part.trim()));
            }
            // A value that is not ASCII text cannot be compared.
            Err(_) => (all, one) = (false, true),
        }
    }
    Tristate::of(all, || one)
}
