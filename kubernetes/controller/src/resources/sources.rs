//! The kinds of Kubernetes objects that say what the registry is to have.

use kube::core::{ApiResource, GroupVersionKind};

/// A kind of objects, each of which becomes a document of the registry.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) group: &'static str,
    version: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) plural: &'static str,
    pub(crate) form: Form,
}

/// What objects look like, and their status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// As a document of the same kind.
    Document,
    /// A `Service` of Kubernetes.
    Service,
    /// A `ServiceExport` of the Multi-Cluster Services API.
    ServiceExport,
    /// A route of the Gateway API.
    GatewayRoute,
}

/// The group of our own kinds.
const GROUP: &str = "causeway.mesh";
pub(super) const GATEWAY_API: &str = "gateway.networking.k8s.io";

/// Exports the Service of the same name to some clusters, or to all.
pub(crate) const EXPORT: Source = own("Export", "exports");
/// Exports the Service of the same name to all clusters.
pub(crate) const SERVICE_EXPORT: Source = Source {
    group: "multicluster.x-k8s.io",
    version: "v1alpha1",
    kind: "ServiceExport",
    plural: "serviceexports",
    form: Form::ServiceExport,
};

/// A Service that is in the mesh, or exported. It is not followed as the others are: `pods` knows it.
pub(crate) const SERVICE: Source =
    Source { group: "", version: "v1", kind: "Service", plural: "services", form: Form::Service };

/// All of them. Where two objects ask for the same document, the kind that comes first here counts.
pub(crate) static SOURCES: [Source; 9] = [
    SERVICE,
    own("AccessPolicy", "accesspolicies"),
    own("Route", "routes"),
    EXPORT,
    own("Link", "links"),
    own("Attestor", "attestors"),
    SERVICE_EXPORT,
    gateway_route("GRPCRoute", "grpcroutes"),
    gateway_route("HTTPRoute", "httproutes"),
];

const fn own(kind: &'static str, plural: &'static str) -> Source {
    Source { group: GROUP, version: "v1", kind, plural, form: Form::Document }
}

const fn gateway_route(kind: &'static str, plural: &'static str) -> Source {
    Source { group: GATEWAY_API, version: "v1", kind, plural, form: Form::GatewayRoute }
}

impl Source {
    /// That of `kind`, if objects of it are followed.
    pub(crate) fn of(kind: &str) -> Option<&'static Self> {
        SOURCES.iter().find(|source| source.kind == kind)
    }

    /// Whether its objects become routes.
    pub(crate) fn is_route(&self) -> bool {
        self.form == Form::GatewayRoute || self.kind == "Route"
    }

    /// How the API server calls it.
    pub(crate) fn resource(&self) -> ApiResource {
        let kind = GroupVersionKind::gvk(self.group, self.version, self.kind);
        ApiResource::from_gvk_with_plural(&kind, self.plural)
    }
}
