//! The plan for a document: the steps that apply it, and the state it is planned against.

use crate::federation_entry::FederationEntry;
use causeway_api::ApplyAction;
use causeway_catalog::{
    Catalog, CatalogDocument, ChangeIf, CommandBody, MergeRule, Precondition, ResourceChange,
};
use causeway_model::{ClusterName, Label};
use causeway_wire::join_token::LinkToken;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The state that documents are planned against.
pub struct PlanContext {
    /// The current desired state.
    pub catalog: Arc<Catalog>,
    /// Name of this cluster.
    pub own: ClusterName,
    /// Current time, in Unix seconds.
    pub now: u64,
    /// The actor, for the audit log.
    pub by: String,
    /// Kind and name of the documents that are applied together.
    pub batch: Arc<BTreeSet<(&'static str, String)>>,
    /// Ends planning early, with an error, once it is set.
    pub is_cancelled: Arc<AtomicBool>,
}

impl PlanContext {
    /// Whether the batch contains a document with this kind and name.
    pub(crate) fn batch_contains(&self, kind: &'static str, name: &str) -> bool {
        self.batch.contains(&(kind, name.to_owned()))
    }
}

/// An action for a document, and the field that requires it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanStep {
    /// Location in the document, such as `spec.to`.
    pub path: &'static str,
    /// What to do.
    pub action: StepAction,
}

/// The action of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepAction {
    /// A registry change that applies only if the resource was not modified concurrently.
    Change(Box<ChangeIf>),
    /// Establishes a link with the other cluster's token.
    Accept {
        /// The token.
        token: Box<LinkToken>,
        /// Namespaces in which the peer's services merge with local ones.
        merge: MergeRule,
    },
    /// Creates or joins a federation.
    Enter(Box<FederationEntry>),
    /// An idempotent registry command without a precondition.
    Propose(Box<CommandBody>),
}

impl PlanStep {
    /// Replaces the document `name`, if it is still `from`. Refusals are reported at `path`.
    pub(crate) fn replace<T: CatalogDocument>(
        path: &'static str,
        name: &T::Name,
        from: Option<&Arc<T>>,
        to: &Arc<T>,
    ) -> Self {
        let change = T::change(name.clone(), from.cloned(), to.clone());
        Self { path, action: StepAction::Change(Box::new(change)) }
    }

    /// A change required by `path`, conditional on the resource being in state `was`.
    pub(crate) fn change(
        path: &'static str,
        was: Precondition,
        change: impl Into<ResourceChange>,
    ) -> Self {
        Self { path, action: StepAction::Change(Box::new(ChangeIf::new(was, change))) }
    }
}

/// The plan for one document.
#[derive(Clone, Debug)]
pub struct DocumentPlan {
    /// The document's kind.
    pub kind: &'static str,
    /// The document's name.
    pub name: String,
    /// The action that it requires.
    pub action: ApplyAction,
    /// The steps, in order.
    pub steps: Vec<PlanStep>,
}

/// How a resource is deleted.
#[derive(Clone, Debug)]
pub enum ResourceDeletion {
    /// With a registry command.
    Command(Box<CommandBody>),
    /// By leaving the federation with this name.
    LeaveFederation(Label),
}

impl<T: Into<CommandBody>> From<T> for ResourceDeletion {
    fn from(command: T) -> Self {
        Self::Command(Box::new(command.into()))
    }
}
