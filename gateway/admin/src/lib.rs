//! The admin API: HTTPS and JSON for the command line, dashboards and GitOps.
//!
//! Each request passes `authorize`, which checks its credential, and `request_limits`, which bounds
//! memory, and then reaches one of the `handlers`. They change desired state through the registry
//! (`propose`) and read everything else from the gateway state. Request and response types are in
//! [`causeway_api`]. The caller provides TLS.

mod action_log;
mod authorize;
mod call_preview;
mod change_scope;
mod change_verdict;
mod dashboard;
mod diagnosis;
mod error;
mod extract;
#[cfg(test)]
#[allow(dead_code, reason = "each crate uses a part of it")]
#[path = "../../state/src/tests/fixture.rs"]
mod fixture;
mod handlers;
mod health_checks;
mod ingress_backends;
mod join_tokens;
mod name_check;
mod path_choice;
mod propose;
mod request_limits;
mod request_span;
mod rollback_guard;
mod scope;
mod scope_checks;
#[cfg(test)]
mod tests;
mod traffic;
mod wildcard;

use authorize::{AdminAuthenticator, InitialCredential, authorize};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use causeway_gateway_state::{ClusterPeers, GatewayState};
use causeway_model::ReasonCode;
use causeway_runtime::suggest::did_you_mean;
use causeway_wire::view::VersionInfo;
use error::{ApiError, UnknownNameError};
use name_check::NameChecker;
use request_limits::limit_requests;
use scope::NamespaceScope;
use std::sync::Arc;

pub use authorize::shared_credential;
pub use health_checks::local_causes;

/// Builds the admin API router. `peers` is used to query other gateways. `credential` is the
/// initial shared credential, which gateways write into contexts until it is replaced.
pub fn router(state: GatewayState, peers: ClusterPeers, credential: String) -> Router {
    let routes = handlers::routes(&state, peers)
        .layer(Extension(InitialCredential(credential.as_str().into())))
        .layer(middleware::from_fn_with_state(state.clone(), suggest_closest_name))
        .layer(middleware::from_fn_with_state(state.clone(), rollback_guard::add_guard))
        .layer(middleware::from_fn_with_state(state.clone(), wait_for_history))
        .with_state(state.clone());
    with_common_layers(routes, authorize::authenticator(state, credential))
        .merge(dashboard::routes())
}

/// Adds authorization, the request limits, and `ApiProblem` responses for unknown paths and
/// methods.
fn with_common_layers(routes: Router, identify: AdminAuthenticator) -> Router {
    routes
        .fallback(path_not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(DefaultBodyLimit::disable())
        .layer(middleware::from_fn_with_state(Arc::default(), limit_requests))
        .layer(middleware::from_fn_with_state(identify, authorize))
        .layer(middleware::from_fn(request_span::in_request_span))
}

/// Middleware that delays the response to a change until a crash cannot lose its history entry.
async fn wait_for_history(
    State(state): State<GatewayState>,
    request: Request,
    next: Next,
) -> Response {
    let is_change = !request.method().is_safe();
    let response = next.run(request).await;
    if is_change {
        state.history.wait_recorded().await;
    }
    response
}

/// Middleware that adds a "did you mean" suggestion to unknown-name errors.
async fn suggest_closest_name(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = next.run(request).await;
    let Some(unknown) = response.extensions_mut().remove::<UnknownNameError>() else {
        return response;
    };
    match NameChecker::new(&state).within(&scope).closest(unknown.kind, &unknown.name) {
        Some(closest) => {
            let mut error = unknown.error;
            error.problem.message.push_str(&did_you_mean(Some(&closest)));
            error.into_response()
        }
        None => response,
    }
}

async fn path_not_found(method: Method, uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(128).collect();
    let message = format!(
        "this gateway has no {method} {path}: check the path against the API reference, and the \
         gateway's release ({}) against your client's",
        VersionInfo::current().release
    );
    ApiError::new(StatusCode::NOT_FOUND, ReasonCode::NoSuchPath, message)
}

async fn method_not_allowed(method: Method, uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(128).collect();
    let message =
        format!("{path} does not support {method}: see the Allow header for supported methods");
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, ReasonCode::MethodNotAllowed, message)
}
