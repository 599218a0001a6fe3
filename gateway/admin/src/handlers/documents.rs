//! `/v1/apply` and `/v1/resources`: desired state as declarative documents, for GitOps.
//!
//! [`causeway_documents`] validates documents and plans their steps before anything changes;
//! `execute` runs the steps. An unchanged document proposes nothing to the registry.

mod batch;
mod execute;
#[cfg(test)]
mod tests;

use crate::authorize::AdminPrincipal;
use crate::error::ApiError;
use crate::extract::{AuditActor, MAX_BULK_BODY_BYTES, PathParam, QueryParams, page_limit};
use crate::name_check::NameChecker;
use crate::propose::propose_change;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use causeway_api::text::{pluralize, simplify_type_names};
use causeway_api::{
    ApplyAction, ApplyProblem, ApplyRequest, ApplyResponse, MAX_DOCUMENTS, ResourceDocument,
    ResourcePage, ResourceQuery,
};
use causeway_catalog::OperatorRole;
use causeway_documents::{
    DocumentPlan, PlanContext, StoredKind, ValidationReport, document_keys, plan_documents,
    stored_kind, unknown_kind_message,
};
use causeway_gateway_state::GatewayState;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const LOG_TARGET: &str = "causeway_gateway::admin::resources";

/// Default number of resources per page.
const DEFAULT_PAGE_SIZE: usize = 1_000;
/// Maximum number of resources per page.
const MAX_PAGE_SIZE: usize = 10_000;

fn require_kind(name: &str) -> Result<&'static dyn StoredKind, ApiError> {
    let missing =
        || ApiError::new(StatusCode::NOT_FOUND, "kind-unknown", unknown_kind_message(name));
    stored_kind(name).ok_or_else(missing)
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
    let limit = page_limit(query.limit, DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE)?;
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
    let document = require_kind(&kind)?.read(&state.catalog(), &name);
    document.map(Json).map_err(|error| normalize_not_found(error.into()))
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
    tracing::info!(target: LOG_TARGET, kind = kind.name(), name, by = actor.0, "resource deleted");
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
        batch: document_keys(&request.documents),
    };
    let dry_run = request.dry_run;
    let known = state.clone();
    let planning = tokio::task::spawn_blocking(move || {
        let plans = plan_documents(&context, &request.documents)?;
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

fn parse_apply_request(body: Result<Bytes, BytesRejection>) -> Result<ApplyRequest, ApiError> {
    let bytes = body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            let message = format!(
                "the documents exceed {MAX_BULK_BODY_BYTES} bytes: apply them in smaller batches"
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
    fn invalid_documents(errors: ValidationReport) -> Self {
        let (count, reported) = (errors.count, errors.errors.len());
        let more = if count > reported {
            format!(", of which {reported} are shown")
        } else {
            String::new()
        };
        let message =
            format!("{} in the documents{more}; nothing was changed", pluralize(count, "error"));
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
