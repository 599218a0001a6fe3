//! Forwards admitted requests to a gateway, and passes only known headers in each direction.

use super::browser::redirecting_page;
use super::guard::{DashboardAction, DashboardGuard, is_from_other_origin};
use crate::api::{AdminRequest, LiveClient, POLL_TIMEOUT};
use anyhow::Result;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::{Json, Router};
use causeway_api::ApiProblem;
use std::sync::Arc;

const START_PAGE: &str = "/dashboard/";
const REQUEST_HEADERS: [&str; 3] = ["accept", "accept-encoding", "if-none-match"];
const RESPONSE_HEADERS: [&str; 8] = [
    "cache-control",
    "content-encoding",
    "content-security-policy",
    "content-type",
    "cross-origin-opener-policy",
    "etag",
    "permissions-policy",
    "vary",
];
/// Set on every response that does not have them.
const SECURITY_HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

struct DashboardProxy {
    api: LiveClient,
    guard: DashboardGuard,
}

pub(super) fn router(api: LiveClient, guard: DashboardGuard) -> Router {
    Router::new().fallback(respond).with_state(Arc::new(DashboardProxy { api, guard }))
}

async fn respond(State(proxy): State<Arc<DashboardProxy>>, request: Parts) -> Response {
    let mut response = match proxy.guard.admit(&request) {
        Err(refusal) => problem(refusal.status, refusal.reason, refusal.message.to_owned()),
        Ok(DashboardAction::SignIn) => sign_in(&proxy.guard, &request),
        Ok(DashboardAction::Redirect) => Redirect::to(START_PAGE).into_response(),
        Ok(DashboardAction::Forward) => forward(proxy, &request).await.unwrap_or_else(|error| {
            problem(StatusCode::BAD_GATEWAY, "gateway-unreachable", format!("{error:#}"))
        }),
    };
    let headers = response.headers_mut();
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    for (name, value) in SECURITY_HEADERS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn sign_in(guard: &DashboardGuard, request: &Parts) -> Response {
    let cookie = [(SET_COOKIE, guard.set_cookie())];
    // After a link from elsewhere, browsers follow a redirect without the cookie.
    if is_from_other_origin(request) {
        return (cookie, Html(redirecting_page(START_PAGE))).into_response();
    }
    (cookie, Redirect::to(START_PAGE)).into_response()
}

async fn forward(proxy: Arc<DashboardProxy>, request: &Parts) -> Result<Response> {
    let mut forwarded = AdminRequest::get(request.uri.path_and_query().map_or("", |p| p.as_str()))
        .timeout(POLL_TIMEOUT);
    for name in REQUEST_HEADERS {
        if let Some(value) = request.headers.get(name).and_then(|value| value.to_str().ok()) {
            forwarded = forwarded.header(name, value);
        }
    }
    let exchange = tokio::task::spawn_blocking(move || proxy.api.exchange(&forwarded));
    let (head, body) = exchange.await??.into_parts();
    let mut response = Response::new(body.into());
    *response.status_mut() = head.status;
    for name in RESPONSE_HEADERS {
        for value in head.headers.get_all(name) {
            response.headers_mut().append(name, value.clone());
        }
    }
    Ok(response)
}

fn problem(status: StatusCode, reason: &str, message: String) -> Response {
    (status, Json(ApiProblem { reason: reason.into(), message })).into_response()
}
