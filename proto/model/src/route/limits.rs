//! Rate limits, circuit breakers and session affinity.

use super::{CookieKey, HeaderKey, Percent, RouteDuration, validate::checked};
use crate::{BoundedU32, Since};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RateLimit {
    /// The sustained rate.
    pub requests_per_second: BoundedU32<1, 1_000_000>,
    /// Maximum burst after an idle period. Defaults to one second of requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<BoundedU32<1, 1_000_000>>,
    /// Scope of the limit. sidecar: each calling sidecar limits its own requests. client: each
    /// endpoint's sidecar limits the requests of each identity, across all of its replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = RateLimitScope::Sidecar))]
    pub per: Option<RateLimitScope>,
    /// Whether an ingress counts each client address separately.
    #[serde(default, skip_serializing_if = "Since::<4>::omit")]
    pub per_address: bool,
}

/// Where a rate limit is enforced. Each sidecar counts independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RateLimitScope {
    /// Each calling sidecar limits the requests that it sends.
    Sidecar,
    /// Each sidecar of the service limits the requests from each client identity.
    Client,
}

impl RateLimit {
    /// The effective burst size.
    pub fn burst(&self) -> u32 {
        self.burst.unwrap_or(self.requests_per_second).get()
    }
}

/// Circuit breaker settings. Unset limits do not apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct CircuitBreaker {
    /// Maximum concurrent requests to a backend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_requests: Option<BoundedU32<1, 1_000_000>>,
    /// Maximum requests queued while maxRequests is reached. Defaults to none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pending_requests: Option<BoundedU32<1, 1_000_000>>,
    /// Maximum connections to a backend on a tcp port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections: Option<BoundedU32<1, 1_000_000>>,
    /// The breaker opens after this many consecutive errors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consecutive_errors: Option<BoundedU32<1, 10_000>>,
    /// The breaker opens when the success rate is too low.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub success_rate: Option<SuccessRate>,
    /// How long the breaker initially stays open; doubles when probes fail.
    pub open_for: RouteDuration,
    /// Consecutive requests that must succeed before the breaker closes.
    pub probes: BoundedU32<1, 100>,
}

checked!(CircuitBreaker);

impl Default for CircuitBreaker {
    fn default() -> Self {
        Self {
            max_requests: None,
            max_pending_requests: None,
            max_connections: None,
            consecutive_errors: None,
            success_rate: None,
            open_for: RouteDuration::millis(5000),
            probes: BoundedU32::clamped(3),
        }
    }
}

impl CircuitBreaker {
    fn validation_errors(&self) -> Vec<&'static str> {
        let unlimited = Self { open_for: self.open_for, probes: self.probes, ..Self::default() };
        let nothing = *self == unlimited;
        let endless = self.max_pending_requests.is_some() && self.max_requests.is_none();
        let validation_errors = [
            nothing.then_some("it limits nothing: set a maximum, consecutiveErrors or successRate"),
            endless.then_some(
                "maxPendingRequests has no effect without maxRequests: set \
                maxRequests, or remove maxPendingRequests",
            ),
        ];
        validation_errors.into_iter().flatten().collect()
    }
}

/// The minimum success rate of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SuccessRate {
    /// Minimum success rate.
    pub percent: Percent,
    /// Period over which the rate is measured.
    #[serde(default = "ten_seconds")]
    pub window: RouteDuration,
    /// Minimum number of requests before the rate is evaluated.
    #[serde(default = "twenty")]
    pub min_requests: BoundedU32<1, 1_000_000>,
}

/// When a failing endpoint gets no more requests. Omitted values are the sidecar's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct OutlierDetection {
    /// The failures in a row that eject an endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consecutive_errors: Option<BoundedU32<1, 1_000_000>>,
    /// The time of the first ejection. It doubles up to balance.max-ejection-time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ejection_time: Option<RouteDuration>,
    /// The largest share of ejected endpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ejected_percent: Option<BoundedU32<0, 100>>,
}

fn ten_seconds() -> RouteDuration {
    RouteDuration::millis(10_000)
}

fn twenty() -> BoundedU32<1, 1_000_000> {
    BoundedU32::clamped(20)
}

/// The key that pins requests to an endpoint for as long as that endpoint exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SessionAffinity {
    /// The value of this header.
    Header(HeaderKey),
    /// The value of this cookie, which the application sets.
    Cookie(CookieKey),
    /// The calling workload.
    Source,
}
