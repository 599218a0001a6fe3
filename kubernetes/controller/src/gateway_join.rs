//! Join tokens for further gateways: a pod of this installation proves by its service-account token
//! that it may be one.

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::install_scope::InstallScope;
use causeway_gateway::admin::api::{CreateTokenRequest, CreatedToken};
use http::{Method, StatusCode};
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use kube::api::PostParams;
use kube::{Api, Client};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const LOG_TARGET: &str = "causeway_controller::joins";

/// For whom the tokens are with which pods ask to join: a token for the mesh or for the API server
/// does not do.
pub(crate) const AUDIENCE: &str = "causeway-gateway";
/// How long a join token is good, in seconds. It works once, at the first start, which may have to
/// be tried for a while.
const TTL: u64 = 24 * 3600;
/// The shortest time between two questions to the API server: anybody in the Kubernetes cluster may ask to join.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// How long a request may wait for its turn.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Who may ask the API server next.
#[derive(Debug, Default)]
pub(crate) struct JoinRateLimit(Mutex<Option<Instant>>);

impl JoinRateLimit {
    /// When the next turn is; none if too many wait already.
    fn reserve(&self, now: Instant) -> Option<Instant> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = last.map_or(now, |last| now.max(last + REVIEW_INTERVAL));
        (slot - now <= MAX_WAIT).then(|| *last.insert(slot))
    }
}

/// A join token for whoever shows `shown`.
pub(crate) async fn token(
    client: &Client,
    install: &InstallScope,
    admin: &GatewayAdminApi,
    (rate, bearer): (&JoinRateLimit, &str),
) -> Result<String, (StatusCode, String)> {
    let Some(slot) = rate.reserve(Instant::now()) else {
        return Err((
            StatusCode::TOO_MANY_REQUESTS,
            "too many ask to join: ask again in a moment".to_owned(),
        ));
    };
    sleep_until(slot).await;
    let user = result(client, bearer).await?;
    let expected = format!("system:serviceaccount:{}:{}", install.namespace, install.service_account());
    if user != expected {
        tracing::warn!(target: LOG_TARGET, user, "refused a request to join as a gateway: wrong service account");
        return Err((StatusCode::FORBIDDEN, format!("{user} may not be a gateway: only {expected} may")));
    }
    let request = CreateTokenRequest {
        role: "gateway".to_owned(),
        ttl_seconds: Some(TTL),
        ..CreateTokenRequest::default()
    };
    match admin.call::<CreatedToken>(Method::POST, "/v1/tokens", &request).await {
        Ok(created) => Ok(created.token),
        Err(error @ GatewayAdminError::Refused { .. }) => Err((StatusCode::CONFLICT, error.to_string())),
        Err(error) => Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
    }
}

/// Who the API server says has this token.
async fn result(client: &Client, bearer: &str) -> Result<String, (StatusCode, String)> {
    let spec = TokenReviewSpec { audiences: Some(vec![AUDIENCE.to_owned()]), token: Some(bearer.to_owned()) };
    let review = TokenReview { spec, ..TokenReview::default() };
    let result = Api::<TokenReview>::all(client.clone()).create(&PostParams::default(), &review).await;
    let status = match result {
        Ok(review) => review.status.unwrap_or_default(),
        Err(error) => {
            let message = format!("the API server cannot be asked whose token that is: {error}");
            return Err((StatusCode::SERVICE_UNAVAILABLE, message));
        }
    };
    match status.user.and_then(|user| user.username).filter(|_| status.authenticated == Some(true)) {
        Some(user) => Ok(user),
        None => {
            let cause = status.error.unwrap_or_else(|| format!("it is none for the audience {AUDIENCE}"));
            Err((StatusCode::UNAUTHORIZED, format!("the service-account token is not good: {cause}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_server_is_not_asked_more_often_than_it_may_be() {
        let (rate, now) = (JoinRateLimit::default(), Instant::now());
        let most = MAX_WAIT.as_millis() / REVIEW_INTERVAL.as_millis();
        for n in 0..=u32::try_from(most).unwrap() {
            assert_eq!(rate.reserve(now), Some(now + REVIEW_INTERVAL * n));
        }
        assert_eq!(rate.reserve(now), None);
        assert_eq!(rate.reserve(now + MAX_WAIT * 2), Some(now + MAX_WAIT * 2), "nobody waits any more");
    }
}
