//! Conditional (compare-and-set) changes.

use crate::{
    CommandBody, DeclarePorts, DefineService, Export, ExportTo, MergeRule, PauseLink,
    SetAccessPolicy, SetAttestor, SetLinkPolicy, SetRoute, Unexport,
};
use causeway_model::{AccessPolicy, Attestor, PortSet, Route, StalePolicy};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Changes a resource only if it is unchanged since it was read. This prevents lost updates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeIf {
    /// The resource's state when it was read.
    pub was: Precondition,
    /// The change to apply.
    pub change: ResourceChange,
}

/// Several changes in one log entry, so that thousands of documents need only a few disk writes.
/// They are applied in order until one is refused; earlier ones stay applied. Each is audited
/// separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeAll {
    /// The changes: 1 to [`crate::MAX_CHANGES`].
    pub changes: Vec<ChangeIf>,
}

/// The expected configuration of a resource; `None` if it does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// The ports of a service.
    Service(Option<PortSet>),
    /// The targets of an export.
    Export(Option<ExportTo>),
    /// The settings of a link.
    Link(Option<LinkPrecondition>),
    /// An access policy.
    AccessPolicy(Option<Arc<AccessPolicy>>),
    /// A route.
    Route(Option<Arc<Route>>),
    /// An attestor.
    Attestor(Option<Arc<Attestor>>),
}

/// The operator-controlled settings of a link, without anything the peer reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkPrecondition {
    /// Namespaces in which the peer's services merge with local ones. An empty list is normalized
    /// to [`MergeRule::None`].
    pub merge_namespaces: MergeRule,
    /// How to treat the peer's services while the link is unresponsive.
    pub stale: StalePolicy,
    /// Whether traffic between this peer and others may pass through this cluster.
    pub transit: bool,
    /// Whether the link is paused locally.
    pub paused: bool,
}

/// A change to one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::From)]
pub enum ResourceChange {
    /// Declares a service's ports.
    DeclarePorts(DeclarePorts),
    /// Exports a service.
    Export(Export),
    /// Withdraws an export.
    Unexport(Unexport),
    /// Sets a link's policy.
    SetLinkPolicy(SetLinkPolicy),
    /// Pauses or resumes a link.
    PauseLink(PauseLink),
    /// Sets an access policy.
    SetAccessPolicy(SetAccessPolicy),
    /// Sets a route.
    SetRoute(SetRoute),
    /// Sets an attestor.
    SetAttestor(SetAttestor),
    /// Defines a service.
    DefineService(DefineService),
}

impl ResourceChange {
    /// The kind and name of the resource, for operators.
    pub fn resource(&self) -> String {
        match self {
            Self::DeclarePorts(c) => format!("service {}", c.service),
            Self::Export(c) => format!("export {}", c.service),
            Self::Unexport(c) => format!("export {}", c.service),
            Self::SetLinkPolicy(c) => format!("link {}", c.cluster),
            Self::PauseLink(c) => format!("link {}", c.cluster),
            Self::SetAccessPolicy(c) => format!("access policy {}", c.name),
            Self::SetRoute(c) => format!("route {}", c.name),
            Self::SetAttestor(c) => format!("attestor {}", c.name),
            Self::DefineService(c) => format!("service {}", c.service),
        }
    }
}

impl From<ResourceChange> for CommandBody {
    fn from(change: ResourceChange) -> Self {
        match change {
            ResourceChange::DeclarePorts(c) => c.into(),
            ResourceChange::Export(c) => c.into(),
            ResourceChange::Unexport(c) => c.into(),
            ResourceChange::SetLinkPolicy(c) => c.into(),
            ResourceChange::PauseLink(c) => c.into(),
            ResourceChange::SetAccessPolicy(c) => c.into(),
            ResourceChange::SetRoute(c) => c.into(),
            ResourceChange::SetAttestor(c) => c.into(),
            ResourceChange::DefineService(c) => c.into(),
        }
    }
}
