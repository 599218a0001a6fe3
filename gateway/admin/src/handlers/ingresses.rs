//! `/v1/ingresses`: a platform controller configures ingresses.

use crate::action_log::ActionLog;
use crate::error::ApiError;
use crate::extract::{AuditActor, parse_field, parse_json};
use crate::request_limits::{MAX_BODY_BYTES, RequestWorker};
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use causeway_api::EmptyResponse;
use causeway_api::ingresses::IngressesRequest;
use causeway_gateway_state::{GatewayState, StateChange};
use causeway_model::ReasonCode;

/// `PUT` replaces the configuration, and `PATCH` updates it.
pub(super) async fn store(
    State(state): State<GatewayState>,
    Extension(worker): Extension<RequestWorker>,
    Extension(actions): Extension<ActionLog>,
    actor: AuditActor,
    method: Method,
    body: Bytes,
) -> Result<Json<EmptyResponse>, ApiError> {
    let is_small = body.len() <= MAX_BODY_BYTES;
    let work = move || {
        change(&state, &method, parse_json(&body)?)?;
        let node = state.replica.node.id().to_string();
        actions.record_unless_repeated(&actor, "configure-ingresses", &node);
        Ok(Json(EmptyResponse {}))
    };
    if is_small { work() } else { worker.run(work).await? }
}

fn change(
    state: &GatewayState,
    method: &Method,
    request: IngressesRequest,
) -> Result<(), ApiError> {
    let mut stored = state.platform.ingresses();
    let table = if method == Method::PUT { Some(Default::default()) } else { stored.clone() };
    let mut table = table.ok_or_else(|| {
        let message = "this gateway has no ingresses to patch: send all of them first (PUT)";
        ApiError::new(StatusCode::CONFLICT, ReasonCode::AssignmentsUnknown, message)
    })?;
    table.revision = request.revision;
    for (name, changes) in request.ingresses {
        table.apply(parse_field("ingresses", &name)?, changes);
    }
    table.check().map_err(|error| ApiError::invalid("ingresses", error.message))?;
    let names: Vec<_> = stored.insert(table).entries.keys().cloned().collect();
    drop(stored);
    names.into_iter().for_each(|name| state.changes.notify(StateChange::Ingress(name)));
    Ok(())
}
