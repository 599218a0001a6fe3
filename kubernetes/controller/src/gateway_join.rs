//! Issues join tokens to additional gateways, which authenticate with their service-account token.

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::install_scope::InstallScope;
use causeway_api::{CreateTokenRequest, CreatedToken};
use http::{Method, StatusCode};
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use kube::api::PostParams;
use kube::{Api, Client};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Required token audience. Tokens for the mesh or the API server are not accepted.
pub(crate) const AUDIENCE: &str = "causeway-gateway";
/// Lifetime of a join token in seconds. It is used once, but the first start may be retried for a
/// long time.
const TTL: u64 = 24 * 3600;
/// Minimum interval between token reviews, because any pod in the cluster can send join requests.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// How long a request may wait for a slot.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Limits the rate of token reviews.
#[derive(Debug, Default)]
pub(crate) struct JoinRateLimit(Mutex<Option<Instant>>);

impl JoinRateLimit {
    /// Reserves the next slot; `None` if the wait would be too long.
    fn reserve(&self, now: Instant) -> Option<Instant> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = last.map_or(now, |last| now.max(last + REVIEW_INTERVAL));
        (slot - now <= MAX_WAIT).then(|| *last.insert(slot))
    }
}

/// Issues a join token if `bearer` is a token of the gateways' service account.
pub(crate) async fn token(
    client: &Client,
    install: &InstallScope,
    admin: &GatewayAdminApi,
    rate: &JoinRateLimit,
    bearer: &str,
) -> Result<String, (StatusCode, String)> {
    let Some(slot) = rate.reserve(Instant::now()) else {
        return Err((
            StatusCode::TOO_MANY_REQUESTS,
            "too many join requests: try again later".to_owned(),
        ));
    };
    sleep_until(slot).await;
    let user = authenticate(client, bearer).await?;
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

/// Authenticates a token with the API server and returns the user name.
async fn authenticate(client: &Client, bearer: &str) -> Result<String, (StatusCode, String)> {
    let spec = TokenReviewSpec {
        audiences: Some(vec![AUDIENCE.to_owned()]),
        token: Some(bearer.to_owned()),
    };
    let review = TokenReview { spec, ..TokenReview::default() };
    let result =
        Api::<TokenReview>::all(client.clone()).create(&PostParams::default(), &review).await;
    let status = match result {
        Ok(review) => review.status.unwrap_or_default(),
        Err(error) => {
            let message = format!("the token review by the API server failed: {error}");
            return Err((StatusCode::SERVICE_UNAVAILABLE, message));
        }
    };
    match status.user.and_then(|user| user.username) {
        Some(user) if status.authenticated == Some(true) => Ok(user),
        _ => {
            let cause = status
                .error
                .unwrap_or_else(|| format!("it was not issued for the audience {AUDIENCE}"));
            Err((StatusCode::UNAUTHORIZED, format!("invalid service-account token: {cause}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_reviews_are_rate_limited() {
        let rate = JoinRateLimit::default();
        let now = Instant::now();
        let most = MAX_WAIT.as_millis() / REVIEW_INTERVAL.as_millis();
        for n in 0..=u32::try_from(most).unwrap() {
            assert_eq!(rate.reserve(now), Some(now + REVIEW_INTERVAL * n));
        }
        assert_eq!(rate.reserve(now), None);
        assert_eq!(
            rate.reserve(now + MAX_WAIT * 2),
            Some(now + MAX_WAIT * 2),
            "nobody waits any more"
        );
    }
}
