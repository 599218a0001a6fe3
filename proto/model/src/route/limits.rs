//! How much a service is asked for.

use super::{BoundedU32, CookieKey, HeaderKey, Percent, RouteDuration, validate::checked};
use serde::{Deserialize, Serialize};

/// How many requests pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RateLimit {
    /// How many in the long run.
    pub requests_per_second: BoundedU32<1, 1_000_000>,
    /// How many at once after a pause; without it, those of a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<BoundedU32<1, 1_000_000>>,
    /// Who counts, and what; without it, [`RateLimitScope::Sidecar`]. Releases before this field
    /// read no route that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per: Option<RateLimitScope>,
}

/// Who counts the requests of a rule. Each counts for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RateLimitScope {
    /// Each sidecar of a caller counts what it sends.
    Sidecar,
    /// Each sidecar of the service counts what every client sends it: all that have one identity together.
    Client,
}

impl RateLimit {
    /// How many pass at once after a pause.
    pub fn burst(&self) -> u32 {
        self.burst.unwrap_or(self.requests_per_second).get()
    }
}

/// When a service is left alone. What is not given has no limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
pub struct CircuitBreaker {
    /// Requests that are under way to a backend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_requests: Option<BoundedU32<1, 1_000_000>>,
    /// Requests that wait until one of those is over; what is more is refused at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pending_requests: Option<BoundedU32<1, 1_000_000>>,
    /// Connections to a backend on a port whose requests are not looked at.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections: Option<BoundedU32<1, 1_000_000>>,
    /// So many errors in a row open it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consecutive_errors: Option<BoundedU32<1, 10_000>>,
    /// So few successes open it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub success_rate: Option<SuccessRate>,
    /// How long it stays open the first time. It doubles each time that probes fail.
    pub open_for: RouteDuration,
    /// So many requests, one after the other, must succeed before it closes.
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
            nothing.then_some("it limits nothing: give a maximum, consecutiveErrors or successRate"),
            endless.then_some("no request ever waits: give maxRequests, or take maxPendingRequests out"),
        ];
        validation_errors.into_iter().flatten().collect()
    }
}

/// How many requests must succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SuccessRate {
    /// Less than this is too few.
    pub percent: Percent,
    /// Of the requests of this time.
    #[serde(default = "ten_seconds")]
    pub window: RouteDuration,
    /// With fewer requests than this nothing is concluded.
    #[serde(default = "twenty")]
    pub min_requests: BoundedU32<1, 1_000_000>,
}

fn ten_seconds() -> RouteDuration {
    RouteDuration::millis(10_000)
}

fn twenty() -> BoundedU32<1, 1_000_000> {
    BoundedU32::clamped(20)
}

/// What requests have in common that go to the same endpoint, as long as there is that endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SessionAffinity {
    /// The value of this header.
    Header(HeaderKey),
    /// The value of this cookie, which the application sets.
    Cookie(CookieKey),
    /// The workload that they come from.
    Source,
}
