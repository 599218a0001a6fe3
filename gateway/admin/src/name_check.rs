//! Checks that names in requests and documents exist, and suggests the closest match.
//!
//! Unknown names are accepted so that resources can be configured in any order; [`NameChecker`]
//! produces an [`ApiWarning`] for them. `name_check/fields.rs` lists the document fields that hold
//! names, and `name_check/known.rs` looks up existing names.

pub(crate) mod federation;
mod fields;
mod known;
mod ports;
mod selectors;
mod stored;
#[cfg(test)]
mod tests;

use crate::scope::NamespaceScope;
use crate::wildcard::wildcard_matches;
use causeway_api::ApiWarning;
use causeway_gateway_state::GatewayState;
use causeway_model::SpiffeId;
use causeway_runtime::suggest::{closest_name, did_you_mean, is_typo};
use fields::{FIELDS, NameField, ROUTE_PARENT};
use known::{KnownNames, MAX_CANDIDATES};
use serde_json::Value;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of closest-match lookups per request. Each compares thousands of names.
const MAX_COMPARISONS: u32 = 50;
/// Longer names get no suggestion. A comparison needs memory for the product of both lengths.
const MAX_COMPARED_LEN: usize = 512;

/// The kind of object that a field or argument refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NameKind {
    /// An object that is created by naming it, or that is external to the mesh.
    New,
    /// A local or imported service.
    Service,
    /// A local service, or `*.NAMESPACE` for all services in a namespace.
    LocalService,
    /// This cluster or a linked one. May contain one `*` wildcard.
    Cluster,
    /// The labels of this cluster or a linked one.
    Selector,
    /// A service namespace.
    Namespace,
    /// The namespace in a caller's identity. May contain one `*` wildcard.
    CallerNamespace,
    /// The service account in a caller's identity. May contain one `*` wildcard.
    Account,
    /// A workload identity: `NAMESPACE/ACCOUNT` or a SPIFFE ID, where a trailing `/*` matches a
    /// prefix.
    Identity,
    /// A trust domain. May contain one `*` wildcard.
    TrustDomain,
    /// A region.
    Region,
    /// An availability domain.
    Zone,
    /// An exported service.
    Export,
    /// An access policy.
    AccessPolicy,
    /// A route.
    Route,
    /// An attestor.
    Attestor,
    /// The subject of a revocation.
    Revoked,
    /// The holder of an admin API credential.
    Credential,
}

impl NameKind {
    fn noun(self) -> &'static str {
        match self {
            Self::New => "name",
            Self::Service | Self::LocalService => "service",
            Self::Cluster => "cluster",
            Self::Namespace | Self::CallerNamespace => "namespace",
            Self::Selector => "cluster with the labels",
            Self::Account => "service account",
            Self::Identity => "workload with the identity",
            Self::TrustDomain => "trust domain",
            Self::Region => "region",
            Self::Zone => "zone",
            Self::Export => "export",
            Self::AccessPolicy => "access policy",
            Self::Route => "route",
            Self::Attestor => "attestor",
            Self::Revoked => "revocation",
            Self::Credential => "credential",
        }
    }
}

/// Whether each rule of the route `spec` names its own backends, or redirects.
fn needs_no_parent(spec: &Value) -> bool {
    let is_complete = |rule: &Value| {
        let mut filters = rule["filters"].as_array().into_iter().flatten();
        !rule["backendRefs"][0].is_null()
            || filters.any(|filter| {
                !filter["requestRedirect"].is_null() || !filter["faultInjection"]["abort"].is_null()
            })
    };
    spec["rules"].as_array().is_some_and(|rules| rules.iter().all(is_complete))
}

/// Checks names for one request.
pub(crate) struct NameChecker {
    state: GatewayState,
    known: KnownNames,
    scope: NamespaceScope,
    comparisons: Cell<u32>,
}

impl NameChecker {
    pub(super) fn new(state: &GatewayState) -> Self {
        Self::with_pending(state, Arc::default())
    }

    /// Like `new`, but also accepts the documents in `pending` (kind and name), which are being
    /// applied together.
    pub(super) fn with_pending(
        state: &GatewayState,
        pending: Arc<BTreeSet<(&'static str, String)>>,
    ) -> Self {
        Self {
            state: state.clone(),
            known: KnownNames::new(state, pending),
            scope: NamespaceScope::default(),
            comparisons: Cell::new(0),
        }
    }

    /// Neither checks nor suggests the names outside `scope`.
    pub(super) fn within(self, scope: &NamespaceScope) -> Self {
        Self { scope: scope.clone(), ..self }
    }

    fn is_visible(&self, name_kind: NameKind, name: &str) -> bool {
        use NameKind as Kind;
        let scope = &self.scope;
        match name_kind {
            _ if !scope.is_limited() => true,
            Kind::Service
            | Kind::LocalService
            | Kind::Export
            | Kind::AccessPolicy
            | Kind::Route => scope.contains_name(name),
            Kind::Namespace | Kind::CallerNamespace => scope.contains(name),
            Kind::Identity => match name.parse::<SpiffeId>() {
                Ok(identity) => scope.contains_identity(&identity),
                Err(_) => name.split_once('/').is_some_and(|(own, _)| scope.contains(own)),
            },
            Kind::Account | Kind::Attestor | Kind::Revoked | Kind::Credential => false,
            Kind::New | Kind::Cluster | Kind::Selector | Kind::TrustDomain => true,
            Kind::Region | Kind::Zone => true,
        }
    }

    /// Whether documents of `kind` refer to names that may not exist.
    fn has_references(kind: &str) -> bool {
        FIELDS.iter().any(|field| field.kind == kind && field.name_kind != NameKind::New)
    }

    /// Returns warnings for the names in a document of `kind`.
    pub(super) fn check_document(&self, kind: &str, name: &str, spec: &Value) -> Vec<ApiWarning> {
        let mut warnings = Vec::new();
        for field in
            FIELDS.iter().filter(|field| field.kind == kind && field.name_kind != NameKind::New)
        {
            let Some(path) = field.path.strip_prefix("spec.") else {
                let name = match (field.name_kind, name.split_once('.')) {
                    _ if spec["allNamespaces"] == true => continue,
                    (NameKind::CallerNamespace, Some((_, namespace))) => namespace,
                    _ => name,
                };
                warnings.extend(self.check(field.name_kind, field.path, name, field.effect));
                continue;
            };
            visit_strings(spec, path, "spec", None, &mut |path, value, parent| {
                if field.path == ROUTE_PARENT && needs_no_parent(spec) {
                    return warnings.extend(self.check_entry_name(path, value));
                }
                warnings.extend(self.check_field(field, path, value, parent));
            });
        }
        if kind == "Federation" {
            warnings.extend(federation::check_spec(&self.state.replica.catalog(), spec));
        }
        if kind == "AccessPolicy" {
            warnings.extend(self.check_denied_outsiders(spec));
            warnings.extend(self.check_policy_ports(spec));
        }
        warnings
    }

    /// Like [`check`](Self::check) for a caller's identity. Identities of linked clusters are not
    /// known here and are skipped.
    pub(super) fn check_caller(
        &self,
        path: &str,
        identity: &str,
        effect: &str,
    ) -> Option<ApiWarning> {
        let is_local = self.may_be_local(None, identity);
        is_local.then(|| self.check(NameKind::Identity, path, identity, effect)).flatten()
    }

    /// Checks the parent of a route that an ingress can use without a service of that name.
    fn check_entry_name(&self, path: &str, name: &str) -> Option<ApiWarning> {
        let effect = "the route applies only at an ingress that has an entry for that name";
        let warning = self.check(NameKind::Service, path, name, effect)?;
        let name = name.parse().ok();
        let statuses = self.state.telemetry.statuses();
        let mut entries = statuses.latest.values().flat_map(|one| one.status.route_parents.iter());
        (!entries.any(|entry| Some(entry) == name.as_ref())).then_some(warning)
    }

    fn check_field(
        &self,
        field: &NameField,
        path: &str,
        name: &str,
        parent: Option<&Value>,
    ) -> Option<ApiWarning> {
        let of_caller = matches!(
            field.name_kind,
            NameKind::CallerNamespace | NameKind::Account | NameKind::Identity
        );
        if of_caller && !self.may_be_local(parent, name) {
            return None;
        }
        self.check(field.name_kind, path, name, field.effect)
    }

    /// Whether a rule can match callers in this cluster. Callers in other clusters are not known
    /// here.
    fn may_be_local(&self, caller: Option<&Value>, name: &str) -> bool {
        let own = self.state.replica.node.cluster();
        let may_be = |field: &str, own: &str| {
            let pattern = caller.and_then(|caller| caller.get(field)).and_then(Value::as_str);
            pattern.is_none_or(|pattern| wildcard_matches(pattern, own))
        };
        let domain = name.strip_prefix("spiffe://").and_then(|id| id.split('/').next());
        may_be("cluster", own.name.as_str())
            && caller.is_none_or(|caller| caller.get("clusterSelector").is_none())
            && may_be("trustDomain", own.trust_domain.as_str())
            && domain.is_none_or(|domain| domain == own.trust_domain.as_str())
    }

    /// Returns a warning if `name`, found at `path`, is unknown. `effect` describes the
    /// consequence.
    pub(super) fn check(
        &self,
        name_kind: NameKind,
        path: &str,
        name: &str,
        effect: &str,
    ) -> Option<ApiWarning> {
        if name_kind == NameKind::Selector {
            return self.check_selector(path, name, effect);
        }
        if !self.is_visible(name_kind, name) || self.known.contains(name_kind, name) {
            return None;
        }
        if name_kind == NameKind::LocalService
            && let Some(imported) = self.check_imported(path, name, effect)
        {
            return Some(imported);
        }
        let candidates = self.candidates(name_kind, name);
        if !self.known.is_complete(name_kind)
            && !candidates.iter().any(|other| is_typo(name, other))
        {
            return None;
        }
        let closest = closest(name, &candidates);
        let message = format!(
            "there is no {} {name:?}{}: {effect}",
            name_kind.noun(),
            did_you_mean(closest.as_deref())
        );
        Some(warning("name-unknown", path, name, closest, message))
    }

    /// Returns a warning if the service `name` exists only in linked clusters.
    pub(super) fn check_imported(
        &self,
        path: &str,
        name: &str,
        effect: &str,
    ) -> Option<ApiWarning> {
        let clusters = if self.known.is_local(name) {
            Vec::new()
        } else {
            self.known.exporting_clusters(name)
        };
        let clusters = (!clusters.is_empty()).then(|| clusters.join(", "))?;
        let message = format!(
            "service {name} is not local but imported from {clusters}: {effect}; if you mean the \
             imported service, do this in {clusters}"
        );
        Some(warning("service-imported", path, name, None, message))
    }

    /// Returns the existing name closest to `name`.
    pub(super) fn closest(&self, name_kind: NameKind, name: &str) -> Option<String> {
        closest(name, &self.candidates(name_kind, name)).filter(|closest| closest != name)
    }

    /// Returns the names to compare `name` with, or none once the lookup limit is reached.
    fn candidates(&self, name_kind: NameKind, name: &str) -> Vec<String> {
        let count = self.comparisons.replace(self.comparisons.get().saturating_add(1));
        if count >= MAX_COMPARISONS || name.len() > MAX_COMPARED_LEN {
            return Vec::new();
        }
        let mut candidates = self.known.candidates(name_kind, name);
        candidates.retain(|candidate| self.is_visible(name_kind, candidate));
        candidates
    }
}

fn closest(name: &str, candidates: &[String]) -> Option<String> {
    closest_name(name, candidates.iter().take(MAX_CANDIDATES).map(String::as_str))
        .map(str::to_owned)
}

fn warning(
    reason: &str,
    path: &str,
    name: &str,
    closest: Option<String>,
    message: String,
) -> ApiWarning {
    ApiWarning {
        reason: reason.to_owned(),
        path: path.to_owned(),
        name: name.to_owned(),
        closest,
        message,
    }
}

/// Calls `found` for each string at `path` in `value`, with its location and its parent object.
fn visit_strings<'v>(
    value: &'v Value,
    path: &str,
    at: &str,
    parent: Option<&'v Value>,
    found: &mut impl FnMut(&str, &'v str, Option<&'v Value>),
) {
    if let Some(rest) = path.strip_prefix("[]") {
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            visit_strings(
                item,
                rest.trim_start_matches('.'),
                &format!("{at}[{index}]"),
                parent,
                found,
            );
        }
        return;
    }
    if path.is_empty() {
        if let Some(text) = value.as_str() {
            found(at, text, parent);
        }
        return;
    }
    let end = path.find(['.', '[']).unwrap_or(path.len());
    let (field, rest) = path.split_at(end);
    if let Some(inner) = value.get(field) {
        visit_strings(
            inner,
            rest.trim_start_matches('.'),
            &format!("{at}.{field}"),
            Some(value),
            found,
        );
    }
}
