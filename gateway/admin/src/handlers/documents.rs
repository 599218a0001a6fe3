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
use crate::extract::{
    AuditActor, PathParam, QueryParams, count_entries, in_range, measure_body, parse_outline,
};
use crate::name_check::NameChecker;
use crate::propose::propose_change;
use crate::request_limits::RequestWorker;
use crate::scope::NamespaceScope;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use causeway_api::text::pluralize;
use causeway_api::{
    AppliedDocument, ApplyAction, ApplyProblem, ApplyProgress, ApplyResponse, EmptyResponse,
    MAX_DOCUMENTS, ResourceDocument, ResourcePage, ResourceQuery,
};
use causeway_catalog::OperatorRole;
use causeway_documents::{
    DocumentBatch, DocumentPlan, EncodedDocument, KindScope, PlanContext, ResourceDeletion,
    StoredKind, ValidationReport, stored_kind, unknown_kind_message,
};
use causeway_gateway_state::GatewayState;
use causeway_model::ReasonCode;
use execute::PartialApply;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Default number of resources per page.
const DEFAULT_PAGE_SIZE: usize = 1_000;
/// Maximum number of resources per page.
const MAX_PAGE_SIZE: usize = 10_000;

fn require_kind(name: &str) -> Result<&'static dyn StoredKind, ApiError> {
    let missing = || {
        ApiError::new(StatusCode::NOT_FOUND, ReasonCode::KindUnknown, unknown_kind_message(name))
    };
    stored_kind(name).ok_or_else(missing)
}

/// Gives not-found errors the same reason code for all kinds.
fn normalize_not_found(mut error: ApiError) -> ApiError {
    if error.status == StatusCode::NOT_FOUND {
        error.problem.reason = ReasonCode::ResourceUnknown.into();
    }
    error
}

pub(super) async fn list(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    Extension(worker): Extension<RequestWorker>,
    PathParam(kind): PathParam,
    QueryParams(query): QueryParams<ResourceQuery>,
) -> Result<Response, ApiError> {
    let kind = require_kind(&kind)?;
    let limit = in_range("limit", query.limit, DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE)?;
    let catalog = state.replica.catalog();
    let scanned = if scope.is_limited() { usize::MAX } else { limit };
    let mut names = kind.names(&catalog, query.after.as_deref(), scanned)?;
    names.retain(|name| scope.contains_key(kind, name));
    names.truncate(limit);
    let next = names.get(limit - 1).cloned();
    let page = ResourcePage { revision: catalog.revision().0, items: Vec::new(), next };
    let items = names.into_iter().filter_map(move |name| kind.read(&catalog, &name).ok());
    let items = items.filter(move |document| scope.contains_document(document));
    worker.respond_with_list(page, "items", items).await
}

pub(super) async fn show(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    Path((kind, name)): Path<(String, String)>,
) -> Result<Json<ResourceDocument>, ApiError> {
    let kind = require_kind(&kind)?;
    let catalog = state.replica.catalog();
    scope.require_stored(&catalog, kind, &name)?;
    kind.read(&catalog, &name).map(Json).map_err(|error| normalize_not_found(error.into()))
}

pub(super) async fn remove(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    Path((kind, name)): Path<(String, String)>,
) -> Result<Json<EmptyResponse>, ApiError> {
    let kind = require_kind(&kind)?;
    if operator.scope.is_limited() {
        operator.scope.require_stored(&*state.replica.registry.current().await?, kind, &name)?;
    }
    operator
        .require_role(role_for_kind(kind.name()), &format!("deleting {} {name}", kind.name()))?;
    let deleted = match kind.deletion(&name)? {
        ResourceDeletion::Command(command) => {
            propose_change(&state.replica, &actor, *command).await.map(drop)
        }
        ResourceDeletion::LeaveFederation(name) => {
            super::federation::leave_named(&state, &actor, &name).await
        }
    };
    deleted.map_err(normalize_not_found)?;
    tracing::info!(kind = kind.name(), name, by = actor.0, "resource deleted");
    Ok(Json(EmptyResponse {}))
}

pub(super) async fn apply(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    Extension(worker): Extension<RequestWorker>,
    body: Bytes,
) -> Result<Response, ApplyError> {
    let ParsedApply { batch, dry_run } = worker.run(|| parse_apply_request(body)).await??;
    // Plan against the current state, or a recent change could be silently reverted.
    let catalog = state.replica.registry.current().await.map_err(ApiError::from)?;
    let cancellation = CancelPlanningOnDrop(Arc::default());
    let context = PlanContext {
        catalog: catalog.clone(),
        own: state.replica.node.cluster().name.clone(),
        now: causeway_runtime::clock::unix_now(),
        by: actor.0.clone(),
        batch: batch.keys.clone(),
        is_cancelled: cancellation.0.clone(),
    };
    let needs_steps = !dry_run && operator.role > OperatorRole::Viewer;
    let scope = operator.scope.clone();
    let planning = worker.run(move || {
        scope.require_batch(&context.catalog, &batch)?;
        let plans = if needs_steps { batch.plan(&context) } else { batch.validate(&context) };
        plans.map(|plans| (batch, plans)).map_err(ApplyError::invalid_documents)
    });
    let (batch, plans) = planning.await??;
    let names = NameChecker::with_pending(&state, batch.keys.clone()).within(&operator.scope);
    let results = batch.into_results(catalog).map(move |mut result| {
        if let Some(spec) = &result.after {
            result.warnings = names.check_document(&result.kind, &result.name, spec);
        }
        match dry_run {
            true => result,
            false => {
                AppliedDocument { state: ApplyProgress::Done, before: None, after: None, ..result }
            }
        }
    });
    if !dry_run {
        authorize_plans(&operator, &plans)?;
        if let Err(partial) = execute::execute(&state, &actor, plans).await {
            return Ok(report_failure(worker, *partial, results).await?);
        }
    }
    let response = ApplyResponse { documents: Vec::new() };
    Ok(worker.respond_with_list(response, "documents", results).await?)
}

/// Ends the planning for a client that has left.
struct CancelPlanningOnDrop(Arc<AtomicBool>);

impl Drop for CancelPlanningOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

async fn report_failure(
    worker: RequestWorker,
    PartialApply { error, states, done }: PartialApply,
    results: impl Iterator<Item = AppliedDocument> + Send + 'static,
) -> Result<Response, ApiError> {
    let results = results.zip(states).map(move |(result, state)| {
        let done = if state == ApplyProgress::Failed { done.clone() } else { Vec::new() };
        AppliedDocument { state, done, ..result }
    });
    let ApplyError { status, problem } = error.into();
    Ok((status, worker.respond_with_list(problem, "documents", results).await?).into_response())
}

fn authorize_plans(operator: &AdminPrincipal, plans: &[DocumentPlan]) -> Result<(), ApiError> {
    plans.iter().filter(|plan| plan.action != ApplyAction::Unchanged).try_for_each(|plan| {
        let action = format!("changing {} {}", plan.kind, plan.name);
        operator.require_role(role_for_kind(plan.kind), &action)
    })
}

/// The role required to change documents of `kind`.
fn role_for_kind(kind: &str) -> OperatorRole {
    match stored_kind(kind).map(StoredKind::scope) {
        Some(KindScope::Namespaced) => OperatorRole::Operator,
        Some(KindScope::Cluster) | None => OperatorRole::Admin,
    }
}

/// A [`causeway_api::ApplyRequest`] whose documents are not decoded yet.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ApplyOutline<'a> {
    #[serde(borrow)]
    documents: &'a RawValue,
    #[serde(default)]
    dry_run: bool,
}

struct ParsedApply {
    batch: DocumentBatch,
    dry_run: bool,
}

fn parse_apply_request(body: Bytes) -> Result<ParsedApply, ApiError> {
    measure_body(&body)?;
    let body = String::from_utf8(body.into()).map_err(|error| ApiError::invalid("body", error))?;
    let body = Arc::new(body);
    let ApplyOutline { documents, dry_run } = parse_outline("body", body.as_bytes())?;
    let count = count_entries(documents);
    if count > MAX_DOCUMENTS {
        return Err(ApiError::too_large(format!(
            "{count} documents exceed the limit of {MAX_DOCUMENTS} per request: apply them in \
             smaller batches"
        )));
    }
    let documents: Vec<&RawValue> = parse_outline("documents", documents.get().as_bytes())?;
    let documents = documents.iter().map(|document| EncodedDocument::new(&body, document.get()));
    Ok(ParsedApply { batch: DocumentBatch::new(documents), dry_run })
}

/// Error response of an apply request.
pub(super) struct ApplyError {
    status: StatusCode,
    problem: Box<ApplyProblem>,
}

impl ApplyError {
    fn invalid_documents(errors: ValidationReport) -> Self {
        let count = errors.count;
        let reported = errors.errors.len();
        let more = if count > reported {
            format!(", of which {reported} are shown")
        } else {
            String::new()
        };
        let message =
            format!("{} in the documents{more}; nothing was changed", pluralize(count, "error"));
        let problem = ApplyProblem {
            reason: ReasonCode::InvalidDocuments.into(),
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
