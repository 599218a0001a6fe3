//! Translates the routes of Gateways, and keeps the results until something in them changes.

use super::backends::{BackendIndex, BackendKey, BackendPort};
use super::cache::IngressObjects;
use super::condition_reason::{ConditionReason, UnmetReason, condition};
use super::objects::{RULES, RouteObject};
use super::refusal::{FAULT, GatewayOwnership, refusal};
use crate::kinds::SourceKind;
use crate::object_key::ObjectKey;
use crate::resources::gateway_api::translate_rule;
use crate::resources::grants::GrantTarget;
use crate::resources::object_status::StatusCondition;
use crate::resources::references::RouteResolver;
use crate::resources::route_spec::label;
use causeway_documents::kubernetes::items;
use causeway_model::ingress::{IngressEntry, RouteEntry};
use causeway_model::{Defaults, Route, format};
use causeway_policy::route::check_route;
use serde_json::{Map, Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

/// The fields that [`RULES`] may set. None of them names a backend, which would need a grant.
const EXTENSIONS: [&str; 11] = [
    "adaptiveConcurrency",
    "circuitBreaker",
    FAULT,
    "hedge",
    "maxBodyBytes",
    "outlierDetection",
    "rateLimit",
    "retry",
    "sessionAffinity",
    "sessionPersistence",
    "timeouts",
];

/// The keys of the listeners that a route is attached to, by ingress.
pub(super) type RouteAttachments = BTreeMap<Arc<str>, Vec<Arc<str>>>;

/// A route with what it is translated against.
pub(super) struct RouteInput<'a> {
    pub(super) objects: &'a IngressObjects,
    pub(super) backends: &'a BackendIndex<'a>,
    pub(super) kind: &'static SourceKind,
    pub(super) key: &'a ObjectKey,
    pub(super) route: &'a RouteObject,
    pub(super) attachments: RouteAttachments,
}

pub(super) struct RouteTranslation {
    /// The key of its entries.
    pub(super) key: Arc<str>,
    /// Its entry for each of the `attachments`. An invalid route has none, or a [`refusal`].
    pub(super) entries: Vec<Arc<str>>,
    /// Why it is invalid.
    pub(super) error: Option<String>,
    pub(super) resolved_refs: StatusCondition,
    pub(super) attachments: RouteAttachments,
    /// Each with the result of [`BackendIndex::mesh_port`].
    pub(super) backends: Vec<(BackendKey, Result<BackendPort, String>)>,
    uid: Option<String>,
    source: Arc<str>,
    grants_version: u64,
}

impl RouteInput<'_> {
    pub(super) fn is_unchanged(&self, old: &RouteTranslation) -> bool {
        (&old.source, &old.attachments) == (&self.route.source, &self.attachments)
            && old.uid == self.route.metadata.uid
            && old.grants_version == self.objects.grants_version
            && old.backends.iter().all(|(key, port)| self.backends.mesh_port(key) == *port)
    }

    /// `None` until grants are listed.
    pub(super) fn translate(self) -> Option<RouteTranslation> {
        let backends = RefCell::new(Vec::new());
        let find_port = |to: &GrantTarget<'_>, port| {
            let service = ObjectKey::new(to.namespace, to.name);
            let key = BackendKey { is_import: to.kind != "Service", service, port };
            let found = self.backends.mesh_port(&key);
            backends.borrow_mut().push((key, found.clone()));
            found.map(|port| port.number)
        };
        let ObjectKey { namespace, name } = self.key;
        let source = self.kind;
        let grants = &self.objects.grants;
        let resolver = RouteResolver {
            source,
            namespace,
            services: None,
            grants,
            find_port: Some(&find_port),
            marks_imports: self.objects.quotas.defaults >= Defaults::V0_3,
        };
        let mut spec: Value = serde_json::from_str(&self.route.source).ok()?;
        if spec["rules"][0].is_null() {
            spec["rules"] = json!([{}]);
        }
        let resolved = resolver.resolve(&spec).ok()?;
        let backends = backends.take();
        let (entries, error) =
            match self.rules(resolved.spec, &spec).and_then(|rules| self.entries(&rules)) {
                Ok(entries) => (entries, None),
                Err(error) => {
                    let refusal = refusal(&spec, self.ownership());
                    let entries = refusal.and_then(|rules| self.entries(&rules).ok());
                    (entries.unwrap_or_default(), Some(error.to_string()))
                }
            };
        Some(RouteTranslation {
            key: format!("{} {namespace}/{name}", source.kind).into(),
            entries,
            error,
            resolved_refs: match resolved.unresolved.backend {
                Some(problem) => {
                    StatusCondition::unmet("ResolvedRefs", &problem.reason, &problem.message)
                }
                None => condition("ResolvedRefs", self.missing_tls(&backends).as_ref()),
            },
            backends,
            uid: self.route.metadata.uid.clone(),
            source: self.route.source.clone(),
            grants_version: self.objects.grants_version,
            attachments: self.attachments,
        })
    }

    /// Reports a backend that would get requests without the TLS that it expects.
    fn missing_tls(
        &self,
        backends: &[(BackendKey, Result<BackendPort, String>)],
    ) -> Option<UnmetReason> {
        if !["HTTPRoute", "GRPCRoute"].contains(&self.kind.kind) {
            return None;
        }
        let lacks_policy = |port: &BackendPort| port.lacks_tls_policy;
        let (key, _) = backends.iter().find(|(_, port)| port.as_ref().is_ok_and(lacks_policy))?;
        let ObjectKey { namespace, name } = &key.service;
        let message = format!(
            "port {} of {namespace}/{name} has an appProtocol with TLS, but gets plain requests: \
             create a BackendTLSPolicy for it",
            key.port
        );
        Some((ConditionReason::UnsupportedProtocol, message))
    }

    fn ownership(&self) -> GatewayOwnership {
        let is_own = |ingress: &Arc<str>| ingress.rsplit('.').next() == Some(&*self.key.namespace);
        match self.attachments.keys().all(is_own) {
            true => GatewayOwnership::Own,
            false => GatewayOwnership::Foreign,
        }
    }

    /// Translates the rules of the resolved `spec`, and adds the fields of [`RULES`].
    fn rules(&self, mut spec: Value, original: &Value) -> Result<Value, Box<dyn Error>> {
        let namespace = &self.key.namespace;
        let extensions = extensions(&spec).map_err(|why| format!("annotation {RULES}: {why}"))?;
        for (index, rule) in items(spec.get_mut("rules")).enumerate() {
            let own = rule["name"].as_str().and_then(|name| extensions.get(name));
            translate_rule(rule, namespace);
            if let Some(retry) = rule.get_mut("retry").and_then(Value::as_object_mut) {
                // the Gateway API's default (GEP-3388)
                retry.insert("budget".to_owned(), json!({ "minPerSecond": 10 }));
            }
            for (field, value) in extensions.get("*").into_iter().chain(own).flatten() {
                rule[field] = value.clone();
            }
            if rule["rateLimit"]["per"] == "client" {
                return Err("rateLimit.per: client needs a mesh identity: use perAddress".into());
            }
            inject_fault(rule, &original["rules"][index]);
        }
        Ok(spec)
    }

    fn entries(&self, spec: &Value) -> Result<Vec<Arc<str>>, Box<dyn Error>> {
        let ObjectKey { namespace, name } = self.key;
        let protocol = self.kind.kind.trim_end_matches("Route").to_lowercase();
        let created =
            self.route.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        let hostnames = spec["hostnames"].as_array().cloned().unwrap_or_default();
        let entry = |(ingress, listeners): (&Arc<str>, &Vec<Arc<str>>)| {
            let route: Route = serde_json::from_value(json!({
                "parentRefs": [{ "name": ingress }], "hostnames": hostnames, "rules": spec["rules"]
            }))?;
            check_route(&route).pop().map_or(Ok(()), Err)?;
            // the format of 0.2.0 lacks `clusterset` and `maxBodyBytes`
            let earlier: Route = serde_json::from_value(format::in_version(4, || json!(route)))?;
            let entry = IngressEntry::Route(RouteEntry {
                name: format!("{}-{protocol}.{namespace}", label(name)).parse()?,
                created: created.unsigned_abs(),
                listeners: listeners.as_slice().into(),
                clusterset_spec: (route != earlier).then(|| route.into()),
                spec: earlier.into(),
            });
            Ok(serde_json::to_string(&entry)?.into())
        };
        self.attachments.iter().map(entry).collect()
    }
}

/// Moves a rule's [`FAULT`] to its filters. The failure for an invalid reference takes precedence.
fn inject_fault(rule: &mut Value, original: &Value) {
    let Some(fault) = rule.as_object_mut().and_then(|rule| rule.remove(FAULT)) else { return };
    let mut filters = rule["filters"].as_array().cloned().unwrap_or_default();
    let aborts_all = fault.get("headers").is_none()
        && fault
            .get("abort")
            .is_some_and(|abort| abort["percent"].as_f64().is_none_or(|percent| percent >= 100.0));
    match filters.iter_mut().find_map(|filter| filter.get_mut(FAULT)) {
        None => filters.push(json!({ FAULT: fault })),
        Some(failure) if aborts_all && original["backendRefs"][0].is_null() => *failure = fault,
        Some(_) => {}
    }
    rule["filters"] = filters.into();
}

/// The further fields of rules, by their name or `*`.
fn extensions(spec: &Value) -> Result<BTreeMap<String, Map<String, Value>>, String> {
    let all: BTreeMap<String, Map<_, _>> =
        serde_json::from_str(spec[RULES].as_str().unwrap_or("{}")).map_err(|error| {
            format!("{error}: expected a JSON object with the fields for each rule")
        })?;
    for (name, fields) in &all {
        let mut rules = spec["rules"].as_array().into_iter().flatten();
        if name != "*" && !rules.any(|rule| rule["name"] == *name) {
            return Err(format!("no rule has the name {name:?}: name one, or use * for all"));
        }
        if let Some(field) = fields.keys().find(|field| !EXTENSIONS.contains(&field.as_str())) {
            return Err(format!("unknown field {field:?}: expected {}", EXTENSIONS.join(", ")));
        }
    }
    Ok(all)
}
