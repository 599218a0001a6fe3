//! The controller's HTTPS server: admission webhooks, and join tokens for additional gateways.

use crate::admin::GatewayAdminApi;
use crate::admission_cache::AdmissionCache;
use crate::events::EventRecorder;
use crate::gateway_join::{self, AUDIENCE};
use crate::gateway_startup::OVERLAY_PORT;
use crate::injection_webhook::{self, AdmissionReview};
use crate::install_scope::InstallScope;
use crate::preview_webhook;
use crate::quota::QuotaRules;
use crate::token_review::{RequestFailure, TokenReviewer};
use crate::validating_webhook;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use causeway_api::CaInfo;
use causeway_inject::{AGENT_PORT, CaptureInstaller, InjectionSettings, PinSource};
use causeway_runtime::ReadyGuard;
use causeway_wire::join_token::ClusterPin;
use kube::Client;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// An object has at most 3 MiB, and a review may contain two versions of it.
const MAX_REVIEW_BYTES: usize = 8 << 20;
/// Interval between polls of the pin.
const PIN_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The interval until there is a pin.
const PIN_RETRY_DELAY: Duration = Duration::from_millis(250);

/// State shared by the request handlers.
pub(crate) struct WebhookState {
    pub(crate) client: Client,
    pub(crate) install: InstallScope,
    pub(crate) admin: GatewayAdminApi,
    pub(crate) sidecar: InjectionSettings,
    pub(crate) cache: AdmissionCache,
    pub(crate) agents: bool,
    pub(crate) quotas: QuotaRules,
    pub(crate) events: EventRecorder,
    /// For the tokens of joining gateways.
    pub(crate) tokens: TokenReviewer,
    /// The mesh cluster's pin, once the gateway has provided it.
    pub(crate) pin: watch::Receiver<Option<String>>,
}

pub(crate) fn router(state: WebhookState) -> Router {
    Router::new()
        .route("/inject", post(inject).layer(DefaultBodyLimit::max(MAX_REVIEW_BYTES)))
        .route("/validate", post(validate).layer(DefaultBodyLimit::max(MAX_REVIEW_BYTES)))
        .route("/preview", post(preview).layer(DefaultBodyLimit::max(MAX_REVIEW_BYTES)))
        .route("/validate-namespace", post(validate_namespace))
        .route("/join", post(join))
        .with_state(Arc::new(state))
}

async fn inject(
    State(state): State<Arc<WebhookState>>,
    Json(review): Json<AdmissionReview>,
) -> Result<Json<Value>, RequestFailure> {
    let pin = state.pin.borrow().clone();
    let pin = pin.ok_or((
        StatusCode::SERVICE_UNAVAILABLE,
        "the gateway of this pod has not started yet".to_owned(),
    ))?;
    let mut settings = InjectionSettings { pin: PinSource::Text(pin), ..state.sidecar.clone() };
    if state.agents {
        settings.capture = CaptureInstaller::Agent(AGENT_PORT);
    }
    let pod = &review.request.object;
    let namespace = &review.request.namespace;
    settings.open_ports = state.cache.webhook_ports(pod, namespace);
    if state.cache.restricts_egress(namespace, &state.install.namespace) {
        settings.config.await_egress_policies();
    }
    match state.cache.namespace(&state.client, namespace).await {
        Some(known) => settings.namespaces = [(namespace.clone(), known)].into(),
        None => tracing::warn!(namespace, "{}", injection_webhook::NAMESPACE_UNKNOWN),
    }
    Ok(Json(injection_webhook::review(review, &settings, &state.events)))
}

async fn validate_namespace(
    State(state): State<Arc<WebhookState>>,
    Json(review): Json<AdmissionReview>,
) -> Json<Value> {
    Json(injection_webhook::review_namespace(&review.request, &state.sidecar.config))
}

async fn validate(
    State(state): State<Arc<WebhookState>>,
    Json(review): Json<AdmissionReview>,
) -> Json<Value> {
    Json(validating_webhook::review(review, &state.admin, &state.quotas).await)
}

async fn preview(
    State(state): State<Arc<WebhookState>>,
    Json(review): Json<AdmissionReview>,
) -> Json<Value> {
    Json(preview_webhook::review(review, &state.admin, &state.quotas).await)
}

/// Exchanges a gateway's service-account token for a join token.
async fn join(
    State(state): State<Arc<WebhookState>>,
    headers: HeaderMap,
) -> Result<String, RequestFailure> {
    let bearer =
        headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let Some(bearer) = bearer else {
        let message = format!(
            "a service-account token for the audience {AUDIENCE} is required (Authorization: \
             Bearer TOKEN)"
        );
        return Err((StatusCode::UNAUTHORIZED, message));
    };
    gateway_join::token(&state.install, &state.admin, &state.tokens, bearer).await
}

/// Polls the pin and drops `ready` once there is one.
pub(crate) async fn watch_pin(
    admin: GatewayAdminApi,
    install: InstallScope,
    pin: watch::Sender<Option<String>>,
    ready: ReadyGuard,
) {
    let mut ready = Some(ready);
    let all =
        format!("{}.{}.svc:{OVERLAY_PORT}", install.object_name("gateway"), install.namespace);
    loop {
        match admin.get::<CaInfo>("/v1/ca").await {
            Ok(CaInfo { pin: Some(now), .. }) => {
                let now = with_gateway(&now, &all).unwrap_or(now);
                pin.send_if_modified(|known| known.replace(now.clone()).as_ref() != Some(&now));
                drop(ready.take());
            }
            Ok(_) => tracing::debug!("no gateway advertises an address"),
            Err(error) => tracing::debug!(%error, "there is no pin yet"),
        }
        tokio::time::sleep(if ready.is_some() { PIN_RETRY_DELAY } else { PIN_REFRESH_INTERVAL })
            .await;
    }
}

/// Adds `address` to `pin`. A pod keeps its pin for life, and the name of the gateways' Service
/// also leads to those that join later.
fn with_gateway(pin: &str, address: &str) -> Option<String> {
    let mut pin: ClusterPin = pin.parse().ok()?;
    pin.gateways.push(address.parse().ok()?);
    Some(pin.to_string()).filter(|longer| longer.parse::<ClusterPin>().is_ok())
}
