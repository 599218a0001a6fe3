//! Lets a team use the admin API for its own namespace, without a Role in Causeway's.
//!
//! The CLI proves that its user may create tokens for a service account, and gets a temporary
//! credential for that account's namespace. Both requests come through the API server's proxy.

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::config::GrantPolicy;
use crate::token_review::{RequestFailure, TokenReviewer};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::IntoResponse;
use axum::routing::get;
use causeway_api::context::ContextFile;
use causeway_api::team_access::{
    AUDIENCE, CREDENTIAL_PATH, TOKEN_HEADER, TUNNEL_PATH, TUNNEL_PROTOCOL,
};
use causeway_api::{CaInfo, CreateCredentialRequest, CreatedCredential};
use causeway_model::account;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::api::PostParams;
use kube::{Api, Client};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The admin API of the gateway in this pod.
const ADMIN_ADDRESS: &str = "127.0.0.1:7444";
/// Far fewer than the webhooks and the admin API accept, so that teams cannot crowd them out.
const MAX_TUNNELS: usize = 64;
/// No temporary credential lasts longer.
const TUNNEL_LIFETIME: Duration = Duration::from_secs(3600);

struct TeamAccess {
    client: Client,
    admin: GatewayAdminApi,
    grants: GrantPolicy,
    tokens: TokenReviewer,
    tunnels: Arc<Semaphore>,
}

pub(crate) fn router(client: Client, admin: GatewayAdminApi, grants: GrantPolicy) -> Router {
    let tokens = TokenReviewer::new(client.clone(), AUDIENCE);
    let tunnels = Arc::new(Semaphore::new(MAX_TUNNELS));
    Router::new()
        .route(CREDENTIAL_PATH, get(issue_context))
        .route(TUNNEL_PATH, get(open_tunnel))
        .with_state(Arc::new(TeamAccess { client, admin, grants, tokens, tunnels }))
}

/// Exchanges a service account's token for a context file.
async fn issue_context(
    State(state): State<Arc<TeamAccess>>,
    headers: HeaderMap,
) -> Result<String, RequestFailure> {
    let token = headers.get(TOKEN_HEADER).and_then(|value| value.to_str().ok());
    let user = state.tokens.authenticate(token.unwrap_or_default()).await?;
    let name = user.username.clone().unwrap_or_default();
    let (namespace, account) = name
        .strip_prefix("system:serviceaccount:")
        .and_then(|rest| rest.split_once(':'))
        .and_then(|(namespace, account)| Some((namespace, account::parse(account).ok()?)))
        .ok_or_else(|| (StatusCode::FORBIDDEN, format!("{name} is not a service account")))?;
    // documents do not pass the controller, which checks the grants
    let may_change =
        state.grants != GrantPolicy::Require && may_edit(&state.client, user, namespace).await?;
    let request = CreateCredentialRequest {
        name: account.to_string(),
        role: if may_change { "operator" } else { "viewer" }.to_owned(),
        namespaces: Some(vec![namespace.to_owned()]),
        temporary: true,
        ttl_seconds: None,
    };
    let context = create_context(&state.admin, &request).await.map_err(unavailable)?;
    tracing::debug!(user = name, role = request.role, "issued a temporary credential");
    context.to_toml().map_err(unavailable)
}

async fn may_edit(
    client: &Client,
    user: UserInfo,
    namespace: &str,
) -> Result<bool, RequestFailure> {
    let attributes = ResourceAttributes {
        group: Some("causeway.mesh".to_owned()),
        resource: Some("accesspolicies".to_owned()),
        verb: Some("create".to_owned()),
        namespace: Some(namespace.to_owned()),
        ..ResourceAttributes::default()
    };
    let spec = SubjectAccessReviewSpec {
        user: user.username,
        groups: user.groups,
        resource_attributes: Some(attributes),
        ..SubjectAccessReviewSpec::default()
    };
    let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
    let api = Api::<SubjectAccessReview>::all(client.clone());
    let review = api.create(&PostParams::default(), &review).await.map_err(unavailable)?;
    Ok(review.status.is_some_and(|status| status.allowed))
}

async fn create_context(
    admin: &GatewayAdminApi,
    request: &CreateCredentialRequest,
) -> Result<ContextFile, GatewayAdminError> {
    let created: CreatedCredential = admin.call(Method::POST, "/v1/credentials", request).await?;
    let ca: CaInfo = admin.get("/v1/ca").await?;
    Ok(ContextFile {
        admin: format!("https://{ADMIN_ADDRESS}"),
        credential: created.credential,
        ca: ca.roots.into_iter().map(|root| root.pem).collect(),
        also: Vec::new(),
    })
}

/// Upgrades the connection, and relays it to the admin API, which authenticates its requests.
async fn open_tunnel(
    State(state): State<Arc<TeamAccess>>,
    request: Request,
) -> Result<impl IntoResponse, RequestFailure> {
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != TUNNEL_PROTOCOL) {
        return Err((StatusCode::BAD_REQUEST, format!("send `Upgrade: {TUNNEL_PROTOCOL}`")));
    }
    let permit = Arc::clone(&state.tunnels).try_acquire_owned().map_err(|_| {
        let message = format!("teams have {MAX_TUNNELS} connections open: try again later");
        (StatusCode::TOO_MANY_REQUESTS, message)
    })?;
    tokio::spawn(async move {
        if let Ok(Err(error)) = timeout(TUNNEL_LIFETIME, relay(request)).await {
            tracing::debug!(%error, "a connection to the admin API has failed");
        }
        drop(permit);
    });
    Ok((StatusCode::SWITCHING_PROTOCOLS, [(CONNECTION, "upgrade"), (UPGRADE, TUNNEL_PROTOCOL)]))
}

async fn relay(request: Request) -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut client = TokioIo::new(hyper::upgrade::on(request).await?);
    let mut gateway = TcpStream::connect(ADMIN_ADDRESS).await?;
    gateway.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut gateway).await?;
    Ok(())
}

fn unavailable(error: impl Error) -> RequestFailure {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
