//! Table of the document fields that hold names.
//!
//! Warnings are generated from this table. A test compares it with the schemas: every string field
//! of a spec needs a row here, or a title listed in `NON_NAME_TITLES`.

use super::NameKind;

/// A document field that holds a name.
#[derive(Clone, Copy, Debug)]
pub(super) struct NameField {
    /// The kind of document.
    pub(super) kind: &'static str,
    /// Path of the field, such as `spec.rules[].backendRefs[].name`.
    pub(super) path: &'static str,
    pub(super) name_kind: NameKind,
    /// The consequence of an unknown name.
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
pub(super) const ROUTE_PARENT: &str = "spec.parentRefs[].name";
const EGRESS: &str = "EgressPolicy";
const CHECKS_FAIL: &str = "the requests that need this server fail";
const RULE_MATCHES_NOTHING: &str = "this part of the rule matches no caller";
const SELECTS_NOTHING: &str = "this entry selects no namespace";
const ROUTE_UNUSED: &str = "this part of the route applies to no caller";

pub(super) static FIELDS: &[NameField] = &[
    field(POLICY, "spec.service", NameKind::LocalService, "the policy protects nothing"),
    field(POLICY, "spec.rules[].from[].spiffeId", NameKind::Identity, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].trustDomain", NameKind::TrustDomain, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].cluster", NameKind::Cluster, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].clusterSelector", NameKind::Selector, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].namespace", NameKind::CallerNamespace, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.rules[].from[].serviceAccount", NameKind::Account, RULE_MATCHES_NOTHING),
    field(POLICY, "spec.namespaces.include[]", NameKind::CallerNamespace, SELECTS_NOTHING),
    field(POLICY, "spec.namespaces.exclude[]", NameKind::New, ""),
    field(ROUTE, ROUTE_PARENT, NameKind::Service, "the route has no effect"),
    field(ROUTE, "spec.parentRefs[].from[].namespace", NameKind::CallerNamespace, ROUTE_UNUSED),
    field(ROUTE, "spec.parentRefs[].from[].serviceAccount", NameKind::Account, ROUTE_UNUSED),
    field(
        ROUTE,
        "spec.rules[].backendRefs[].name",
        NameKind::Service,
        "requests sent to this backend fail",
    ),
    field(
        ROUTE,
        "spec.rules[].backendRefs[].cluster",
        NameKind::Cluster,
        "requests sent to this backend fail",
    ),
    field(
        ROUTE,
        "spec.rules[].filters[].requestMirror.backendRef.name",
        NameKind::Service,
        "no requests are mirrored",
    ),
    field(
        ROUTE,
        "spec.rules[].filters[].requestMirror.backendRef.cluster",
        NameKind::Cluster,
        "no requests are mirrored",
    ),
    field(
        ROUTE,
        "spec.rules[].backendRefs[].filters[].requestMirror.backendRef.name",
        NameKind::Service,
        "no requests are mirrored",
    ),
    field(
        ROUTE,
        "spec.rules[].backendRefs[].filters[].requestMirror.backendRef.cluster",
        NameKind::Cluster,
        "no requests are mirrored",
    ),
    field(POLICY, "spec.externalAuth.server.backendRef.name", NameKind::Service, CHECKS_FAIL),
    field(
        ROUTE,
        "spec.rules[].filters[].externalAuth.backendRef.name",
        NameKind::Service,
        CHECKS_FAIL,
    ),
    field(EGRESS, "metadata.name", NameKind::CallerNamespace, "the policy restricts no workload"),
    field(EGRESS, "spec.serviceAccounts[]", NameKind::Account, "this entry restricts no workload"),
    field(EGRESS, "spec.namespaces.include[]", NameKind::CallerNamespace, SELECTS_NOTHING),
    field(EGRESS, "spec.namespaces.exclude[]", NameKind::New, ""),
    field(EGRESS, "spec.allow[].via", NameKind::Service, "these connections fail"),
    field("Export", "metadata.name", NameKind::LocalService, "nothing is offered until it exists"),
    field(
        "Export",
        "spec.to[]",
        NameKind::Cluster,
        "the service is not offered to that cluster until it is linked",
    ),
    field(
        "Export",
        "spec.clusterSelector",
        NameKind::Selector,
        "the service is offered to no cluster by its labels",
    ),
    field("Link", "spec.mergeNamespaces[]", NameKind::Namespace, "no services are merged in it"),
    field(
        "Federation",
        "spec.mergeNamespaces[]",
        NameKind::Namespace,
        "no services are merged in it",
    ),
    // `federation.rs` checks these, because the members are only known after joining.
    field("Federation", "spec.refuse[]", NameKind::New, ""),
    field("Federation", "spec.labels", NameKind::New, ""),
    // Platform names, which are not known here.
    field("Attestor", "spec.allow[].namespace", NameKind::New, ""),
    field("Attestor", "spec.allow[].serviceAccount", NameKind::New, ""),
    field("Attestor", "spec.allow[].identity", NameKind::New, ""),
    // A service is created when the first workload that may serve it joins.
    field("Attestor", "spec.allow[].services[]", NameKind::New, ""),
];
