//! Types for earlier versions of documents, and for changes that a gateway watches.

use crate::ResourceRef;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The longest time for which a gateway watches a change, in seconds.
pub const MAX_WATCH_SECONDS: u32 = 3600;
/// The request header with which the Kubernetes controller marks its changes.
pub const KUBERNETES_HEADER: &str = "causeway-kubernetes";
/// What follows the author of such a change.
pub const KUBERNETES_AUTHOR_SUFFIX: &str = " for Kubernetes";
/// What precedes the author of a change when a watch undoes it.
pub const WATCH_AUTHOR_PREFIX: &str = "watch of ";
/// The request header that asks for status 428 instead of a change after which an earlier release
/// cannot read the registry.
pub const KEEP_ROLLBACK_HEADER: &str = "causeway-keep-rollback";

/// One change of one document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DocumentChange {
    /// The registry revision. Documents that are applied together usually share one.
    pub revision: u64,
    /// The number of documents that changed in that revision.
    pub documents: usize,
    /// When, in Unix seconds.
    pub at: u64,
    /// The author, as in the audit log.
    pub by: String,
    /// Whether the author is the Kubernetes controller.
    pub from_kubernetes: bool,
    /// The document's kind.
    pub kind: String,
    /// The document's name.
    pub name: String,
    /// The fields that changed, such as `spec.to`. Empty if it was created or deleted.
    pub fields: Vec<String>,
    /// The earlier `spec`; null if it was created.
    pub before: Option<Value>,
    /// The new `spec`; null if it was deleted.
    pub after: Option<Value>,
    /// What a deleted document had besides its spec, and an undo restores: when a route was
    /// `created`, or the `identities` that may serve a service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Value>,
}

/// Selects changes from the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HistoryQuery {
    /// Only documents of this kind.
    pub kind: Option<String>,
    /// Only documents with this name.
    pub name: Option<String>,
    /// Only changes in this revision.
    pub revision: Option<u64>,
    /// Maximum number of changes. Defaults to 50; at most 10,000.
    pub limit: Option<usize>,
}

/// Request to restore the versions that documents had before a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UndoRequest {
    /// The revision of the change.
    pub revision: u64,
    /// Only this document. Defaults to all that changed in the revision.
    #[serde(default)]
    pub document: Option<ResourceRef>,
    /// Also replace documents that have changed again since.
    #[serde(default)]
    pub force: bool,
    /// Report what would change without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// The state of a watched change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeWatchInfo {
    /// What the gateway has decided.
    pub state: ChangeWatchState,
    /// What it has observed, and done.
    pub message: String,
}

/// What a gateway has decided about a watched change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ChangeWatchState {
    /// Nothing yet.
    Watching,
    /// The calls that it affects did not get worse.
    Kept,
    /// It stays, but there were too few calls to judge it.
    Unverified,
    /// It stays, but the calls that it affects have stopped, or are not reported.
    CallsStopped,
    /// Calls got worse, and the earlier versions are back.
    Undone,
    /// Calls got worse, and not all earlier versions could be restored.
    UndoFailed,
}
