//! Authenticates service-account tokens with the API server.

use http::StatusCode;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use kube::api::PostParams;
use kube::{Api, Client};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Minimum interval between token reviews, because any pod in the cluster can cause them.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// How long a request may wait for a slot.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The status and text of a response.
pub(crate) type RequestFailure = (StatusCode, String);

/// Limits the rate of token reviews.
#[derive(Debug, Default)]
struct ReviewRateLimit(Mutex<Option<Instant>>);

impl ReviewRateLimit {
    /// Reserves the next slot; `None` if the wait would be too long.
    fn reserve(&self, now: Instant) -> Option<Instant> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = last.map_or(now, |last| now.max(last + REVIEW_INTERVAL));
        (slot - now <= MAX_WAIT).then(|| *last.insert(slot))
    }
}

/// Accepts the tokens for one audience.
pub(crate) struct TokenReviewer {
    client: Client,
    audience: &'static str,
    rate: ReviewRateLimit,
}

impl TokenReviewer {
    pub(crate) fn new(client: Client, audience: &'static str) -> Self {
        Self { client, audience, rate: ReviewRateLimit::default() }
    }

    /// Returns the holder of `token`.
    pub(crate) async fn authenticate(&self, token: &str) -> Result<UserInfo, RequestFailure> {
        let Some(slot) = self.rate.reserve(Instant::now()) else {
            let message = "too many requests with tokens: try again later";
            return Err((StatusCode::TOO_MANY_REQUESTS, message.to_owned()));
        };
        sleep_until(slot).await;
        let audience = self.audience;
        let spec = TokenReviewSpec {
            audiences: Some(vec![audience.to_owned()]),
            token: Some(token.to_owned()),
        };
        let review = TokenReview { spec, ..TokenReview::default() };
        let api = Api::<TokenReview>::all(self.client.clone());
        let status = match api.create(&PostParams::default(), &review).await {
            Ok(review) => review.status.unwrap_or_default(),
            Err(error) => {
                let message = format!("the token review by the API server failed: {error}");
                return Err((StatusCode::SERVICE_UNAVAILABLE, message));
            }
        };
        match status.user {
            Some(user) if status.authenticated == Some(true) => Ok(user),
            _ => {
                let cause = status
                    .error
                    .unwrap_or_else(|| format!("it was not issued for the audience {audience}"));
                Err((StatusCode::UNAUTHORIZED, format!("invalid service-account token: {cause}")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_reviews_are_rate_limited() {
        let rate = ReviewRateLimit::default();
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
