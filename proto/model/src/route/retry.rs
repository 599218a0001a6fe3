//! How long a request may take, and what is tried again.

use super::{BoundedU32, BoundedVec, GrpcCode, Percent, RouteDuration, validate::checked};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// How long things may take. Without a limit, and with one of zero (`0s`, as in an HTTPRoute), as long as the caller waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteTimeouts {
    /// The whole request, with all that is tried for it.
    #[serde(deserialize_with = "limit", skip_serializing_if = "Option::is_none")]
    pub request: Option<RouteDuration>,
    /// Each try, until its answer begins.
    #[serde(deserialize_with = "limit", skip_serializing_if = "Option::is_none")]
    pub backend_request: Option<RouteDuration>,
    /// Each try, until all of its answer has come: what `backendRequest` is in an HTTPRoute.
    #[serde(deserialize_with = "limit", skip_serializing_if = "Option::is_none")]
    pub backend_response: Option<RouteDuration>,
}

/// A time, or none for one of zero.
fn limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<RouteDuration>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.filter(|text| !is_zero(text)).map(|text| text.parse().map_err(D::Error::custom)).transpose()
}

/// Whether `text` is a time of zero in some unit.
fn is_zero(text: &str) -> bool {
    let units = ["ms", "s", "m", "h"];
    units.iter().any(|unit| {
        text.strip_suffix(unit)
            .is_some_and(|number| !number.is_empty() && number.trim_matches('0').is_empty())
    })
}

checked!(RouteTimeouts);

impl RouteTimeouts {
    fn validation_errors(&self) -> Vec<&'static str> {
        let longer = |each: Option<RouteDuration>| {
            self.request.zip(each).is_some_and(|(request, each)| each > request)
        };
        let never =
            self.backend_request.zip(self.backend_response).is_some_and(|(begins, ends)| begins > ends);
        let validation_errors = [
            longer(self.backend_request)
                .then_some("backendRequest is longer than request: no try could take so long"),
            longer(self.backend_response)
                .then_some("backendResponse is longer than request: no try could take so long"),
            never.then_some("backendRequest is longer than backendResponse: an answer begins before it ends"),
        ];
        validation_errors.into_iter().flatten().collect()
    }
}

/// What is tried again, how often, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RetryPolicy {
    /// How many tries may follow the first.
    pub attempts: BoundedU32<1, 10>,
    /// What went wrong. What is not said to be tried again is passed on.
    pub on: BoundedVec<RetryOn, 0, 5>,
    /// HTTP statuses that are tried again.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub codes: BoundedVec<BoundedU32<400, 599>, 0, 32>,
    /// gRPC statuses that are tried again, while nothing but the status was answered.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub grpc_codes: BoundedVec<GrpcCode, 0, 16>,
    /// Requests may be repeated whatever their method is: the service does not mind.
    pub idempotent: bool,
    /// The longest pause before the second try. It doubles with each further one.
    pub backoff: RouteDuration,
    /// The longest pause at all.
    pub max_backoff: RouteDuration,
    /// How much retries may add to the load.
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
                "it tries nothing again: name conditions in on, codes or grpcCodes, or leave retry out",
            ),
            order.then_some("maxBackoff is shorter than backoff"),
        ];
        validation_errors.into_iter().flatten().collect()
    }
}

/// What may go wrong with a try.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RetryOn {
    /// No connection came about.
    #[serde(rename = "connect-failure")]
    ConnectFailure,
    /// The server's sidecar or application took the connection, and not the request.
    #[serde(rename = "refused")]
    Refused,
    /// The connection or the stream broke before an answer came.
    #[serde(rename = "reset-before-response")]
    ResetBeforeResponse,
    /// 500 to 599, no answer at all, or none in time.
    #[serde(rename = "5xx")]
    ServerError,
    /// 502, 503 or 504, or no answer in time.
    #[serde(rename = "gateway-error")]
    GatewayError,
}

/// A second try beside the first, for requests that may be carried out twice. The first answer counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct HedgePolicy {
    /// How long the first endpoint has for its answer before another one is asked, too.
    pub after: RouteDuration,
    /// How much second tries may add to the load.
    #[serde(default)]
    pub budget: RetryBudgetSpec,
}

/// How many of the requests of the last ten seconds may be retries: the larger of two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RetryBudgetSpec {
    /// For a hundred requests, so many retries.
    pub percent: Percent,
    /// For a second, so many retries, however few requests there are.
    pub min_per_second: BoundedU32<0, 10_000>,
}

impl Default for RetryBudgetSpec {
    /// A fifth more load is what a service that is in trouble can be expected to bear.
    fn default() -> Self {
        Self { percent: Percent::whole(20), min_per_second: BoundedU32::clamped(1) }
    }
}
