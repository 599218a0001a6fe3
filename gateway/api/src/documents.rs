//! Types for resources: the desired state of a cluster as declarative documents.

use crate::error::ApiWarning;
use causeway_model::{MaybeKnown, ReasonCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The `apiVersion` of documents.
pub const API_VERSION: &str = "causeway/v1";
/// Maximum number of documents per apply. Planning needs far more memory per document than the
/// request does.
pub const MAX_DOCUMENTS: usize = 50_000;

/// A resource with its desired (`spec`) and observed (`status`) state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResourceDocument {
    /// Always `causeway/v1`.
    pub api_version: String,
    /// The resource kind, such as `Service`, `AccessPolicy`, `Export` or `Link`.
    pub kind: String,
    /// Identifies the resource.
    pub metadata: ResourceMetadata,
    /// Desired state. Omitted fields take their defaults.
    #[serde(default)]
    pub spec: Map<String, Value>,
    /// Observed state. Read-only: ignored when the document is applied.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub status: Map<String, Value>,
}

/// Metadata of a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResourceMetadata {
    /// Its name, unique within its kind.
    pub name: String,
}

/// Request to apply documents. If any is invalid, none is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// The documents, each a [`ResourceDocument`]. Secrets in a `spec` are never echoed in
    /// responses.
    #[schemars(with = "Vec<ResourceDocument>")]
    pub documents: Vec<Value>,
    /// Report what would change without changing anything.
    #[serde(default)]
    pub dry_run: bool,
    /// Documents to delete afterwards. Those that do not exist are skipped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delete: Vec<ResourceRef>,
    /// Namespaces whose access policies, egress policies, routes and exports are deleted unless
    /// they are among the documents; `*` means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prune: Vec<String>,
    /// Watch the affected calls for this many seconds, up to 3,600, and undo the change if they get
    /// worse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch_seconds: Option<u32>,
}

/// The kind and name of a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResourceRef {
    /// Its kind.
    pub kind: String,
    /// Its name.
    pub name: String,
}

/// The reasons of the warnings about observed calls.
pub const CALL_WARNING_REASONS: [&str; 3] =
    ["calls-denied", "calls-without-destination", "effect-unknown"];

/// What a dry run has compared the documents with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallPreviewInfo {
    /// The calls of this many seconds are known.
    pub seconds: u32,
    /// The number of pairs of a caller and a service that the changes concern.
    pub callers: usize,
    /// What it cannot know.
    pub gaps: Vec<String>,
}

/// Results of an apply, in document order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApplyResponse {
    /// One result per document, and then one per deletion.
    pub documents: Vec<AppliedDocument>,
    /// Set for a dry run whose changes can affect calls. The affected callers are in each
    /// document's warnings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<CallPreviewInfo>,
    /// The ID with which this gateway reports on a watched change. Unset if nothing changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<String>,
}

/// Result for one document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppliedDocument {
    /// Its kind.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// The action it requires.
    pub action: ApplyAction,
    /// How far the action got.
    pub state: ApplyProgress,
    /// The fields that change.
    pub changes: Vec<FieldChange>,
    /// Fields that were already applied, if the document failed partway.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub done: Vec<String>,
    /// Warnings about names in the document and, in a dry run, about the calls that it affects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
    /// The current `spec`, if the resource exists. Dry runs only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The resulting `spec`, without secrets. Dry runs only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}

/// The action that a document requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ApplyAction {
    /// The resource is new.
    Created,
    /// The resource exists and changes.
    Configured,
    /// The resource already matches the document.
    Unchanged,
    /// The resource is deleted, because the request asks for that.
    Deleted,
}

/// How far applying a document got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ApplyProgress {
    /// Dry run: nothing was applied.
    Planned,
    /// The resource matches the document.
    Done,
    /// Refused. [`AppliedDocument::done`] lists the parts that were already applied.
    Failed,
    /// Skipped because an earlier document was refused.
    NotTried,
}

/// A field that changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FieldChange {
    /// Location in the document, such as `spec.to`.
    pub path: String,
    /// Old value; null if absent.
    pub from: Value,
    /// New value; null if absent.
    pub to: Value,
}

/// Error body of a failed apply: a [`crate::ApiProblem`] with per-document details.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApplyProblem {
    /// Stable code: `invalid-documents`, or the registry's refusal reason.
    pub reason: MaybeKnown<ReasonCode>,
    /// Message for the operator.
    pub message: String,
    /// Validation errors of all documents. If there are any, nothing was changed.
    #[serde(default)]
    pub mistakes: Vec<DocumentError>,
    /// Progress of each document, if the registry refused a change partway.
    #[serde(default)]
    pub documents: Vec<AppliedDocument>,
}

/// A validation error in a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DocumentError {
    /// Zero-based index of the document in the request.
    pub document: usize,
    /// The document's kind, if given.
    pub kind: Option<String>,
    /// The document's name, if given.
    pub name: Option<String>,
    /// Location in the document, such as `spec.to[1]`; empty for the whole document.
    pub path: String,
    /// The offending value as JSON, truncated to 128 characters. Never a secret.
    pub value: Option<String>,
    /// Stable, machine-readable error code.
    pub reason: String,
    /// What is wrong and how to fix it.
    pub rule: String,
}

/// Pagination parameters for listing resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ResourceQuery {
    /// Page size. Defaults to 1,000; at most 10,000.
    pub limit: Option<usize>,
    /// Start after this name.
    pub after: Option<String>,
}

/// Resources of one kind, ordered by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourcePage {
    /// Registry revision of this page.
    pub revision: u64,
    /// The resources.
    pub items: Vec<ResourceDocument>,
    /// Value of `after` for the next page; `None` on the last page.
    pub next: Option<String>,
}

/// Reference information about a resource kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KindInfo {
    /// Name in documents, such as `Export`.
    pub name: String,
    /// Plural name, such as `exports`.
    pub plural: String,
    /// One-sentence description.
    pub about: String,
    /// Example document, in YAML.
    pub example: String,
    /// The schema of its documents (JSON Schema, draft 2020-12).
    pub schema: Value,
}
