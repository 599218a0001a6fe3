//! Writes the rules of a mesh route as those of the Gateway API. What it lacks goes into an
//! annotation.

use crate::ConversionContext;
use crate::document::ConvertedDocument;
use causeway_model::ServiceName;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Within these, a route stays below the 128 matches that the API allows.
const MAX_RULES: usize = 16;
const MAX_MATCHES: usize = 8;

pub(super) struct GatewayRuleWriter<'a> {
    kind: &'static str,
    namespace: &'a str,
    context: &'a ConversionContext<'a>,
    /// For backends in other namespaces.
    pub(super) grants: Vec<ConvertedDocument>,
}

impl<'a> GatewayRuleWriter<'a> {
    pub(super) fn new(
        kind: &'static str,
        namespace: &'a str,
        context: &'a ConversionContext<'a>,
    ) -> Self {
        Self { kind, namespace, context, grants: Vec::new() }
    }

    /// The routes with `rules`, without parents. The order of their names decides between equally
    /// specific matches.
    pub(super) fn routes(
        &mut self,
        name: &str,
        rules: Vec<Value>,
    ) -> Result<Vec<ConvertedDocument>, String> {
        let mut rules: Vec<Value> = rules.into_iter().flat_map(split).collect();
        let is_split = rules.len() > MAX_RULES;
        let mut routes = Vec::new();
        for rules in rules.chunks_mut(MAX_RULES) {
            let mut extensions = Map::new();
            let mut names = BTreeSet::new();
            for (index, rule) in rules.iter_mut().enumerate() {
                let mut name = rule["name"].as_str().unwrap_or("rule").to_owned();
                while name == "rule" || !names.insert(name.clone()) {
                    name = format!("{name}-{index}");
                }
                rule["name"] = json!(name);
                let more = self.rule(rule)?;
                extensions.extend((!more.is_empty()).then(|| (name, more.into())));
            }
            let name = if is_split { &format!("{name:.50}-{:03}", routes.len() + 1) } else { name };
            let mut route =
                ConvertedDocument::new(self.kind, name, self.namespace, json!({ "rules": rules }));
            if !extensions.is_empty() {
                let text = format!("{:#}\n", Value::from(extensions));
                route.annotations.insert("causeway.mesh/rules".to_owned(), text.into());
            }
            routes.push(route);
        }
        Ok(routes)
    }

    /// Returns the fields for the annotation.
    fn rule(&mut self, rule: &mut Value) -> Result<Map<String, Value>, String> {
        let fields = rule.as_object_mut().map(std::mem::take).into_iter().flatten();
        let (standard, mut more): (Map<_, _>, Map<_, _>) = fields
            .partition(|(key, _)| ["name", "matches", "filters", "backendRefs"].contains(&&**key));
        *rule = standard.into();
        if let Some(Value::Array(filters)) = rule.get_mut("filters") {
            let faults = filters.extract_if(.., |filter| filter.get("faultInjection").is_some());
            more.extend(faults.filter_map(|fault| fault.as_object().cloned()).flatten());
        }
        items(rule, "matches").try_for_each(condition)?;
        self.filters(rule)?;
        for backend in items(rule, "backendRefs") {
            self.backend(backend)?;
            self.filters(backend)?;
        }
        Ok(more)
    }

    fn filters(&mut self, part: &mut Value) -> Result<(), String> {
        for filter in items(part, "filters") {
            let field = filter.as_object().and_then(|fields| fields.keys().next().cloned());
            filter["type"] = match field.as_deref().unwrap_or_default() {
                "cors" => "CORS".into(),
                "urlRewrite" => "URLRewrite".into(),
                other => other.replacen('r', "R", 1).into(),
            };
            let Some(mirror) = filter.get_mut("requestMirror") else { continue };
            self.backend(&mut mirror["backendRef"])?;
            let percent =
                mirror.as_object_mut().and_then(|fields| fields.remove("percent")?.as_f64());
            let parts = format!("{:.0}", percent.unwrap_or(100.0) * 1e4).parse::<u32>();
            mirror["fraction"] = json!({ "numerator": parts.ok(), "denominator": 1_000_000 });
        }
        Ok(())
    }

    fn backend(&mut self, backend: &mut Value) -> Result<(), String> {
        let service: ServiceName =
            serde_json::from_value(backend["name"].take()).map_err(|error| error.to_string())?;
        let name = service.service().as_str();
        let namespace = service.namespace().as_str();
        backend["name"] = name.into();
        if namespace != self.namespace {
            backend["namespace"] = namespace.into();
            let from = (self.kind, self.namespace);
            self.grants.push(ConvertedDocument::grant(from, ("Service", name), namespace));
        }
        if backend.get("port").is_none() {
            let generated = self.context.generated.borrow();
            let known = self.context.inventory.services.get(&service).map(|known| known.spec);
            let spec = known.or(generated.get(&service).map(|document| &document.spec));
            let Some([only]) = spec.and_then(|spec| spec["ports"].as_array()).map(Vec::as_slice)
            else {
                return Err(format!(
                    "the port of {service} is unknown: set destination.port, or add the Service to \
                     the files"
                ));
            };
            backend["port"] = only["port"].clone();
        }
        Ok(())
    }
}

fn items<'a>(object: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Repeats a rule that has too many matches. One that replaces a prefix can only have one.
fn split(mut rule: Value) -> Vec<Value> {
    let rewrites = items(&mut rule, "filters")
        .any(|filter| filter.pointer("/urlRewrite/path/replacePrefixMatch").is_some());
    let Some(Value::Array(matches)) = rule.get_mut("matches").map(Value::take) else {
        return vec![rule];
    };
    let part = |matches: &[Value]| {
        let mut part = rule.clone();
        part["matches"] = matches.into();
        part
    };
    matches.chunks(if rewrites { 1 } else { MAX_MATCHES }).map(part).collect()
}

fn condition(condition: &mut Value) -> Result<(), String> {
    for list in ["headers", "queryParams"] {
        let mut names = BTreeSet::new();
        for test in items(condition, list) {
            if !names.insert(test["name"].to_string()) {
                let name = &test["name"];
                return Err(format!("an HTTPRoute cannot test {name} twice: write it by hand"));
            }
            let pattern = match test["value"].as_str() {
                None => ".*",
                Some("") => "()",
                Some(_) => continue,
            };
            (test["type"], test["value"]) = ("RegularExpression".into(), pattern.into());
        }
    }
    Ok(())
}
