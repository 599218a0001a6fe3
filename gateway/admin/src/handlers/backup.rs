//! `/v1/backup`: the registry as a file for `causeway restore`.

use crate::error::ApiError;
use crate::extract::AuditActor;
use crate::propose::REPLICA_WAIT_TIMEOUT;
use crate::request_limits::RequestWorker;
use axum::Extension;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use causeway_gateway_state::GatewayState;

/// Returns a backup file of the registry, after catching up with the leader.
pub(super) async fn download(
    State(state): State<GatewayState>,
    Extension(worker): Extension<RequestWorker>,
    actor: AuditActor,
) -> Result<Response, ApiError> {
    let current = state.replica.registry.current().await?;
    let _ = state.replica.registry.wait_applied(current.revision(), REPLICA_WAIT_TIMEOUT).await;
    let registry = state.replica.registry.clone();
    let bytes = worker
        .run(move || registry.backup())
        .await?
        .map_err(|error| ApiError::from_reason(error.reason(), error))?;
    tracing::info!(bytes = bytes.len(), by = actor.name, "backup created");
    Ok(([(CONTENT_TYPE, "application/octet-stream")], bytes).into_response())
}
