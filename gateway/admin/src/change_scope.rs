//! Which calls a change of a document can affect.

use causeway_catalog::Catalog;
use causeway_model::{AccessPolicy, ClusterName, Route, ServiceName};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

/// What both versions of a changed document apply to.
#[derive(Clone, Debug)]
pub(crate) enum ChangeScope {
    /// The services that these access policies cover.
    Access(Vec<AccessPolicy>),
    /// The calls of this cluster to the `parents` of a route, which go to its `backends`.
    Route { parents: BTreeSet<ServiceName>, backends: BTreeSet<ServiceName> },
    /// One service, or its export.
    Service(ServiceName),
    /// The calls to and from one linked cluster, or all of them.
    Links(Option<ClusterName>),
    /// Connections that leave the mesh.
    Egress,
    /// No calls.
    None,
}

impl ChangeScope {
    pub(crate) fn of(kind: &str, name: &str, versions: [&Option<Value>; 2]) -> Self {
        let specs = versions.into_iter().flatten();
        match kind {
            "AccessPolicy" => {
                Self::Access(specs.filter_map(|spec| Deserialize::deserialize(spec).ok()).collect())
            }
            "Route" => {
                let routes: Vec<Route> =
                    specs.filter_map(|spec| Deserialize::deserialize(spec).ok()).collect();
                let parents = routes.iter().flat_map(|route| &route.parent_refs);
                let rules = routes.iter().flat_map(|route| &route.rules);
                let backends = rules.flat_map(|rule| &rule.backend_refs);
                Self::Route {
                    parents: parents.map(|parent| parent.name.clone()).collect(),
                    backends: backends.map(|backend| backend.name.clone()).collect(),
                }
            }
            "Service" | "Export" => name.parse().map_or(Self::None, Self::Service),
            "Link" => Self::Links(name.parse().ok()),
            "Federation" => Self::Links(None),
            "EgressPolicy" => Self::Egress,
            _ => Self::None,
        }
    }

    /// Adds the backends of the other routes of its services, to which a change can move calls.
    pub(crate) fn with_other_routes(mut self, catalog: &Catalog) -> Self {
        if let Self::Route { parents, backends } = &mut self {
            let routes = parents.iter().flat_map(|parent| catalog.routes_of(parent));
            let rules = routes.flat_map(|(_, record)| &record.route.rules);
            backends.extend(rules.flat_map(|rule| &rule.backend_refs).map(|to| to.name.clone()));
        }
        self
    }

    /// Whether the document names `service`, or a pattern for it.
    pub(crate) fn covers(&self, service: &ServiceName) -> bool {
        match self {
            Self::Access(policies) => policies.iter().any(|policy| policy.covers(service)),
            Self::Route { parents, backends } => {
                parents.contains(service) || backends.contains(service)
            }
            Self::Service(name) => name == service,
            Self::Links(_) | Self::Egress | Self::None => false,
        }
    }

    /// Whether the document is about the link with `cluster`.
    pub(crate) fn covers_link(&self, cluster: &ClusterName) -> bool {
        matches!(self, Self::Links(only) if only.as_ref().is_none_or(|only| only == cluster))
    }
}
