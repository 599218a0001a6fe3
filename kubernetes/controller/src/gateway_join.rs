//! Issues join tokens to additional gateways, which authenticate with their service-account token.

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::install_scope::InstallScope;
use crate::token_review::{RequestFailure, TokenReviewer};
use causeway_api::{CreateTokenRequest, CreatedToken};
use http::{Method, StatusCode};

/// Required token audience. Tokens for the mesh or the API server are not accepted.
pub(crate) const AUDIENCE: &str = "causeway-gateway";
/// Lifetime of a join token in seconds. It is used once, but the first start may be retried for a
/// long time.
const TTL: u64 = 24 * 3600;

/// Issues a join token if `bearer` is a token of the gateways' service account.
pub(crate) async fn token(
    install: &InstallScope,
    admin: &GatewayAdminApi,
    tokens: &TokenReviewer,
    bearer: &str,
) -> Result<String, RequestFailure> {
    let user = tokens.authenticate(bearer).await?.username.unwrap_or_default();
    let expected =
        format!("system:serviceaccount:{}:{}", install.namespace, install.service_account());
    if user != expected {
        tracing::warn!(user, "refused a request to join as a gateway: wrong service account");
        return Err((
            StatusCode::FORBIDDEN,
            format!("{user} may not join as a gateway: only {expected} may"),
        ));
    }
    let request = CreateTokenRequest {
        role: "gateway".to_owned(),
        ttl_seconds: Some(TTL),
        ..CreateTokenRequest::default()
    };
    match admin.call::<CreatedToken>(Method::POST, "/v1/tokens", &request).await {
        Ok(created) => Ok(created.token),
        Err(error @ GatewayAdminError::Refused { .. }) => {
            Err((StatusCode::CONFLICT, error.to_string()))
        }
        Err(error) => Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
    }
}
