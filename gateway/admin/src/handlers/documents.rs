//! `/v1/apply` and `/v1/resources`: desired state as declarative documents, for GitOps.
//!
//! [`causeway_documents`] validates documents and plans their steps before anything changes;
//! `execute` runs the steps. An unchanged document proposes nothing to the registry. An undo
//! (`history`) is an apply of earlier versions, which the gateway can also start itself (`watch`).

mod apply;
mod batch;
mod deletions;
mod execute;
pub(super) mod history;
mod planning;
mod request;
mod reversal;
#[cfg(test)]
mod tests;
pub(super) mod watch;

pub(super) use apply::apply;

use crate::authorize::AdminPrincipal;
use crate::error::ApiError;
use crate::extract::{AuditActor, PathParam, QueryParams, in_range};
use crate::propose::propose_change;
use crate::request_limits::RequestWorker;
use crate::scope::NamespaceScope;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use causeway_api::{EmptyResponse, ResourceDocument, ResourcePage, ResourceQuery};
use causeway_catalog::OperatorRole;
use causeway_documents::{
    KindScope, ResourceDeletion, StoredKind, stored_kind, unknown_kind_message,
};
use causeway_gateway_state::GatewayState;
use causeway_model::ReasonCode;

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
    tracing::info!(kind = kind.name(), name, by = actor.name, "resource deleted");
    Ok(Json(EmptyResponse {}))
}

/// The role required to change documents of `kind`.
fn role_for_kind(kind: &str) -> OperatorRole {
    match stored_kind(kind).map(StoredKind::scope) {
        Some(KindScope::Namespaced) => OperatorRole::Operator,
        Some(KindScope::Cluster) | None => OperatorRole::Admin,
    }
}
