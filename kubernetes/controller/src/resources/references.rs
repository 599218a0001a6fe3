//! Resolves what a route refers to in the Kubernetes cluster: port names, backends and filters.
//!
//! Does no I/O. A bad reference does not reject the route, because its previous version would then
//! stay in effect. As the Gateway API specifies, only the requests that depend on the reference
//! fail.

#[cfg(test)]
mod tests;

use super::gateway_api::{MULTICLUSTER, is_parent, percent};
use super::grants::{GrantTarget, ReferenceGrants};
use super::translate::ObjectRejection;
use crate::kinds::{SourceForm, SourceKind};
use crate::object_key::ObjectKey;
use crate::pods::DeclaredServices;
use causeway_documents::kubernetes::items;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The references of a route that are not usable, for its status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnresolvedRefs {
    /// Why a parent was left out, by its index among the parents that are services.
    pub(crate) parents: BTreeMap<usize, String>,
    /// The first backend or filter that was left out.
    pub(crate) backend: Option<ObjectRejection>,
}

/// A route with only usable references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResolvedRoute {
    pub(crate) spec: Value,
    pub(crate) unresolved: UnresolvedRefs,
}

/// What the references of one route are resolved against.
pub(crate) struct RouteResolver<'a> {
    pub(crate) source: &'a SourceKind,
    pub(crate) namespace: &'a str,
    /// `None` until Services are listed.
    pub(crate) services: Option<&'a DeclaredServices>,
    pub(crate) grants: &'a ReferenceGrants,
    /// Set for a route of a Gateway, which has no default backend.
    pub(crate) find_port: Option<&'a FindPort<'a>>,
    /// Whether a ServiceImport backend gets `clusterset`, which releases before 0.3 cannot store.
    pub(crate) marks_imports: bool,
}

/// Returns the port to call for a port of a backend, or why there is none.
pub(crate) type FindPort<'a> = dyn Fn(&GrantTarget<'_>, u16) -> Result<u16, String> + 'a;

/// The result depends on objects that are not listed yet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NotListedError;

/// The first problem that was found.
type FirstProblem = Option<ObjectRejection>;

impl RouteResolver<'_> {
    pub(crate) fn resolve(&self, spec: &Value) -> Result<ResolvedRoute, NotListedError> {
        let mut spec = spec.clone();
        let mut unresolved = UnresolvedRefs::default();
        if self.source.form == SourceForm::GatewayRoute
            && let Some(Value::Array(parents)) = spec.get_mut("parentRefs")
        {
            unresolved.parents = self.resolve_parents(parents)?;
        }
        for rule in items(spec.get_mut("rules")) {
            self.resolve_rule(rule, &mut unresolved.backend)?;
        }
        Ok(ResolvedRoute { spec, unresolved })
    }

    /// Replaces port names by numbers, and removes the parents that have no such port.
    fn resolve_parents(
        &self,
        parents: &mut Vec<Value>,
    ) -> Result<BTreeMap<usize, String>, NotListedError> {
        let mut unresolved = BTreeMap::new();
        let services = std::mem::take(parents).into_iter().filter(is_parent);
        for (index, mut parent) in services.enumerate() {
            if let Some(name) = parent["sectionName"].as_str() {
                match self.named_port(&parent, name, self.services.ok_or(NotListedError)?) {
                    Ok(port) => parent["port"] = port.into(),
                    Err(message) => {
                        unresolved.insert(index, message);
                        continue;
                    }
                }
            }
            parents.push(parent);
        }
        Ok(unresolved)
    }

    fn named_port(
        &self,
        parent: &Value,
        port: &str,
        all: &DeclaredServices,
    ) -> Result<u16, String> {
        let GrantTarget { namespace, name, .. } = self.target(parent);
        let key = ObjectKey::new(namespace, name);
        let service = format!("Service {namespace}/{name}");
        let Some(ports) = all.get(&key).map(|service| &service.port_names) else {
            return Err(format!("sectionName {port}: this cluster has no {service}; use port"));
        };
        let Some(&number) = ports.get(port) else {
            let names: Vec<&str> = ports.keys().map(String::as_str).collect();
            let remedy = match names.as_slice() {
                [] => "use port".to_owned(),
                names => format!("use one of: {}", names.join(", ")),
            };
            return Err(format!("sectionName {port}: {service} has no such port; {remedy}"));
        };
        match parent.get("port") {
            Some(given) if given != number => Err(format!(
                "sectionName {port} is port {number} of {service}, not {given}; remove one of them"
            )),
            _ => Ok(number),
        }
    }

    /// Removes unusable backends and fails their share of the requests.
    fn resolve_rule(
        &self,
        rule: &mut Value,
        problem: &mut FirstProblem,
    ) -> Result<(), NotListedError> {
        let mut failing = if self.resolve_filters(rule, problem)? { 0.0 } else { 100.0 };
        if let Some(Value::Array(backends)) = rule.get_mut("backendRefs") {
            let count = backends.len();
            let total = weight(backends);
            for mut backend in std::mem::take(backends) {
                if self.is_usable(&mut backend, problem)?
                    && self.resolve_filters(&mut backend, problem)?
                {
                    backends.push(backend);
                }
            }
            // A Route with only weights of 0 is left to the registry, which rejects it.
            if backends.len() < count || (count > 0 && self.source.form == SourceForm::GatewayRoute)
            {
                let usable = weight(backends);
                if usable > 0.0 {
                    failing = percent(total - usable, total).max(failing);
                } else {
                    backends.clear();
                    failing = 100.0;
                }
            }
        }
        let redirects =
            items(rule.get_mut("filters")).any(|filter| filter["type"] == "RequestRedirect");
        if self.find_port.is_some() && !redirects && rule["backendRefs"][0].is_null() {
            failing = 100.0;
        }
        if failing > 0.0 {
            self.fail(rule, failing);
        }
        Ok(())
    }

    /// Removes unusable filters of a rule or backend. False if requests must not pass without them.
    fn resolve_filters(
        &self,
        owner: &mut Value,
        problem: &mut FirstProblem,
    ) -> Result<bool, NotListedError> {
        let Some(Value::Array(filters)) = owner.get_mut("filters") else { return Ok(true) };
        let mut may_pass = true;
        for mut filter in std::mem::take(filters) {
            if filter["type"] == "ExtensionRef" {
                let message =
                    "ExtensionRef filters are not supported: remove the filter".to_owned();
                problem.get_or_insert(ObjectRejection::new("invalid-kind", message));
                may_pass = false;
                continue;
            }
            let is_optional = filter.get("externalAuth").is_none();
            let path =
                if is_optional { "/requestMirror/backendRef" } else { "/externalAuth/backendRef" };
            match filter
                .pointer_mut(path)
                .map_or(Ok(true), |backend| self.is_usable(backend, problem))?
            {
                true => filters.push(filter),
                false => may_pass &= is_optional,
            }
        }
        Ok(may_pass)
    }

    fn is_usable(
        &self,
        backend: &mut Value,
        problem: &mut FirstProblem,
    ) -> Result<bool, NotListedError> {
        let target = self.target(backend);
        let GrantTarget { group, kind, namespace, name } = target;
        if !matches!((group, kind), ("", "Service") | (MULTICLUSTER, "ServiceImport")) {
            let message =
                format!("{kind} {name} cannot be a backend: use a Service or ServiceImport");
            problem.get_or_insert(ObjectRejection::new("invalid-kind", message));
            return Ok(false);
        }
        let allowed =
            self.grants.allow(self.source, self.namespace, &target).ok_or(NotListedError)?;
        if !allowed {
            let message = format!(
                "no ReferenceGrant allows {kind} {namespace}/{name} as a backend: create one in \
                 namespace {namespace}, from group {}, kind {}, namespace {}",
                self.source.group, self.source.kind, self.namespace
            );
            problem.get_or_insert(ObjectRejection::new("ref-not-permitted", message));
            return Ok(false);
        }
        let port = serde_json::from_value(backend["port"].clone()).unwrap_or(0);
        let found = self.find_port.map(|find| find(&target, port));
        if self.marks_imports && kind == "ServiceImport" {
            backend["clusterset"] = true.into();
        }
        let Some(found) = found else { return Ok(true) };
        match found.clone() {
            Ok(port) => backend["port"] = port.into(),
            Err(why) => _ = problem.get_or_insert(ObjectRejection::new("backend-not-found", why)),
        }
        Ok(found.is_ok())
    }

    fn target<'a>(&'a self, reference: &'a Value) -> GrantTarget<'a> {
        let text = |field: &str| reference.get(field).and_then(Value::as_str);
        let name = text("name").unwrap_or_default();
        let (name, namespace) = match self.source.form {
            SourceForm::GatewayRoute => (name, text("namespace").unwrap_or(self.namespace)),
            _ => name.split_once('.').unwrap_or((name, self.namespace)),
        };
        let group = text("group").filter(|group| *group != "core").unwrap_or_default();
        GrantTarget { group, kind: text("kind").unwrap_or("Service"), namespace, name }
    }

    /// Fails `percent` of the requests of a rule.
    fn fail(&self, rule: &mut Value, percent: f64) {
        let abort = match self.source.kind {
            "GRPCRoute" => json!({ "percent": percent, "grpcStatus": "unavailable" }),
            _ => json!({ "percent": percent, "statusCode": 500 }),
        };
        let Some(rule) = rule.as_object_mut() else { return };
        if let Value::Array(filters) = rule.entry("filters").or_insert_with(|| json!([])) {
            // A rule can have only one such filter.
            filters.retain(|filter| filter.get("faultInjection").is_none());
            filters.push(json!({ "faultInjection": { "abort": abort } }));
        }
    }
}

fn weight(backends: &[Value]) -> f64 {
    backends.iter().map(|backend| backend["weight"].as_f64().unwrap_or(1.0)).sum()
}
