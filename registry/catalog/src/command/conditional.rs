//! Changes that hold only if nobody else changed the resource meanwhile.

use crate::{
    CommandBody, DeclarePorts, DefineService, Export, ExportTo, MergeRule, PauseLink, SetAccessPolicy,
    SetAttestor, SetLinkPolicy, SetRoute, StalePolicy, Unexport,
};
use causeway_model::{AccessPolicy, Attestor, PortSet, Route};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Changes a resource if it still is what the change was worked out from. Who reads, compares and then writes would otherwise take
/// back what somebody else wrote in between, and nobody would notice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeIf {
    /// What the resource was when it was read.
    pub was: Precondition,
    /// What becomes of it.
    pub change: ResourceChange,
}

/// Several changes in one entry of the log, so that thousands of documents cost a few writes to the disks of the members. They are carried
/// out in their order until one is refused; those before it stand. Each is audited as if it had come alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeAll {
    /// The changes: 1 to [`crate::MAX_CHANGES`].
    pub changes: Vec<ChangeIf>,
}

/// What operators have said of a resource; nothing where there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// The ports of a service.
    Service(Option<PortSet>),
    /// To whom a service is exported.
    Export(Option<ExportTo>),
    /// How a link is used.
    Link(Option<LinkPrecondition>),
    /// What an access policy says.
    AccessPolicy(Option<Arc<AccessPolicy>>),
    /// What a route says.
    Route(Option<Arc<Route>>),
    /// What an attestor says.
    Attestor(Option<Arc<Attestor>>),
}

/// What operators have said of a link. What its peer says of itself is no part of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkPrecondition {
    /// Where its services merge with ours. No namespaces are [`MergeRule::None`].
    pub merge_namespaces: MergeRule,
    /// What becomes of them while the link is silent.
    pub stale: StalePolicy,
    /// Whether traffic between this peer and others may pass through this cluster.
    pub transit: bool,
    /// Whether it is paused here.
    pub paused: bool,
}

/// A change of one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResourceChange {
    /// Of a service.
    DeclarePorts(DeclarePorts),
    /// Of an export.
    Export(Export),
    /// Of an export.
    Unexport(Unexport),
    /// Of a link.
    SetLinkPolicy(SetLinkPolicy),
    /// Of a link.
    PauseLink(PauseLink),
    /// Of an access policy.
    SetAccessPolicy(SetAccessPolicy),
    /// Of a route.
    SetRoute(SetRoute),
    /// Of an attestor.
    SetAttestor(SetAttestor),
    /// Of a service.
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

macro_rules! changes {
    ($($variant:ident)*) => {
        $(impl From<$variant> for ResourceChange {
            fn from(change: $variant) -> Self {
                Self::$variant(change)
            }
        })*
    };
}

changes! { DeclarePorts Export Unexport SetLinkPolicy PauseLink SetAccessPolicy SetRoute SetAttestor DefineService }
