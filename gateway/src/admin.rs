//! The admin API: HTTPS and JSON for the command line, dashboards and GitOps.
//!
//! This module defines the routes. Request and response types are in [`causeway_api`], and each
//! topic has its own handler file. Handlers change desired state through the registry and read
//! everything else from the gateway state. `authorize.rs` checks each request's credential; the
//! caller provides TLS.

mod access;
mod assignments;
mod audit;
mod authorize;
mod certificate_authority;
mod check;
mod credentials;
mod descriptions;
mod error;
mod exports;
mod extract;
mod gateway_names;
mod gateways;
mod links;
#[cfg(test)]
mod live;
mod name_check;
mod request_description;
mod resources;
mod services;
mod status;
#[cfg(test)]
mod tests;
mod tokens;
mod workloads;

use crate::cluster_peers::ClusterPeers;
use crate::state::GatewayState;
use authorize::{AdminAuthenticator, authorize};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use causeway_catalog::{Command, CommandBody};
use causeway_store::CommittedChange;
use error::{ApiError, UnknownNameError};
use extract::AuditActor;
use name_check::NameChecker;
use std::time::Duration;

pub(crate) use authorize::shared_credential;
pub use resources::{check as check_documents, kinds};

/// Default limit for request bodies.
const MAX_BODY_BYTES: usize = 64 * 1024;
/// How long a response waits for the local replica to apply the change it just made.
const REPLICA_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Builds the admin API router. `peers` is used to query other gateways. `credential` is the
/// initial shared credential, which gateways write into contexts until it is replaced.
pub(crate) fn router(state: GatewayState, peers: ClusterPeers, credential: String) -> Router {
    let routes = Router::new()
        .route("/v1/status", get(status::show))
        .route("/v1/services", get(services::list))
        .route("/v1/services/{service}", get(services::show))
        .route("/v1/resolve/{service}", get(services::resolve))
        .route("/v1/workloads", get(workloads::list))
        .route("/v1/gateways", get(gateways::list))
        .route("/v1/gateways/{node}", get(gateways::show).delete(gateways::remove))
        .route("/v1/gateways/{node}/drain", put(gateways::drain))
        .route("/v1/advertised", put(gateways::advertise))
        .route("/v1/tokens", get(tokens::list).post(tokens::create))
        .route("/v1/tokens/{id}", delete(tokens::revoke))
        .route("/v1/links", get(links::list))
        .route("/v1/links/invite", post(links::invite))
        .route("/v1/links/accept", post(links::accept))
        .route("/v1/links/{cluster}", get(links::show).delete(links::remove))
        .route("/v1/links/{cluster}/pause", put(links::pause))
        .route("/v1/links/{cluster}/policy", put(links::policy))
        .route("/v1/exports", get(exports::list))
        .route("/v1/exports/{service}", put(exports::put).delete(exports::delete))
        .route("/v1/backup", get(backup))
        .route("/v1/ca", get(certificate_authority::show))
        .route("/v1/ca/rotate", post(certificate_authority::rotate))
        .route("/v1/ca/activate", post(certificate_authority::activate))
        .route("/v1/ca/roots/{root}", delete(certificate_authority::drop_root))
        .route(
            "/v1/revocations",
            get(certificate_authority::list_revocations)
                .post(certificate_authority::revoke)
                .delete(certificate_authority::reinstate),
        )
        .route("/v1/check", get(check::run))
        .route("/v1/audit", get(audit::list))
        .route("/v1/credentials", get(credentials::list).post(credentials::create))
        .route("/v1/credentials/{name}", delete(credentials::revoke))
        .route("/v1/access/test", post(access::test_access))
        .route("/v1/access/report", get(access::report).with_state((state.clone(), peers)))
        .route(
            "/v1/apply",
            post(resources::apply).layer(DefaultBodyLimit::max(resources::MAX_BODY_BYTES)),
        )
        .route(
            "/v1/assignments",
            put(assignments::replace)
                .patch(assignments::update)
                .layer(DefaultBodyLimit::max(resources::MAX_BODY_BYTES)),
        )
        .route(
            "/v1/descriptions",
            get(descriptions::show)
                .put(descriptions::replace)
                .layer(DefaultBodyLimit::max(resources::MAX_BODY_BYTES)),
        )
        .route_layer(middleware::from_fn(release_memory))
        .route("/v1/resources/{kind}", get(resources::list))
        .route("/v1/resources/{kind}/{name}", get(resources::show).delete(resources::remove))
        .layer(middleware::from_fn_with_state(state.clone(), suggest_closest_name))
        .with_state(state.clone());
    with_common_layers(routes, authorize::authenticator(state, credential))
}

/// Adds authorization, the body size limit, and `ApiProblem` responses for unknown paths and
/// methods.
fn with_common_layers(routes: Router, identify: AdminAuthenticator) -> Router {
    routes
        .fallback(path_not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(middleware::from_fn_with_state(identify, authorize))
}

/// Middleware that adds a "did you mean" suggestion to unknown-name errors.
async fn suggest_closest_name(
    State(state): State<GatewayState>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = next.run(request).await;
    let Some(unknown) = response.extensions_mut().remove::<UnknownNameError>() else {
        return response;
    };
    match NameChecker::new(&state).closest(unknown.kind, &unknown.name) {
        Some(closest) => {
            let mut error = unknown.error;
            error.problem.message.push_str(&name_check::did_you_mean(Some(&closest)));
            error.into_response()
        }
        None => response,
    }
}

/// Middleware that returns memory to the system after a large request. It waits until the response
/// has been sent, since that may be just as large.
async fn release_memory(request: Request, next: Next) -> Response {
    let length =
        request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let is_large = length.is_some_and(|length: usize| length > MAX_BODY_BYTES);
    let response = next.run(request).await;
    if is_large { response.map(crate::malloc_trim::trim_after) } else { response }
}

async fn path_not_found(method: Method, uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(128).collect();
    let message = format!(
        "this gateway has no {method} {path}: check the path against the API reference, and the \
         gateway's release ({}) against your client's",
        status::release()
    );
    ApiError::new(StatusCode::NOT_FOUND, "no-such-path", message)
}

async fn method_not_allowed(method: Method, uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(128).collect();
    let message =
        format!("{path} does not support {method}: see the Allow header for supported methods");
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", message)
}

/// Returns a backup file of the registry, after catching up with the leader.
async fn backup(
    State(state): State<GatewayState>,
    actor: AuditActor,
) -> Result<Response, ApiError> {
    let current = state.registry.current().await?;
    let _ = state.registry.wait_applied(current.revision(), REPLICA_WAIT_TIMEOUT).await;
    let registry = state.registry.clone();
    let result = tokio::task::spawn_blocking(move || registry.backup()).await;
    let bytes = result
        .map_err(|error| ApiError::from_reason("internal", error))?
        .map_err(|error| ApiError::from_reason(error.reason(), error))?;
    tracing::info!(bytes = bytes.len(), by = actor.0, "backup created");
    Ok(([(CONTENT_TYPE, "application/octet-stream")], bytes).into_response())
}

/// Proposes a change to the desired state and briefly waits for the local replica to apply it.
async fn propose_change(
    state: &GatewayState,
    by: &AuditActor,
    body: impl Into<CommandBody>,
) -> Result<CommittedChange, ApiError> {
    propose_command(state, crate::state::command(&by.0, body)).await
}

/// Like [`propose_change`], for a command that is already built.
async fn propose_command(
    state: &GatewayState,
    command: Command,
) -> Result<CommittedChange, ApiError> {
    let proposed = state.registry.propose(command).await?;
    if let Err(lagging) = state.registry.wait_applied(proposed.revision, REPLICA_WAIT_TIMEOUT).await
    {
        // The change is committed; local reads just see it later.
        tracing::debug!(%lagging, "change committed but not yet applied by this replica");
    }
    Ok(proposed)
}
