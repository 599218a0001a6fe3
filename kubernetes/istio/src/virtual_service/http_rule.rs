//! Reads the `http` rules.

use super::audience::RouteAudience;
use super::backend::backends;
use super::condition::{MatchCondition, PrefixUse, conditions};
use super::filters::FilterBuilder;
use super::retry;
use crate::ConversionContext;
use crate::document::label;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::Label;
use serde_json::{Map, Value};

/// An `http` rule.
pub(super) struct IstioHttpRule {
    pub(super) path: String,
    pub(super) conditions: Vec<MatchCondition>,
    /// The replacement for the matched prefix, if any.
    pub(super) prefix: Option<Value>,
    /// The route rule, without `matches`.
    pub(super) action: Map<String, Value>,
}

pub(super) fn http_rules(
    spec: &mut UnreadFields<'_>,
    audience: RouteAudience<'_>,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<IstioHttpRule> {
    let own = spec.items("http", findings).into_iter().filter(|(_, rule)| audience.uses_rule(rule));
    own.map(|(path, value)| rule(value, &path, audience, context, findings)).collect()
}

fn rule(
    value: &Value,
    path: &str,
    audience: RouteAudience<'_>,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> IstioHttpRule {
    let namespace = audience.namespace;
    let mut fields = UnreadFields::new(value, path, findings);
    let prefixes = match value.pointer("/rewrite/uri") {
        Some(_) => PrefixUse::Rewrite,
        None => PrefixUse::Match,
    };
    let alternatives = fields.items("match", findings);
    let all = alternatives.is_empty().then(MatchCondition::default);
    let given = alternatives
        .into_iter()
        .filter(|(_, value)| audience.uses_match(value))
        .flat_map(|(path, value)| conditions(value, &path, prefixes, findings));
    let conditions: Vec<MatchCondition> = given.chain(all).collect();

    let mut action = Map::new();
    let mut filters = FilterBuilder::default();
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
    filters.redirect(&mut fields, audience, findings);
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
