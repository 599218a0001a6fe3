//! Which fields of documents take a name, and of what.
//!
//! The warnings are made from this table, and a test compares it with the schemas: every field that
//! holds text has a row here, or a title that [`NON_NAME_TITLES`] lists.

use super::NameKind;

/// A field that takes a name.
#[derive(Clone, Copy, Debug)]
pub(in crate::admin) struct NameField {
    /// The kind of document.
    pub(super) kind: &'static str,
    /// Where it is: `spec.rules[].backendRefs[].name`.
    pub(super) path: &'static str,
    pub(super) name_kind: NameKind,
    /// What an unknown name has for a consequence.
    pub(super) effect: &'static str,
}

const fn field(
    kind: &'static str,
    path: &'static str,
    name_kind: NameKind,
    effect: &'static str,
) -> NameField {
    NameField { kind, path, name_kind, effect }
}

const POLICY: &str = "AccessPolicy";
const ROUTE: &str = "Route";
const RULE_MATCHES_NOTHING: &str = "this part of the rule matches nobody";
const ROUTE_UNUSED: &str = "nobody follows this part of the route";

pub(in crate::admin) static FIELDS: &[NameField] = &[
    field("Service", "metadata.name", NameKind::New, ""),
    field(POLICY, "metadata.name", NameKind::New, ""),
    field(POLICY, "spec.service", NameKind::LocalService, "the policy protects nothing"),
    field(POLICY, "spec.rules[].from[].spiffeId", NameKind::Identity, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].trustDomain", NameKind::TrustDomain, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].cluster", NameKind::Cluster, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].namespace", NameKind::CallerNamespace, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].serviceAccount", NameKind::Account, RULE_MATCHES_NOTHING),
    field(ROUTE, "metadata.name", NameKind::New, ""),
    field(ROUTE, "spec.parentRefs[].name", NameKind::Service, "the route changes nothing"),
    field(ROUTE, "spec.parentRefs[].from[].namespace", NameKind::CallerNamespace, ROUTE_UNUSED),
    field(ROUTE, "spec.parentRefs[].from[].serviceAccount", NameKind::Account, ROUTE_UNUSED),
    field(ROUTE, "spec.rules[].backendRefs[].name", NameKind::Service, "requests that are sent there fail"),
    field(
        ROUTE,
        "spec.rules[].backendRefs[].cluster",
        NameKind::Cluster,
        "requests that are sent there fail",
    ),
    field(
        ROUTE,
        "spec.rules[].filters[].requestMirror.backendRef.name",
        NameKind::Service,
        "no copy is sent",
    ),
    field(
        ROUTE,
        "spec.rules[].filters[].requestMirror.backendRef.cluster",
        NameKind::Cluster,
        "no copy is sent",
    ),
    field(
        ROUTE,
        "spec.rules[].backendRefs[].filters[].requestMirror.backendRef.name",
        NameKind::Service,
        "no copy is sent",
    ),
    field(
        ROUTE,
        "spec.rules[].backendRefs[].filters[].requestMirror.backendRef.cluster",
        NameKind::Cluster,
        "no copy is sent",
    ),
    field("Export", "metadata.name", NameKind::LocalService, "nothing is offered until it exists"),
    field(
        "Export",
        "spec.to[]",
        NameKind::Cluster,
        "nobody else is offered the service until that cluster is linked",
    ),
    field("Link", "metadata.name", NameKind::New, ""),
    field("Link", "spec.mergeNamespaces[]", NameKind::Namespace, "nothing is merged there"),
    field("Attestor", "metadata.name", NameKind::New, ""),
    // names of the platform, which are not known here
    field("Attestor", "spec.allow[].namespace", NameKind::New, ""),
    field("Attestor", "spec.allow[].serviceAccount", NameKind::New, ""),
    field("Attestor", "spec.allow[].identity", NameKind::New, ""),
    // a service comes into being when the first workload joins that may serve it
    field("Attestor", "spec.allow[].services[]", NameKind::New, ""),
];

/// Titles that schemas give to text which names nothing of the mesh.
#[cfg(test)]
pub(super) const NON_NAME_TITLES: &[&str] = &[
    "HTTP method",
    "JSON Web Key Set",
    "NAME: list of values",
    "address",
    "audience",
    "certificates",
    "cookie name",
    "duration",
    "gRPC method",
    "gRPC service",
    "gRPC status",
    "header name",
    "header or parameter name",
    "host",
    "host name",
    "https URI",
    "id or name",
    "issuer",
    "key set",
    "method",
    "origin",
    "name in logs",
    "path",
    "port",
    "token",
    "value",
];
