//! Converts VirtualServices to routes.
//!
//! `condition.rs` and `paths.rs` convert matches, `order.rs` preserves rule precedence, and the
//! other files convert actions. `ingress.rs` builds the routes for Gateways.

mod audience;
mod backend;
mod condition;
mod destination;
mod filters;
mod gateway_api;
mod http_rule;
mod ingress;
mod order;
mod paths;
mod pattern;
mod retry;

use crate::ConversionContext;
use crate::document::ConvertedDocument;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use crate::gateway::IstioGateways;
use crate::mesh_config::{VIRTUAL_SERVICE_EXPORT, export_to};
use crate::object::ManifestObject;
use audience::RouteAudience;
use backend::backends;
use causeway_model::ServiceName;
use causeway_model::route::Route;
use condition::{ConvertedMatch, MatchCondition};
use filters::abort_filter;
use http_rule::{IstioHttpRule, http_rules};
use order::arrange;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// A `tcp` rule for one port, or for all.
struct IstioTcpRule {
    port: Option<u16>,
    action: Map<String, Value>,
}

/// Service ports and their rules. An empty set means all ports.
type PortRules = (BTreeSet<u16>, Vec<Value>);

/// Converts `object` to routes and adds their services to `routed`.
pub(crate) fn convert(
    object: &ManifestObject<'_>,
    context: &ConversionContext<'_>,
    gateways: &IstioGateways<'_>,
    routed: &mut BTreeSet<ServiceName>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<ConvertedDocument> {
    let mut spec = UnreadFields::new(object.spec(), "spec", findings);
    let names = spec.texts("gateways", findings).unwrap_or_else(|| vec!["mesh"]);
    let mut documents = Vec::new();
    if findings.is_refused() {
        return documents;
    }
    for name in &names {
        let audience = RouteAudience::new(name, object.namespace);
        let mut own = ObjectFindings::of(object);
        documents.extend(match audience.gateway.map(|key| gateways.get(&key)) {
            None => mesh_routes(object, spec.clone(), context, routed, &mut own),
            Some(Some(listeners)) => {
                let route =
                    ingress::IngressRoute { name: object.name, audience, listeners, context };
                route.convert(spec.clone(), &mut own)
            }
            Some(None) => {
                let advice = "this Gateway is missing from the files, or was not converted";
                let report = if names.len() > 1 {
                    ObjectFindings::leave_out
                } else {
                    ObjectFindings::refuse
                };
                report(&mut own, "spec.gateways", name, advice);
                Vec::new()
            }
        });
        findings.list.extend(own.list);
    }
    documents
}

/// The routes for sidecars.
fn mesh_routes(
    object: &ManifestObject<'_>,
    mut spec: UnreadFields<'_>,
    context: &ConversionContext<'_>,
    routed: &mut BTreeSet<ServiceName>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<ConvertedDocument> {
    let namespace = object.namespace;
    let parents = parents(&mut spec, object, context, routed, findings);
    let http = http_rules(&mut spec, RouteAudience { namespace, gateway: None }, context, findings);
    let tcp = spec.items("tcp", findings);
    let tcp: Vec<_> = tcp
        .into_iter()
        .flat_map(|(path, value)| tcp_rules(value, &path, namespace, context, findings))
        .collect();
    if let Some(visible) = export_to(&mut spec, &context.mesh[VIRTUAL_SERVICE_EXPORT], findings) {
        findings.leave_out("spec.exportTo", &visible, "routes apply to all clients in the cluster");
    }
    let advice = "TLS connections are not inspected: they follow a route without matches";
    spec.leave_out_rest(advice, findings);
    let scopes = scopes(&http, &tcp, &parents, context, findings);
    let documents = documents(object.name, &scopes, &parents, context);
    documents.iter().for_each(|document| findings.validate::<Route>("route", &document.spec));
    if findings.is_refused() {
        return Vec::new();
    }
    routed.extend(parents);
    documents
}

/// Resolves `hosts` to services.
fn parents(
    spec: &mut UnreadFields<'_>,
    object: &ManifestObject<'_>,
    context: &ConversionContext<'_>,
    routed: &BTreeSet<ServiceName>,
    findings: &mut ObjectFindings<'_>,
) -> BTreeSet<ServiceName> {
    let path = spec.path_of("hosts");
    let mut parents = BTreeSet::new();
    let hosts = spec.texts("hosts", findings).unwrap_or_default();
    for (index, host) in hosts.iter().enumerate() {
        let path = format!("{path}[{index}]");
        let value = Value::from(*host);
        let has_gateway = !object.spec()["gateways"][1].is_null();
        let service = context.inventory.resolve_host(host, object.namespace);
        // `example.com` has the same form as `SERVICE.NAMESPACE`
        let may_be_domain = service.as_ref().is_some_and(|service| {
            host.trim_end_matches('.').split('.').count() == 2
                && service.namespace().as_str() != object.namespace
                && !context.inventory.services.contains_key(service)
        });
        if may_be_domain {
            let meaning = if has_gateway { "a domain of the Gateway" } else { "SERVICE.NAMESPACE" };
            let note = format!("no such Service is in the files: it was read as {meaning}");
            findings.note(&path, &value, note);
        }
        if has_gateway && may_be_domain {
            continue;
        }
        match service {
            None if has_gateway => {}
            Some(service) if routed.contains(&service) => {
                let advice = "another VirtualService in the files has this host, and Istio uses \
                    only one of them: merge their rules";
                findings.refuse(&path, &value, advice);
            }
            Some(service) => {
                parents.insert(service);
            }
            None => findings.leave_out(
                &path,
                &value,
                "routes apply only to mesh services: list each service",
            ),
        }
    }
    if parents.is_empty() && !findings.is_refused() {
        findings.refuse(&path, &hosts, "none of the hosts is a mesh service");
    }
    parents
}

/// Converts a `tcp` rule, once for each port that it matches.
fn tcp_rules(
    value: &Value,
    path: &str,
    namespace: &str,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<IstioTcpRule> {
    let mut fields = UnreadFields::new(value, path, findings);
    let mut ports = Vec::new();
    for (path, one) in fields.items("match", findings) {
        let mut one = UnreadFields::new(one, &path, findings);
        ports.push(one.number("port", findings).and_then(|port| u16::try_from(port).ok()));
        one.refuse_rest("routes cannot match on this: write this route by hand", findings);
    }
    if ports.is_empty() {
        ports.push(None);
    }
    let backends = backends(&mut fields, namespace, context, findings);
    fields.refuse_rest("unknown field", findings);
    let mut action = backends.policy;
    action.insert("backendRefs".to_owned(), backends.refs.into());
    ports.into_iter().map(|port| IstioTcpRule { port, action: action.clone() }).collect()
}

/// Groups the rules by matched port, with one more group for all other ports.
fn scopes(
    http: &[IstioHttpRule],
    tcp: &[IstioTcpRule],
    parents: &BTreeSet<ServiceName>,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<PortRules> {
    let conditions = || http.iter().flat_map(|rule| &rule.conditions);
    let named = conditions()
        .filter_map(|condition| condition.port)
        .chain(tcp.iter().filter_map(|one| one.port));
    let named: BTreeSet<u16> = named.collect();
    let mut scopes = Vec::new();
    for port in &named {
        let rules = match tcp.iter().find(|one| one.port == Some(*port)) {
            Some(one) => vec![Value::Object(one.action.clone())],
            None => rules(http, Some(*port), findings),
        };
        scopes.push((BTreeSet::from([*port]), rules));
    }
    let all = tcp.iter().find(|one| one.port.is_none());
    let has_others = conditions().any(|condition| condition.port.is_none());
    if all.is_some() && !http.is_empty() {
        findings.refuse(
            "spec.tcp",
            &Value::Null,
            "specify its port (match[].port): the http rules apply to all other ports",
        );
    }
    if all.is_none() && !has_others {
        return scopes;
    }
    let rules = all
        .map_or_else(|| rules(http, None, findings), |one| vec![Value::Object(one.action.clone())]);
    if named.is_empty() {
        return vec![(BTreeSet::new(), rules)];
    }
    let known: Option<Vec<Vec<u16>>> =
        parents.iter().map(|parent| context.inventory.ports(parent)).collect();
    if known.is_none() {
        let advice = "some rules apply to one port and some to all others, so the Service ports \
            must be known: add the Services to the files";
        findings.refuse("spec.hosts", &parents, advice);
    }
    let others: BTreeSet<u16> =
        known.into_iter().flatten().flatten().filter(|port| !named.contains(port)).collect();
    if !others.is_empty() {
        scopes.push((others, rules));
    }
    scopes
}

/// Builds the route rules for `port`, or for the ports that no rule matches on.
fn rules(
    http: &[IstioHttpRule],
    port: Option<u16>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<Value> {
    let is_meant = |condition: &&MatchCondition| condition.port.is_none() || condition.port == port;
    let conditions = http.iter().enumerate().flat_map(|(index, rule)| {
        rule.conditions.iter().filter(is_meant).map(move |condition| (index, condition.clone()))
    });
    let conditions: Vec<(usize, MatchCondition)> = conditions.collect();
    let Some(groups) = arrange(&conditions) else {
        let advice = format!(
            "its rules need more than {} matches in a route: split it into several services",
            Route::MAX_MATCHES
        );
        findings.refuse("spec.http", &http.len(), advice);
        return Vec::new();
    };
    let mut rules = Vec::new();
    let mut names = BTreeSet::new();
    for group in groups {
        let rewriting =
            group.rule.and_then(|index| http.get(index)).filter(|rule| rule.prefix.is_some());
        let known = |one: &ConvertedMatch, rule: &IstioHttpRule| {
            rule.conditions.iter().any(|condition| condition.test.path == one.path)
        };
        if let Some(rule) =
            rewriting.filter(|rule| !group.matches.iter().all(|one| known(one, rule)))
        {
            let advice = "another rule matches paths below this prefix, and a route would rewrite \
                those differently: write this route by hand";
            findings.refuse(&format!("{}.rewrite.uri", rule.path), &rule.prefix, advice);
        }
        let not_found = || Map::from_iter([("filters".to_owned(), json!([abort_filter(404)]))]);
        let mut rule = group
            .rule
            .and_then(|index| http.get(index))
            .map_or_else(not_found, |rule| rule.action.clone());
        // A rule can appear twice, but names must be unique.
        if rule
            .get("name")
            .and_then(Value::as_str)
            .is_some_and(|name| !names.insert(name.to_owned()))
        {
            rule.remove("name");
        }
        if !group.matches.iter().all(ConvertedMatch::is_any) {
            let matches: Vec<Value> = group.matches.iter().map(ConvertedMatch::to_json).collect();
            rule.insert("matches".to_owned(), matches.into());
        }
        rules.push(Value::Object(rule));
    }
    rules
}

/// Builds one route per port group and namespace, because a Route object covers services in its own
/// namespace.
fn documents(
    name: &str,
    scopes: &[PortRules],
    parents: &BTreeSet<ServiceName>,
    context: &ConversionContext<'_>,
) -> Vec<ConvertedDocument> {
    let namespaces: BTreeSet<&str> =
        parents.iter().map(|parent| parent.namespace().as_str()).collect();
    let mut documents = Vec::new();
    for namespace in namespaces {
        for (ports, rules) in scopes {
            let mut refs = Vec::new();
            for parent in parents.iter().filter(|parent| parent.namespace().as_str() == namespace) {
                let own = context.inventory.ports(parent);
                let has = |port: &&u16| own.as_ref().is_none_or(|own| own.contains(port));
                if ports.is_empty() {
                    refs.push(json!({ "name": parent }));
                }
                refs.extend(
                    ports.iter().filter(has).map(|port| json!({ "name": parent, "port": port })),
                );
            }
            let name = match ports.first() {
                Some(port) if scopes.len() > 1 => format!("{name}-{port}"),
                _ => name.to_owned(),
            };
            if !refs.is_empty() {
                let spec = json!({ "parentRefs": refs, "rules": rules });
                documents.push(ConvertedDocument::new("Route", &name, namespace, spec));
            }
        }
    }
    documents
}

#[cfg(test)]
mod tests;
