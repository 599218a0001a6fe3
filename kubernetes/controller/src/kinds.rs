//! The kinds of Kubernetes objects that are synced to the registry.

use causeway_documents::kubernetes::GROUP;
use causeway_documents::{StoredKind, stored_kinds};
use kube::core::{ApiResource, GroupVersionKind};
use std::sync::LazyLock;

/// A kind whose objects become registry documents.
#[derive(Debug)]
pub(crate) struct SourceKind {
    pub(crate) group: &'static str,
    version: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) plural: &'static str,
    pub(crate) form: SourceForm,
}

/// The shape of an object's spec and status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SourceForm {
    /// The same as the document of that kind.
    Document,
    /// A Kubernetes `Service`.
    Service,
    /// A `ServiceExport` of the Multi-Cluster Services API.
    ServiceExport,
    /// A route of the Gateway API.
    GatewayRoute,
}

pub(crate) const GATEWAY_API: &str = "gateway.networking.k8s.io";

/// Exports the Service of the same name to some clusters, or to all.
pub(crate) const EXPORT: SourceKind = causeway_kind("Export", "exports");
/// Exports the Service of the same name to all clusters.
pub(crate) const SERVICE_EXPORT: SourceKind = SourceKind {
    group: "multicluster.x-k8s.io",
    version: "v1alpha1",
    kind: "ServiceExport",
    plural: "serviceexports",
    form: SourceForm::ServiceExport,
};

/// A Service that is in the mesh or exported. These come from `pods`, not from a watch of their
/// own.
pub(crate) const SERVICE: SourceKind = SourceKind {
    group: "",
    version: "v1",
    kind: "Service",
    plural: "services",
    form: SourceForm::Service,
};

pub(crate) const EGRESS_POLICY: SourceKind = causeway_kind("EgressPolicy", "egresspolicies");
pub(crate) const HTTP_ROUTE: SourceKind = gateway_kind("HTTPRoute", "httproutes");
pub(crate) const GRPC_ROUTE: SourceKind = gateway_kind("GRPCRoute", "grpcroutes");

/// All kinds. If two objects claim the same document, the earlier kind wins.
pub(crate) static SOURCES: LazyLock<Vec<SourceKind>> = LazyLock::new(|| {
    let own = custom_kinds().map(|kind| causeway_kind(kind.name(), kind.plural()));
    let standard = [SERVICE_EXPORT, GRPC_ROUTE, HTTP_ROUTE];
    [SERVICE].into_iter().chain(own).chain(standard).collect()
});

/// The document kinds that have a CRD. Services use the Kubernetes kind.
fn custom_kinds() -> impl Iterator<Item = &'static dyn StoredKind> {
    stored_kinds().filter(|kind| kind.name() != SERVICE.kind)
}

const fn causeway_kind(kind: &'static str, plural: &'static str) -> SourceKind {
    SourceKind { group: GROUP, version: "v1", kind, plural, form: SourceForm::Document }
}

pub(crate) const fn gateway_kind(kind: &'static str, plural: &'static str) -> SourceKind {
    SourceKind { group: GATEWAY_API, version: "v1", kind, plural, form: SourceForm::GatewayRoute }
}

impl SourceKind {
    /// Looks up a synced kind by name.
    pub(crate) fn of(kind: &str) -> Option<&'static Self> {
        SOURCES.iter().find(|source| source.kind == kind)
    }

    /// Whether its objects become routes.
    pub(crate) fn is_route(&self) -> bool {
        self.form == SourceForm::GatewayRoute || self.kind == "Route"
    }

    /// Its Kubernetes API resource.
    pub(crate) fn resource(&self) -> ApiResource {
        let kind = GroupVersionKind::gvk(self.group, self.version, self.kind);
        ApiResource::from_gvk_with_plural(&kind, self.plural)
    }
}

#[cfg(test)]
mod tests;
