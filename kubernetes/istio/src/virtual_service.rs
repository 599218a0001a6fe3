//! Converts VirtualServices to routes.
//!
//! `condition.rs` and `paths.rs` convert matches, `order.rs` preserves rule precedence, and the
//! other files convert actions.

mod backend;
mod condition;
mod destination;
mod filters;
mod order;
mod paths;
mod pattern;
mod retry;

use crate::ConversionContext;
use crate::document::{ConvertedDocument, label};
use crate::fields::{UnreadFields, validation_error};
use crate::finding::ObjectFindings;
use crate::object::ManifestObject;
use backend::backends;
use causeway_model::route::Route;
use causeway_model::{Label, ServiceName};
use condition::{ConvertedMatch, MatchCondition, PrefixUse, conditions};
use filters::{FilterBuilder, abort_filter};
use order::arrange;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// An `http` rule.
struct IstioHttpRule {
    path: String,
    conditions: Vec<MatchCondition>,
    /// The replacement for the matched prefix, if any.
    prefix: Option<Value>,
    /// The route rule, without `matches`.
    action: Map<String, Value>,
}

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
    routed: &mut BTreeSet<ServiceName>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<ConvertedDocument> {
    let namespace = object.namespace;
    let mut spec = UnreadFields::new(object.spec(), "spec", findings);
    gateways(&mut spec, findings);
    if findings.is_refused() {
        return Vec::new();
    }
    let parents = parents(&mut spec, namespace, context, routed, findings);
    let http: Vec<_> = spec
        .items("http", findings)
        .into_iter()
        .map(|(path, value)| rule(value, &path, namespace, context, findings))
        .collect();
    let tcp = spec.items("tcp", findings);
    let tcp: Vec<_> = tcp
        .into_iter()
        .flat_map(|(path, value)| tcp_rules(value, &path, namespace, context, findings))
        .collect();
    for (name, path, value) in spec.rest() {
        match name {
            "exportTo" if *value == json!(["*"]) => {}
            "exportTo" => {
                findings.leave_out(&path, value, "routes apply to all clients in the cluster")
            }
            _ => findings.leave_out(
                &path,
                value,
                "TLS connections are not inspected: they follow a route without matches",
            ),
        }
    }
    let scopes = scopes(&http, &tcp, &parents, context, findings);
    let documents = documents(object.name, &scopes, &parents, context);
    for document in &documents {
        if findings.is_refused() {
            return Vec::new();
        }
        if let Some(mistake) = validation_error::<Route>(&document.spec) {
            findings.refuse(
                "spec",
                &Value::Null,
                format!("the resulting route is invalid: {mistake}"),
            );
        }
    }
    if findings.is_refused() {
        return Vec::new();
    }
    routed.extend(parents);
    documents
}

fn gateways(spec: &mut UnreadFields<'_>, findings: &mut ObjectFindings<'_>) {
    let Some(gateways) = spec.texts("gateways", findings) else { return };
    let path = spec.path_of("gateways");
    if !gateways.contains(&"mesh") {
        let advice = "it is for ingress gateways, which the chart lacks: keep this gateway, \
            or use an HTTPRoute with your ingress controller";
        findings.refuse(&path, &gateways, advice);
    } else if gateways.len() > 1 {
        findings.leave_out(
            &path,
            &gateways,
            "routes apply only to traffic within the mesh: keep this object for the other gateways",
        );
    }
}

/// Resolves `hosts` to services.
fn parents(
    spec: &mut UnreadFields<'_>,
    namespace: &str,
    context: &ConversionContext<'_>,
    routed: &BTreeSet<ServiceName>,
    findings: &mut ObjectFindings<'_>,
) -> BTreeSet<ServiceName> {
    let (path, mut parents) = (spec.path_of("hosts"), BTreeSet::new());
    let hosts = spec.texts("hosts", findings).unwrap_or_default();
    for (index, host) in hosts.iter().enumerate() {
        let (path, value) = (format!("{path}[{index}]"), Value::from(*host));
        match context.inventory.resolve_host(host, namespace) {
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

fn rule(
    value: &Value,
    path: &str,
    namespace: &str,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> IstioHttpRule {
    let mut fields = UnreadFields::new(value, path, findings);
    let prefixes = match value.pointer("/rewrite/uri") {
        Some(_) => PrefixUse::Rewrite,
        None => PrefixUse::Match,
    };
    let alternatives = fields.items("match", findings);
    let all = alternatives.is_empty().then(MatchCondition::default);
    let given = alternatives
        .into_iter()
        .flat_map(|(path, value)| conditions(value, &path, prefixes, findings));
    let conditions: Vec<MatchCondition> = given.chain(all).collect();

    let (mut action, mut filters) = (Map::new(), FilterBuilder::default());
    if let Some(name) =
        fields.text("name", findings).map(label).filter(|name| name.parse::<Label>().is_ok())
    {
        action.insert("name".to_owned(), name.into());
    }
    let headers = fields.path_of("headers");
    if let Some(value) = fields.take("headers") {
        filters.headers(value, &headers, findings);
    }
    let backends = backends(&mut fields, namespace, context, findings);
    if let Some((path, value)) = &backends.headers {
        filters.headers(value, path, findings);
    }
    filters.rewrite(&mut fields, &conditions, findings);
    filters.redirect(&mut fields, findings);
    filters.direct_response(&mut fields, findings);
    filters.cors(&mut fields, findings);
    filters.fault(&mut fields, findings);
    filters.mirrors(&mut fields, namespace, context, findings);
    retry::limits(&mut fields, &mut action, findings);
    for (name, path, value) in fields.rest() {
        match name {
            "delegate" => {
                findings.refuse(&path, value, "inline the rules of the delegate VirtualService")
            }
            _ => findings.leave_out(&path, value, "Causeway has no equivalent"),
        }
    }
    if backends.refs.is_empty() && !filters.responds_directly && !findings.is_refused() {
        findings.refuse(
            path,
            value,
            "it has no destination: add route, redirect or directResponse",
        );
    }
    if !backends.refs.is_empty() {
        action.insert("backendRefs".to_owned(), backends.refs.into());
    }
    if !filters.list.is_empty() {
        action.insert("filters".to_owned(), filters.list.into());
    }
    action.extend(backends.policy);
    IstioHttpRule { path: path.to_owned(), conditions, prefix: filters.prefix, action }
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
    let (mut rules, mut names) = (Vec::new(), BTreeSet::new());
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
