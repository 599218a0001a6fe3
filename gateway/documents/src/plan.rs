//! The plan for a document: the steps that apply it, and the state it is planned against.

use causeway_api::{ApiWarning, AppliedDocument, ApplyAction, ApplyProgress, FieldChange};
use causeway_catalog::{Catalog, ChangeIf, MergeRule, Precondition, ResourceChange};
use causeway_model::ClusterName;
use causeway_wire::join_token::LinkToken;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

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
    pub batch: BTreeSet<(String, String)>,
}

impl PlanContext {
    /// Whether the batch contains a document with this kind and name.
    pub(crate) fn batch_contains(&self, kind: &str, name: &str) -> bool {
        self.batch.contains(&(kind.to_owned(), name.to_owned()))
    }
}

/// Returns the kind and name of each document that has both.
pub fn document_keys(documents: &[Value]) -> BTreeSet<(String, String)> {
    let text = |document: &Value, at: &str| document.pointer(at)?.as_str().map(str::to_owned);
    let subject = |document| Some((text(document, "/kind")?, text(document, "/metadata/name")?));
    documents.iter().filter_map(subject).collect()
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
}

impl PlanStep {
    /// A change required by `path`, conditional on the resource being in state `was`.
    pub(crate) fn change(
        path: &'static str,
        was: Precondition,
        change: impl Into<ResourceChange>,
    ) -> Self {
        Self { path, action: StepAction::Change(Box::new(ChangeIf { was, change: change.into() })) }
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
    /// The fields that change.
    pub changes: Vec<FieldChange>,
    /// The current spec, if the resource exists.
    pub before: Option<Value>,
    /// The resulting spec, without secrets.
    pub after: Value,
    /// The steps, in order.
    pub steps: Vec<PlanStep>,
    /// Warnings about names, added by the caller.
    pub warnings: Vec<ApiWarning>,
}

impl DocumentPlan {
    /// Returns the API result with progress `state`.
    pub fn to_result(&self, state: ApplyProgress) -> AppliedDocument {
        AppliedDocument {
            kind: self.kind.to_owned(),
            name: self.name.clone(),
            action: self.action,
            state,
            changes: self.changes.clone(),
            done: Vec::new(),
            warnings: self.warnings.clone(),
            before: None,
            after: None,
        }
    }

    /// Returns the API result of a dry run.
    pub fn to_dry_run_result(&self) -> AppliedDocument {
        let (before, after) = (self.before.clone(), Some(self.after.clone()));
        AppliedDocument { before, after, ..self.to_result(ApplyProgress::Planned) }
    }
}
