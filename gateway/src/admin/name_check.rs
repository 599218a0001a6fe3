//! Names that requests and documents mention: whether what they name exists, and which name was
//! probably meant.
//!
//! A name that does not exist yet is accepted, so that things can be configured in any order.
//! [`NameChecker`] makes the [`ApiWarning`] that says so. `names/fields.rs` lists the fields of
//! documents that take a name, `names/known.rs` has the names that exist.

mod closest;
mod fields;
mod known;
#[cfg(test)]
mod tests;

use super::api::ApiWarning;
use crate::state::GatewayState;
use closest::{closest, is_typo};
use fields::{FIELDS, NameField};
use known::{KnownNames, wildcard_matches};
use serde_json::Value;
use std::cell::Cell;
use std::collections::BTreeSet;

/// For how many unknown names of one request the closest match is looked up: each is compared with thousands.
const MAX_COMPARISONS: u32 = 50;

/// What a field or an argument names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameKind {
    /// Something that comes into being with it, or that the mesh does not know.
    New,
    /// A service of this cluster or of a linked one.
    Service,
    /// A service of this cluster, or `*.NAMESPACE` for those of a namespace.
    LocalService,
    /// This cluster or a linked one; one `*` stands for any letters.
    Cluster,
    /// A namespace of services.
    Namespace,
    /// The namespace in a caller's identity; one `*` stands for any letters.
    CallerNamespace,
    /// The service account in a caller's identity; one `*` stands for any letters.
    Account,
    /// A workload's identity: a SPIFFE ID, with `/*` at its end all below it, or `NAMESPACE/ACCOUNT`.
    Identity,
    /// A trust domain; one `*` stands for any letters.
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
    /// Somebody whose certificates are revoked.
    Revoked,
    /// Whoever has a credential for the admin API.
    Credential,
}

impl NameKind {
    fn noun(self) -> &'static str {
        match self {
            Self::New => "name",
            Self::Service | Self::LocalService => "service",
            Self::Cluster => "cluster",
            Self::Namespace | Self::CallerNamespace => "namespace",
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

/// Looks names up for one request.
pub(super) struct NameChecker<'a> {
    hub: &'a GatewayState,
    known: KnownNames<'a>,
    comparisons: Cell<u32>,
}

impl<'a> NameChecker<'a> {
    pub(super) fn new(state: &'a GatewayState) -> Self {
        Self::with_pending(state, BTreeSet::new())
    }

    /// The same with what comes into being at the same time: kinds and names of documents.
    pub(super) fn with_pending(state: &'a GatewayState, pending: BTreeSet<(String, String)>) -> Self {
        Self { hub: state, known: KnownNames::new(state, pending), comparisons: Cell::new(0) }
    }

    /// Whether documents of `kind` mention names that may not exist.
    pub(super) fn has_references(kind: &str) -> bool {
        FIELDS.iter().any(|field| field.kind == kind && field.name_kind != NameKind::New)
    }

    /// What there is to say of the names in a document of `kind`.
    pub(super) fn check_document(&self, kind: &str, name: &str, spec: &Value) -> Vec<ApiWarning> {
        let mut warnings = Vec::new();
        for field in FIELDS.iter().filter(|field| field.kind == kind && field.name_kind != NameKind::New) {
            let Some(path) = field.path.strip_prefix("spec.") else {
                warnings.extend(self.check(field.name_kind, field.path, name, field.effect));
                continue;
            };
            visit_strings(spec, path, "spec", None, &mut |path, value, parent| {
                warnings.extend(self.check_field(field, path, value, parent));
            });
        }
        warnings
    }

    /// The same as [`check`](Self::warn) of an identity, which may be one of a linked cluster: who
    /// those are is not known here.
    pub(super) fn check_caller(&self, path: &str, identity: &str, effect: &str) -> Option<ApiWarning> {
        let is_local = self.may_be_local(None, identity);
        is_local.then(|| self.check(NameKind::Identity, path, identity, effect)).flatten()
    }

    fn check_field(
        &self,
        field: &NameField,
        path: &str,
        name: &str,
        parent: Option<&Value>,
    ) -> Option<ApiWarning> {
        let of_caller =
            matches!(field.name_kind, NameKind::CallerNamespace | NameKind::Account | NameKind::Identity);
        if of_caller && !self.may_be_local(parent, name) {
            return None;
        }
        self.check(field.name_kind, path, name, field.effect)
    }

    /// Whether a rule can mean callers of this cluster. Who those of others are is not known here.
    fn may_be_local(&self, caller: Option<&Value>, name: &str) -> bool {
        let own = self.hub.node.cluster();
        let may_be = |field: &str, own: &str| {
            let pattern = caller.and_then(|caller| caller.get(field)).and_then(Value::as_str);
            pattern.is_none_or(|pattern| wildcard_matches(pattern, own))
        };
        let domain = name.strip_prefix("spiffe://").and_then(|id| id.split('/').next());
        may_be("cluster", own.name.as_str())
            && may_be("trustDomain", own.trust_domain.as_str())
            && domain.is_none_or(|domain| domain == own.trust_domain.as_str())
    }

    /// What there is to say of `name`, which stands at `path`. `effect` is the consequence when nothing has it.
    pub(super) fn check(
        &self,
        name_kind: NameKind,
        path: &str,
        name: &str,
        effect: &str,
    ) -> Option<ApiWarning> {
        if self.known.contains(name_kind, name) {
            return None;
        }
        if name_kind == NameKind::LocalService
            && let Some(check_imported) = self.check_imported(path, name, effect)
        {
            return Some(check_imported);
        }
        let candidates = self.candidates(name_kind, name);
        if !self.known.is_complete(name_kind) && !candidates.iter().any(|other| is_typo(name, other)) {
            return None;
        }
        let closest = closest(name, candidates);
        let message = format!(
            "there is no {} {name:?}{}: {effect}",
            name_kind.noun(),
            did_you_mean(closest.as_deref())
        );
        Some(warning("name-unknown", path, name, closest, message))
    }

    /// What there is to say of a service `name` if only linked clusters have it.
    pub(super) fn check_imported(&self, path: &str, name: &str, effect: &str) -> Option<ApiWarning> {
        let clusters =
            if self.known.is_local(name) { Vec::new() } else { self.known.exporting_clusters(name) };
        let clusters = (!clusters.is_empty()).then(|| clusters.join(", "))?;
        let message = format!(
            "service {name} is not of this cluster, but imported from {clusters}: {effect}; if you mean the imported service, do this in \
             {clusters}"
        );
        Some(warning("service-imported", path, name, None, message))
    }

    /// The name that exists and that `name` probably stands for.
    pub(super) fn closest(&self, name_kind: NameKind, name: &str) -> Option<String> {
        closest(name, self.candidates(name_kind, name)).filter(|closest| closest != name)
    }

    /// Names to compare `name` with; none once that was done for many.
    fn candidates(&self, name_kind: NameKind, name: &str) -> Vec<String> {
        let count = self.comparisons.replace(self.comparisons.get().saturating_add(1));
        if count < MAX_COMPARISONS { self.known.candidates(name_kind, name) } else { Vec::new() }
    }
}

fn warning(reason: &str, path: &str, name: &str, closest: Option<String>, message: String) -> ApiWarning {
    ApiWarning { reason: reason.to_owned(), path: path.to_owned(), name: name.to_owned(), closest, message }
}

/// ` (did you mean "X"?)`
pub(super) fn did_you_mean(closest: Option<&str>) -> String {
    closest.map(|closest| format!(" (did you mean {closest:?}?)")).unwrap_or_default()
}

/// Calls `found` with each text at `path` in `value`, where it stands, and the mapping that it is a field of.
fn visit_strings<'v>(
    value: &'v Value,
    path: &str,
    at: &str,
    parent: Option<&'v Value>,
    found: &mut impl FnMut(&str, &'v str, Option<&'v Value>),
) {
    if let Some(rest) = path.strip_prefix("[]") {
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            visit_strings(item, rest.trim_start_matches('.'), &format!("{at}[{index}]"), parent, found);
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
        visit_strings(inner, rest.trim_start_matches('.'), &format!("{at}.{field}"), Some(value), found);
    }
}
