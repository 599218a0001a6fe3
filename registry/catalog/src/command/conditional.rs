//! Conditional (compare-and-set) changes.

use crate::document_kinds::with_document_kinds;
use crate::{ExportTo, MergeRule, ResourceChange};
use causeway_model::{PortSet, Revision, Since, SpiffeId, StalePolicy};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Changes a resource only if it is unchanged since it was read. This prevents lost updates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeIf {
    /// The resource's state when it was read.
    pub was: Precondition,
    /// The change to apply.
    pub change: ResourceChange,
    /// What the resource had before a deletion that the change undoes.
    #[serde(with = "Since::<5>")]
    pub status: Option<RestoredStatus>,
}

impl ChangeIf {
    /// Applies `change` if its resource is still in the state `was`.
    pub fn new(was: Precondition, change: impl Into<ResourceChange>) -> Self {
        Self { was, change: change.into(), status: None }
    }
}

/// What a document has besides its spec, and loses when it is deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RestoredStatus {
    /// When a route was created. Of two equal rules, that of the older route wins.
    Created(Revision),
    /// Who may serve a service.
    Identities(Vec<SpiffeId>),
}

/// Several changes in one log entry, so that thousands of documents need only a few disk writes.
/// They are applied in order until one is refused; earlier ones stay applied. Each is audited
/// separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeAll {
    /// The changes: 1 to [`crate::MAX_CHANGES`].
    pub changes: Vec<ChangeIf>,
}

macro_rules! precondition {
    ($($kind:ident by $name:ident $commands:tt event $event:tt storage $storage:tt;)*) => {
        /// The expected configuration of a resource; `None` if it does not exist.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Precondition {
            /// The ports of a service.
            Service(Option<PortSet>),
            /// The targets of an export.
            Export(Option<ExportTo>),
            /// The settings of a link.
            Link(Option<LinkPrecondition>),
            $(
                /// A document of this kind.
                $kind(Option<Arc<causeway_model::$kind>>),
            )*
        }
    };
}

with_document_kinds!(precondition);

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
