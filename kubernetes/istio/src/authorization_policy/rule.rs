//! Converts an AuthorizationPolicy rule to access policy rules.

use super::caller::{CallerFields, account_caller, intersect, namespace_caller, principal};
use super::claims::{self, RequiredValues, claim_name, reject_patterns};
use super::operation::{IstioOperation, operation, service_ports};
use super::{NO_NEGATION, RuleContext};
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Advice for an empty source.
const EMPTY_SOURCE: &str = "specify principals, namespaces or requestPrincipals";

/// Clients that match any of `callers` (all if `None`) and have a token with `claims`.
#[derive(Clone, Debug, Default)]
struct IstioSource {
    callers: Option<Vec<CallerFields>>,
    claims: RequiredValues,
}

/// Accumulates the conditions of a rule.
struct AccessRuleBuilder {
    sources: Vec<IstioSource>,
    operations: Vec<IstioOperation>,
    headers: RequiredValues,
}

/// What an Istio rule without a source admits: also clients without a sidecar.
pub(super) fn every_client() -> Value {
    json!([{ "trustDomain": "*" }, { "cidr": "0.0.0.0/0" }, { "cidr": "::/0" }])
}

/// Converts the rule at `path`. Returns no rules if it can never match.
pub(super) fn rules(
    value: &Value,
    path: &str,
    scope: &RuleContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<Value> {
    let mut fields = UnreadFields::new(value, path, findings);
    let from = fields.items("from", findings);
    let to = fields.items("to", findings);
    let when = fields.items("when", findings);
    fields.refuse_rest("unknown field", findings);
    let mut parts = AccessRuleBuilder {
        sources: Vec::new(),
        operations: Vec::new(),
        headers: RequiredValues::new(),
    };
    if from.is_empty() {
        parts.sources.push(IstioSource::default());
    }
    for (path, item) in from {
        parts.sources.extend(source(item, &path, scope, findings));
    }
    if to.is_empty() {
        parts.operations.push(IstioOperation::default());
    }
    for (path, item) in to {
        parts.operations.extend(operation(item, &path, scope, findings));
    }
    for (path, item) in when {
        parts.restrict(item, &path, scope, findings);
    }
    parts.finish(scope)
}

/// Converts an item of `from`, with one source for each set of required claims.
fn source(
    value: &Value,
    path: &str,
    scope: &RuleContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<IstioSource> {
    let mut item = UnreadFields::new(value, path, findings);
    let fields = item.fields("source", findings);
    item.refuse_rest("unknown field", findings);
    let Some(mut fields) = fields else {
        findings.refuse(path, value, EMPTY_SOURCE);
        return Vec::new();
    };
    let mut sources = vec![IstioSource::default()];
    let mut named = false;
    for name in ["principals", "namespaces", "serviceAccounts", "requestPrincipals"] {
        let path = fields.path_of(name);
        if let Some(values) = fields.texts(name, findings) {
            named = true;
            sources = narrow(&sources, name, &values, scope).unwrap_or_else(|advice| {
                findings.refuse(&path, &values, advice);
                Vec::new()
            });
        }
    }
    for (name, path, value) in fields.rest() {
        let address = name.to_ascii_lowercase().contains("ipblocks");
        let advice = if address {
            "access policies match clients by identity, not by address: use principals or \
             namespaces"
        } else {
            NO_NEGATION
        };
        findings.refuse(&path, value, advice);
    }
    if !named && !findings.is_refused() {
        findings.refuse(path, value, EMPTY_SOURCE);
    }
    sources
}

/// Restricts `sources` to those whose Istio field `name` has one of `values`.
fn narrow(
    sources: &[IstioSource],
    name: &str,
    values: &[&str],
    scope: &RuleContext<'_>,
) -> Result<Vec<IstioSource>, String> {
    let settings = &scope.settings;
    if name == "requestPrincipals" {
        let mut found: Vec<IstioSource> = Vec::new();
        for value in values {
            let wanted = claims::principal(value, scope.issuers)?;
            for source in sources {
                let mut one = source.clone();
                if wanted.iter().all(|(name, values)| {
                    let values: Vec<&str> = values.iter().map(String::as_str).collect();
                    claims::add(&mut one.claims, name, &values)
                }) {
                    found.push(one);
                }
            }
        }
        return Ok(found);
    }
    let read = |value: &&str| match name {
        "principals" => principal(value, settings),
        "namespaces" => namespace_caller(value, settings),
        _ => account_caller(value, scope.namespace, settings),
    };
    let wanted: Vec<CallerFields> = values.iter().map(read).collect::<Result<_, _>>()?;
    let mut found = Vec::new();
    for source in sources {
        let callers = match &source.callers {
            None => wanted.clone(),
            Some(known) => {
                let pairs = known
                    .iter()
                    .flat_map(|one| wanted.iter().map(move |other| intersect(one, other)));
                pairs.filter_map(Result::transpose).collect::<Result<_, _>>()?
            }
        };
        if !callers.is_empty() {
            found.push(IstioSource { callers: Some(callers), claims: source.claims.clone() });
        }
    }
    Ok(found)
}

impl AccessRuleBuilder {
    /// Adds a `when` condition.
    fn restrict(
        &mut self,
        value: &Value,
        path: &str,
        scope: &RuleContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let mut fields = UnreadFields::new(value, path, findings);
        let key = fields.text("key", findings).unwrap_or_default();
        let path = fields.path_of("values");
        let values = fields.texts("values", findings);
        fields.refuse_rest(NO_NEGATION, findings);
        let Some(values) = values else {
            findings.refuse(&path, value, "specify the values");
            return;
        };
        if let Err(advice) = self.add(key, &values, scope) {
            findings.refuse(&path, &json!({ key: values }), advice);
        }
    }

    fn add(&mut self, key: &str, values: &[&str], scope: &RuleContext<'_>) -> Result<(), String> {
        let source = match key {
            "source.principal" => Some("principals"),
            "source.namespace" => Some("namespaces"),
            "source.serviceAccount" => Some("serviceAccounts"),
            "request.auth.principal" => Some("requestPrincipals"),
            _ => None,
        };
        if let Some(name) = source {
            self.sources = narrow(&self.sources, name, values, scope)?;
            return Ok(());
        }
        if key == "destination.port" {
            let ports = service_ports(values, scope)?;
            self.operations.retain_mut(|operation| operation.restrict(&ports));
            return Ok(());
        }
        if let Some(header) =
            key.strip_prefix("request.headers[").and_then(|rest| rest.strip_suffix(']'))
        {
            reject_patterns(values)?;
            if !claims::add(&mut self.headers, &header.to_ascii_lowercase(), values) {
                self.sources.clear();
            }
            return Ok(());
        }
        let claim = match key {
            "request.auth.audiences" => Some("aud".to_owned()),
            "request.auth.presenter" => Some("azp".to_owned()),
            _ => key.strip_prefix("request.auth.claims").and_then(claim_name),
        };
        let claim = claim.ok_or(
            "access policies do not support this condition: remove it if the others are enough",
        )?;
        reject_patterns(values)?;
        self.sources.retain_mut(|source| claims::add(&mut source.claims, &claim, values));
        Ok(())
    }

    fn finish(self, scope: &RuleContext<'_>) -> Vec<Value> {
        if self.operations.is_empty() {
            return Vec::new();
        }
        let to: Option<Vec<Value>> = self.operations.iter().map(IstioOperation::to_json).collect();
        // Emit one rule for all callers that need the same claims.
        let mut by_claims: BTreeMap<RequiredValues, Option<Vec<CallerFields>>> = BTreeMap::new();
        for IstioSource { callers, claims } in self.sources {
            let known = by_claims.entry(claims).or_insert_with(|| Some(Vec::new()));
            *known = known.take().zip(callers).map(|(known, callers)| [known, callers].concat());
        }
        let rule = |(claims, callers): (RequiredValues, Option<Vec<CallerFields>>)| {
            let mut rule = Map::from_iter([("action".to_owned(), scope.action().into())]);
            let from = callers.map(|callers| json!(callers));
            // a deny rule without `from` covers every client already
            let from = if scope.denies { from } else { from.or_else(|| Some(every_client())) };
            rule.extend(from.map(|from| ("from".to_owned(), from)));
            rule.extend(to.clone().map(|to| ("to".to_owned(), to.into())));
            let when = [("claims", claims), ("headers", self.headers.clone())]
                .into_iter()
                .filter(|(_, values)| !values.is_empty());
            let when: Map<String, Value> =
                when.map(|(name, values)| (name.to_owned(), json!(values))).collect();
            if !when.is_empty() {
                rule.insert("when".to_owned(), Value::Object(when));
            }
            Value::Object(rule)
        };
        by_claims.into_iter().map(rule).collect()
    }
}
