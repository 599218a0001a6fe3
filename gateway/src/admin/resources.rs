//! `/v1/apply` and `/v1/resources`: desired state as declarative documents, for GitOps.
//!
//! This file has the handlers and the table of kinds. Each kind implements [`kind::ResourceKind`]
//! in its own file and has an entry in [`KINDS`]. `decode.rs` collects all errors in a document,
//! `plan.rs` computes the steps before anything changes, and `execute.rs` runs them in batches
//! (`batch.rs`). An unchanged document proposes nothing to the registry.

mod access;
mod attestor;
mod batch;
mod decode;
mod execute;
mod export;
mod format_hints;
mod kind;
mod link;
mod plan;
mod route;
mod schema;
mod service;
mod string_values;
mod validation;

#[cfg(test)]
pub(super) mod tests;

use super::authorize::AdminPrincipal;
use super::error::ApiError;
use super::extract::{AuditActor, PathParam, QueryParams, simplify_type_names};
use super::name_check::NameChecker;
use super::propose_change;
use crate::state::GatewayState;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use causeway_api::{
    ApiWarning, ApplyAction, ApplyProblem, ApplyRequest, ApplyResponse, DocumentError, KindInfo,
    MAX_DOCUMENTS, ResourceDocument, ResourcePage, ResourceQuery,
};
use causeway_catalog::OperatorRole;
use kind::{DynResourceKind, KindAdapter};
use plan::{DocumentPlan, PlanContext};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Body size limit for apply requests.
pub(super) const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
/// Default number of resources per page.
const DEFAULT_PAGE_SIZE: usize = 1_000;
/// Maximum number of resources per page.
const MAX_PAGE_SIZE: usize = 10_000;

/// The kinds in apply order. Dependencies come first, and access policies take effect before a
/// service is exported.
static KINDS: [&(dyn DynResourceKind + Sync); 6] = [
    &KindAdapter::<service::ServiceKind>::NEW,
    &KindAdapter::<access::AccessPolicyKind>::NEW,
    &KindAdapter::<route::RouteKind>::NEW,
    &KindAdapter::<export::ExportKind>::NEW,
    &KindAdapter::<link::LinkKind>::NEW,
    &KindAdapter::<attestor::AttestorKind>::NEW,
];

/// Returns the resource kinds in apply order.
pub fn kinds() -> Vec<KindInfo> {
    KINDS.iter().map(|kind| kind.info()).collect()
}

/// Validates `documents` without a cluster. `/v1/apply` may still refuse them because of the
/// cluster's state.
pub fn check(documents: &[Value]) -> Vec<DocumentError> {
    plan::check(documents).errors
}

/// Finds a kind and its table index by singular or plural name, ignoring case.
fn find_kind(name: &str) -> Option<(usize, &'static (dyn DynResourceKind + Sync))> {
    let same = |known: &str| known.eq_ignore_ascii_case(name);
    KINDS.iter().copied().enumerate().find(|(_, kind)| same(kind.name()) || same(kind.plural()))
}

/// Error message for an unknown kind, listing the valid ones.
fn unknown_kind_message(name: &str) -> String {
    let known: Vec<&str> = KINDS.iter().map(|kind| kind.name()).collect();
    let name: String = name.chars().take(64).collect();
    format!(
        "unknown kind {name:?}{}: valid kinds are {}",
        validation::did_you_mean(&name, &known),
        known.join(", ")
    )
}

fn require_kind(name: &str) -> Result<&'static (dyn DynResourceKind + Sync), ApiError> {
    let missing =
        || ApiError::new(StatusCode::NOT_FOUND, "kind-unknown", unknown_kind_message(name));
    find_kind(name).map(|(_, kind)| kind).ok_or_else(missing)
}

/// Gives not-found errors the same reason code for all kinds.
fn normalize_not_found(mut error: ApiError) -> ApiError {
    if error.status == StatusCode::NOT_FOUND {
        error.problem.reason = "resource-unknown".to_owned();
    }
    error
}

pub(super) async fn list(
    State(state): State<GatewayState>,
    PathParam(kind): PathParam,
    QueryParams(query): QueryParams<ResourceQuery>,
) -> Result<Json<ResourcePage>, ApiError> {
    let kind = require_kind(&kind)?;
    let limit = query.limit.unwrap_or(DEFAULT_PAGE_SIZE);
    if !(1..=MAX_PAGE_SIZE).contains(&limit) {
        return Err(ApiError::invalid(
            "limit",
            format!("{limit} is out of range: expected 1 to {MAX_PAGE_SIZE}"),
        ));
    }
    let catalog = state.catalog();
    let items = kind.page(&catalog, query.after.as_deref(), limit)?;
    let next = (items.len() == limit)
        .then(|| items.last().map(|last| last.metadata.name.clone()))
        .flatten();
    Ok(Json(ResourcePage { revision: catalog.revision().0, items, next }))
}

pub(super) async fn show(
    State(state): State<GatewayState>,
    Path((kind, name)): Path<(String, String)>,
) -> Result<Json<ResourceDocument>, ApiError> {
    require_kind(&kind)?.read(&state.catalog(), &name).map(Json).map_err(normalize_not_found)
}

pub(super) async fn remove(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    Path((kind, name)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    let kind = require_kind(&kind)?;
    operator
        .require_role(role_for_kind(kind.name()), &format!("deleting {} {name}", kind.name()))?;
    let command = kind.delete_command(&name)?;
    propose_change(&state, &actor, command).await.map_err(normalize_not_found)?;
    tracing::info!(kind = kind.name(), name, by = actor.0, "resource deleted");
    Ok(Json(json!({})))
}

pub(super) async fn apply(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Json<ApplyResponse>, ApplyError> {
    let request = parse_apply_request(body)?;
    // Plan against the current state, or a recent change could be silently reverted.
    let catalog = state.registry.current().await.map_err(ApiError::from)?;
    let context = PlanContext {
        catalog,
        own: state.node.cluster().name.clone(),
        now: causeway_runtime::clock::unix_now(),
        by: actor.0.clone(),
        batch: plan::document_keys(&request.documents),
    };
    let dry_run = request.dry_run;
    let known = state.clone();
    let planning = tokio::task::spawn_blocking(move || {
        let plans = plan::plan(&context, &request.documents)?;
        Ok(with_warnings(&known, plans, context.batch))
    });
    let planned = planning.await.map_err(|error| ApiError::from_reason("internal", error))?;
    let plans = planned.map_err(ApplyError::invalid_documents)?;
    if dry_run {
        return Ok(Json(ApplyResponse {
            documents: plans.iter().map(DocumentPlan::to_dry_run_result).collect(),
        }));
    }
    for plan in plans.iter().filter(|plan| plan.action != ApplyAction::Unchanged) {
        operator.require_role(
            role_for_kind(plan.kind),
            &format!("changing {} {}", plan.kind, plan.name),
        )?;
    }
    Ok(Json(execute::execute(&state, &actor, plans).await?))
}

/// The role required to change documents of `kind`.
fn role_for_kind(kind: &str) -> OperatorRole {
    match kind {
        "Service" | "AccessPolicy" | "Route" | "Export" => OperatorRole::Operator,
        // Links and attestors determine what the cluster trusts.
        _ => OperatorRole::Admin,
    }
}

/// Adds name warnings to `plans`.
fn with_warnings(
    state: &GatewayState,
    mut plans: Vec<DocumentPlan>,
    batch: BTreeSet<(String, String)>,
) -> Vec<DocumentPlan> {
    let names = NameChecker::with_pending(state, batch);
    for plan in &mut plans {
        plan.warnings = names.check_document(plan.kind, &plan.name, &plan.after);
    }
    plans
}

/// Returns name warnings for all stored documents, each with the document's kind and name.
pub(super) fn warnings(state: &GatewayState) -> Vec<(&'static str, String, ApiWarning)> {
    let (names, catalog) = (NameChecker::new(state), state.catalog());
    let mut found = Vec::new();
    for kind in KINDS.iter().filter(|kind| NameChecker::has_references(kind.name())) {
        for document in kind.page(&catalog, None, usize::MAX).unwrap_or_default() {
            let (name, spec) = (document.metadata.name, Value::Object(document.spec));
            let warnings = names.check_document(kind.name(), &name, &spec);
            found.extend(warnings.into_iter().map(|warning| (kind.name(), name.clone(), warning)));
        }
    }
    found
}

fn parse_apply_request(body: Result<Bytes, BytesRejection>) -> Result<ApplyRequest, ApiError> {
    let bytes = body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            let message = format!(
                "the documents exceed {MAX_BODY_BYTES} bytes: apply them in smaller batches"
            );
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", message)
        }
        _ => ApiError::invalid("body", rejection.body_text()),
    })?;
    let request: ApplyRequest = serde_json::from_slice(&bytes)
        .map_err(|error| ApiError::invalid("body", simplify_type_names(&error.to_string())))?;
    let count = request.documents.len();
    if count > MAX_DOCUMENTS {
        let message = format!(
            "{count} documents exceed the limit of {MAX_DOCUMENTS} per request: apply them in \
             smaller batches"
        );
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", message));
    }
    Ok(request)
}

/// Error response of an apply request.
pub(super) struct ApplyError {
    status: StatusCode,
    problem: Box<ApplyProblem>,
}

impl ApplyError {
    fn invalid_documents(errors: validation::ValidationReport) -> Self {
        let (count, reported) = (errors.count, errors.errors.len());
        let more = if count > reported {
            format!(", of which {reported} are shown")
        } else {
            String::new()
        };
        let s = if count == 1 { "" } else { "s" };
        let message = format!("{count} error{s} in the documents{more}; nothing was changed");
        let problem = ApplyProblem {
            reason: "invalid-documents".to_owned(),
            message,
            mistakes: errors.errors,
            documents: Vec::new(),
        };
        Self { status: StatusCode::BAD_REQUEST, problem: Box::new(problem) }
    }
}

impl From<ApiError> for ApplyError {
    fn from(error: ApiError) -> Self {
        let problem = ApplyProblem {
            reason: error.problem.reason,
            message: error.problem.message,
            ..ApplyProblem::default()
        };
        Self { status: error.status, problem: Box::new(problem) }
    }
}

impl IntoResponse for ApplyError {
    fn into_response(self) -> Response {
        (self.status, Json(self.problem)).into_response()
    }
}
