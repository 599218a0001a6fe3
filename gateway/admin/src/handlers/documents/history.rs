//! `/v1/history` and `/v1/undo`: earlier versions of documents, and the way back to them.

use super::apply::ApplyClient;
use super::request::ApplyError;
use super::require_kind;
use super::reversal::{has_changed_again, reverse_request};
use super::watch::ChangeWatches;
use crate::authorize::AdminPrincipal;
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, QueryParams, in_range};
use crate::request_limits::RequestWorker;
use crate::scope::NamespaceScope;
use axum::extract::State;
use axum::response::Response;
use axum::{Extension, Json};
use causeway_api::{DocumentChange, HistoryQuery, UndoRequest};
use causeway_catalog::Catalog;
use causeway_gateway_state::GatewayState;
use causeway_model::ReasonCode;

const DEFAULT_LIMIT: usize = 50;
const MAX_LIMIT: usize = 10_000;

pub(in crate::handlers) async fn list(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
    Extension(worker): Extension<RequestWorker>,
    QueryParams(query): QueryParams<HistoryQuery>,
) -> Result<Json<Vec<DocumentChange>>, ApiError> {
    let limit = in_range("limit", query.limit, DEFAULT_LIMIT, MAX_LIMIT)?;
    let selected = select(&state, scope, query).await?;
    worker.run(move || selected.take(limit).collect()).await.map(Json)
}

/// The changes in `scope` that match `query`, the newest first.
async fn select(
    state: &GatewayState,
    scope: NamespaceScope,
    query: HistoryQuery,
) -> Result<impl Iterator<Item = DocumentChange> + use<>, ApiError> {
    let kind = query.kind.as_deref().map(require_kind).transpose()?.map(|kind| kind.name());
    state.history.wait_recorded().await;
    Ok(state.history.since(0).filter(move |change| {
        kind.is_none_or(|kind| kind == change.kind)
            && query.name.as_ref().is_none_or(|name| *name == change.name)
            && query.revision.is_none_or(|revision| revision == change.revision)
            && scope.contains_change(change)
    }))
}

pub(in crate::handlers) async fn undo(
    State(state): State<GatewayState>,
    actor: AuditActor,
    Extension(operator): Extension<AdminPrincipal>,
    Extension(worker): Extension<RequestWorker>,
    Extension(watches): Extension<ChangeWatches>,
    JsonBody(request): JsonBody<UndoRequest>,
) -> Result<Response, ApplyError> {
    let catalog = state.replica.registry.current().await.map_err(ApiError::from)?;
    let (kind, name) = request.document.clone().map(|one| (one.kind, one.name)).unzip();
    let query = HistoryQuery { kind, name, revision: Some(request.revision), limit: None };
    let selected = select(&state, operator.scope.clone(), query).await?;
    let reverse = worker.run(move || {
        let changes: Vec<DocumentChange> = selected.collect();
        check_undo(&catalog, &request, &changes)?;
        reverse_request(&changes, request.dry_run)
    });
    let reverse = reverse.await??;
    ApplyClient { state, actor, operator, worker }.apply(reverse, &watches).await
}

fn check_undo(
    catalog: &Catalog,
    request: &UndoRequest,
    changes: &[DocumentChange],
) -> Result<(), ApiError> {
    let revision = request.revision;
    let refuse = |reason, message: String| Err(ApiError::from_reason(reason, message));
    let Some(first) = changes.first() else {
        let message = format!(
            "the history has no such change in revision {revision}: see `causeway history`"
        );
        return refuse(ReasonCode::ChangeUnknown, message);
    };
    if first.from_kubernetes {
        let message = format!(
            "revision {revision} comes from Kubernetes, and the controller would repeat it: apply \
             the earlier objects there"
        );
        return refuse(ReasonCode::ManagedByKubernetes, message);
    }
    for DocumentChange { kind, name, before, after, .. } in changes {
        if before == after {
            let message = format!(
                "revision {revision} shared {kind} {name} with the federation, which cannot be \
                 undone: limit its `to` or `clusterSelector` instead"
            );
            return refuse(ReasonCode::InvalidValue, message);
        }
        if kind == "Link" && after.is_none() {
            let message = format!(
                "a removed link cannot be restored: run `causeway link invite --for {name}` here, \
                 and `causeway link accept` in {name}"
            );
            return refuse(ReasonCode::LinkUnknown, message);
        }
    }
    if request.document.is_none() && changes.len() < first.documents {
        let message = format!(
            "you can see only {} of the {} documents that revision {revision} changed: undo them \
             one by one, or apply their earlier files",
            changes.len(),
            first.documents
        );
        return refuse(ReasonCode::ChangeUnknown, message);
    }
    match changes.iter().find(|change| !request.force && has_changed_again(catalog, change)) {
        Some(DocumentChange { kind, name, .. }) => refuse(
            ReasonCode::ResourceChanged,
            format!(
                "{kind} {name} has changed again since revision {revision}: see `causeway history \
                 {}/{name}`, and use --force to discard the later changes too",
                kind.to_lowercase()
            ),
        ),
        None => Ok(()),
    }
}
