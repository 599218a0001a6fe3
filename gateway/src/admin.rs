//! The admin API: HTTPS and JSON for the command line, dashboards and GitOps.
//!
//! This module owns what operators may ask and how they are answered; what they ask and get is in [`api`], with a handler
//! file for each topic. It decides nothing about the cluster itself: intent is changed through the registry, and everything else is
//! read from the hub. Who may ask is decided by the credential of the request (`authorize.rs`); TLS is the caller's.

mod access;
pub mod api;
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
pub(crate) mod findings;
mod gateway_names;
mod gateways;
#[cfg(test)]
mod golden;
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
pub use findings::pluralize;

/// The largest body of a request, in bytes.
const MAX_BODY_BYTES: usize = 64 * 1024;
/// How long an answer waits for this replica to see the change that was just made.
const REPLICA_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The admin API of `hub`; `peers` are asked for what only they know. `credential` is the one that gateways write into contexts until it is
/// replaced.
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
        .route("/v1/apply", post(resources::apply).layer(DefaultBodyLimit::max(resources::MAX_BODY_BYTES)))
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

/// What holds for every request: the credential, the size of bodies, and a [`api::ApiProblem`] for
/// whatever is not there.
fn with_common_layers(routes: Router, identify: AdminAuthenticator) -> Router {
    routes
        .fallback(path_not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(middleware::from_fn_with_state(identify, authorize))
}

/// Adds to the answer that a name is unknown which one was probably meant.
async fn suggest_closest_name(State(state): State<GatewayState>, request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    let Some(unknown) = response.extensions_mut().remove::<UnknownNameError>() else { return response };
    match NameChecker::new(&state).closest(unknown.kind, &unknown.name) {
        Some(closest) => {
            let mut error = unknown.error;
            error.problem.message.push_str(&name_check::did_you_mean(Some(&closest)));
            error.into_response()
        }
        None => response,
    }
}

/// Gives memory back to the system after a large request, when its answer is told, which may be as large.
async fn release_memory(request: Request, next: Next) -> Response {
    let length = request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let is_large = length.is_some_and(|length: usize| length > MAX_BODY_BYTES);
    let response = next.run(request).await;
    if is_large { response.map(crate::malloc_trim::trim_after) } else { response }
}

async fn path_not_found(method: Method, uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(128).collect();
    let message = format!(
        "this gateway has no {method} {path}: compare the path with the API's description, and its release ({}) with yours",
        status::release()
    );
    ApiError::new(StatusCode::NOT_FOUND, "no-such-path", message)
}

async fn method_not_allowed(method: Method, uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(128).collect();
    let message = format!("{path} does not take {method}: the header Allow says what it takes");
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", message)
}

/// The registry as one file, as the leader has it.
async fn backup(State(state): State<GatewayState>, actor: AuditActor) -> Result<Response, ApiError> {
    let current = state.registry.current().await?;
    let _ = state.registry.wait_applied(current.revision(), REPLICA_WAIT_TIMEOUT).await;
    let registry = state.registry.clone();
    let result = tokio::task::spawn_blocking(move || registry.backup()).await;
    let bytes = result
        .map_err(|error| ApiError::from_reason("internal", error))?
        .map_err(|error| ApiError::from_reason(error.reason(), error))?;
    tracing::info!(bytes = bytes.len(), by = actor.0, "a backup was taken");
    Ok(([(CONTENT_TYPE, "application/octet-stream")], bytes).into_response())
}

/// Makes a change of intent, and waits a little until this replica shows it.
async fn propose_change(
    state: &GatewayState,
    by: &AuditActor,
    body: impl Into<CommandBody>,
) -> Result<CommittedChange, ApiError> {
    propose_command(state, crate::state::command(&by.0, body)).await
}

/// As [`propose_change`], of a command that is written already.
async fn propose_command(state: &GatewayState, command: Command) -> Result<CommittedChange, ApiError> {
    let proposed = state.registry.propose(command).await?;
    if let Err(lagging) = state.registry.wait_applied(proposed.revision, REPLICA_WAIT_TIMEOUT).await {
        // the change stands; only what is read here shows it later
        tracing::debug!(%lagging, "a change was made that this replica does not show yet");
    }
    Ok(proposed)
}
