//! Timeouts, retries and hedging.

use super::{GrpcCode, Percent, RouteDuration, validate::checked};
use crate::{BoundedU32, BoundedVec, Since};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Request timeouts. Unset or zero (`0s`, as in an HTTPRoute) means no timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct RouteTimeouts {
    /// Timeout for the whole request, including all attempts.
    #[serde(deserialize_with = "limit", skip_serializing_if = "Option::is_none")]
    pub request: Option<RouteDuration>,
    /// Timeout for each attempt, until the response starts.
    #[serde(deserialize_with = "limit", skip_serializing_if = "Option::is_none")]
    pub backend_request: Option<RouteDuration>,
    /// Timeout for each attempt, until the response is complete. Equivalent to backendRequest in an
    /// HTTPRoute.
    #[serde(deserialize_with = "limit", skip_serializing_if = "Since::<3>::omit")]
    pub backend_response: Option<RouteDuration>,
}

/// Deserializes a timeout, mapping zero to `None`.
fn limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<RouteDuration>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.filter(|text| !is_zero(text))
        .map(|text| text.parse().map_err(D::Error::custom))
        .transpose()
}

/// Whether `text` is a zero duration in any unit.
fn is_zero(text: &str) -> bool {
    let units = ["ms", "s", "m", "h"];
    units.iter().any(|unit| {
        text.strip_suffix(unit)
            .is_some_and(|number| !number.is_empty() && number.trim_matches('0').is_empty())
    })
}

checked!(RouteTimeouts);

impl RouteTimeouts {
    /// Serializes `timeouts`. A version without `backendResponse` gets it as `backendRequest`.
    pub(super) fn with_fallback<S: Serializer>(
        timeouts: &Option<Self>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let mut timeouts = *timeouts;
        if let Some(timeouts) = timeouts.as_mut()
            && !Since::<3>::is_present()
        {
            timeouts.backend_request = timeouts.backend_request.or(timeouts.backend_response);
        }
        timeouts.serialize(serializer)
    }

    fn validation_errors(&self) -> Vec<&'static str> {
        let longer = |each: Option<RouteDuration>| {
            self.request.zip(each).is_some_and(|(request, each)| each > request)
        };
        let never = self
            .backend_request
            .zip(self.backend_response)
            .is_some_and(|(begins, ends)| begins > ends);
        let validation_errors = [
            longer(self.backend_request)
                .then_some("backendRequest is longer than request, so it can never apply"),
            longer(self.backend_response)
                .then_some("backendResponse is longer than request, so it can never apply"),
            never.then_some("backendRequest is longer than backendResponse, so it can never apply"),
        ];
        validation_errors.into_iter().flatten().collect()
    }
}

/// Which failures are retried, how often, and with what backoff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct RetryPolicy {
    /// Maximum number of retries after the first attempt.
    pub attempts: BoundedU32<1, 10>,
    /// Failures that trigger a retry. Others are returned to the caller.
    pub on: BoundedVec<RetryOn, 0, 5>,
    /// HTTP statuses that trigger a retry.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub codes: BoundedVec<BoundedU32<400, 599>, 0, 32>,
    /// gRPC statuses that trigger a retry if the response contains only the status, for example
    /// unavailable.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub grpc_codes: BoundedVec<GrpcCode, 0, 16>,
    /// Whether requests are safe to repeat regardless of their method.
    pub idempotent: bool,
    /// Maximum delay before the first retry; doubles with each retry.
    pub backoff: RouteDuration,
    /// Upper limit for the delay between retries.
    pub max_backoff: RouteDuration,
    /// Limits the load added by retries. The larger of the two allowances applies.
    pub budget: RetryBudgetSpec,
}

checked!(RetryPolicy);

impl Default for RetryPolicy {
    fn default() -> Self {
        let on = vec![RetryOn::ConnectFailure, RetryOn::Refused, RetryOn::ResetBeforeResponse];
        Self {
            attempts: BoundedU32::clamped(1),
            on: BoundedVec::try_from(on).unwrap_or_default(),
            codes: BoundedVec::default(),
            grpc_codes: BoundedVec::default(),
            idempotent: false,
            backoff: RouteDuration::millis(25),
            max_backoff: RouteDuration::millis(250),
            budget: RetryBudgetSpec::default(),
        }
    }
}

impl RetryPolicy {
    fn validation_errors(&self) -> Vec<&'static str> {
        let nothing = self.on.is_empty() && self.codes.is_empty() && self.grpc_codes.is_empty();
        let order = self.max_backoff < self.backoff;
        let validation_errors = [
            nothing.then_some(
                "it retries nothing: list conditions in on, codes or grpcCodes, or remove retry",
            ),
            order.then_some("maxBackoff is shorter than backoff"),
        ];
        validation_errors.into_iter().flatten().collect()
    }
}

/// A retryable failure.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum RetryOn {
    /// The connection could not be established.
    #[serde(rename = "connect-failure")]
    ConnectFailure,
    /// The server's sidecar or application accepted the connection but refused the request.
    #[serde(rename = "refused")]
    Refused,
    /// The connection or stream was reset before the response started.
    #[serde(rename = "reset-before-response")]
    ResetBeforeResponse,
    /// A 5xx status, no response, or a timeout.
    #[serde(rename = "5xx")]
    ServerError,
    /// Status 502, 503 or 504, or a timeout.
    #[serde(rename = "gateway-error")]
    GatewayError,
}

/// Sends a second, concurrent attempt for requests that are safe to repeat. The first response
/// wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct HedgePolicy {
    /// How long to wait for the first endpoint's response. A typical value is slightly above the
    /// 95th percentile latency.
    pub after: RouteDuration,
    /// Limits the load added by hedged requests. The larger of the two allowances applies.
    #[serde(default)]
    pub budget: RetryBudgetSpec,
}

/// Limits retries over the last ten seconds to the larger of a percentage and a minimum rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RetryBudgetSpec {
    /// Extra attempts allowed, as a percentage of the requests in the last ten seconds.
    pub percent: Percent,
    /// Extra attempts allowed per second, regardless of the request rate.
    pub min_per_second: BoundedU32<0, 10_000>,
}

impl Default for RetryBudgetSpec {
    /// A struggling service can be expected to handle 20% more load.
    fn default() -> Self {
        Self { percent: Percent::whole(20), min_per_second: BoundedU32::clamped(1) }
    }
}
