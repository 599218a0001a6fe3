//! Decides whether and when to retry a request.

use super::backoff::backoff_delay;
use super::{Deadline, RetryBudget};
use causeway_model::route::{RetryOn, RetryPolicy};
use http::{Method, StatusCode};
use std::time::{Duration, Instant};

/// How an attempt failed. No part of its response has reached the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptFailure {
    /// The connection could not be established.
    Connect,
    /// The server's sidecar or application refused the request.
    Refused,
    /// The connection or stream was reset before the response started.
    Reset,
    /// The per-attempt timeout expired.
    TimedOut,
    /// A response with this status.
    Status(StatusCode),
    /// A response that contains only this gRPC status.
    Grpc(u8),
}

/// A failed attempt.
#[derive(Clone, Copy, Debug)]
pub struct FailedAttempt<'a> {
    /// The request's method.
    pub method: &'a Method,
    /// How the attempt failed.
    pub failure: AttemptFailure,
    /// The number of attempts before this one.
    pub prior_attempts: u32,
    /// Whether the whole request, including its body, is still buffered.
    pub replayable: bool,
}

/// Why a request is not retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRetryReason {
    /// The route does not retry this failure.
    #[error(
        "the route does not retry this failure; add it to retry.on, retry.codes or retry.grpcCodes"
    )]
    NotConfigured,
    /// The server may have processed the request, which is not idempotent.
    #[error(
        "the server may already have processed the request; if it is safe to repeat, set \
         retry.idempotent in the route"
    )]
    NotIdempotent,
    /// The body was too large to buffer.
    #[error("the request body was too large to buffer")]
    BodyNotBuffered,
    /// The route's retry limit is reached.
    #[error("the route's retry.attempts limit is reached")]
    AttemptsExhausted,
    /// The deadline would pass before the retry.
    #[error("no time is left before the deadline")]
    PastDeadline,
    /// The retry budget is exhausted.
    #[error("the route's retry.budget is exhausted")]
    BudgetExhausted,
}

impl NoRetryReason {
    /// A stable reason code for logs and metrics.
    pub fn reason(self) -> &'static str {
        match self {
            Self::NotConfigured => "retry-not-asked",
            Self::NotIdempotent => "retry-not-idempotent",
            Self::BodyNotBuffered => "retry-body-gone",
            Self::AttemptsExhausted => "retry-attempts-used",
            Self::PastDeadline => "retry-past-deadline",
            Self::BudgetExhausted => "retry-budget-spent",
        }
    }
}

/// Decides whether to retry, and returns the backoff. `random` is in `[0, 1)`. A granted retry
/// counts against `budget`.
///
/// # Errors
/// The reason not to retry. The caller then gets the result of the last attempt.
pub fn retry_delay(
    policy: &RetryPolicy,
    attempt: &FailedAttempt<'_>,
    deadline: &Deadline,
    budget: &mut RetryBudget,
    now: Instant,
    random: f64,
) -> Result<Duration, NoRetryReason> {
    let pause = backoff_delay(policy, attempt.prior_attempts, random);
    if !is_retryable(policy, attempt.failure) {
        Err(NoRetryReason::NotConfigured)
    } else if !is_unprocessed(attempt.failure) && !is_safe_to_repeat(Some(policy), attempt.method) {
        Err(NoRetryReason::NotIdempotent)
    } else if !attempt.replayable {
        Err(NoRetryReason::BodyNotBuffered)
    } else if attempt.prior_attempts >= policy.attempts.get() {
        Err(NoRetryReason::AttemptsExhausted)
    } else if !deadline.has_time_after(pause, now) {
        Err(NoRetryReason::PastDeadline)
    } else if !budget.try_acquire(now) {
        Err(NoRetryReason::BudgetExhausted)
    } else {
        Ok(pause)
    }
}

/// Whether the server can safely receive a request twice: the `policy` declares it idempotent, or
/// its method is idempotent (RFC 9110 section 9.2.2).
pub fn is_safe_to_repeat(policy: Option<&RetryPolicy>, method: &Method) -> bool {
    policy.is_some_and(|policy| policy.idempotent) || method.is_idempotent()
}

fn is_retryable(policy: &RetryPolicy, failure: AttemptFailure) -> bool {
    let server = policy.on.contains(&RetryOn::ServerError);
    let gateway = policy.on.contains(&RetryOn::GatewayError);
    match failure {
        AttemptFailure::Connect => policy.on.contains(&RetryOn::ConnectFailure) || server,
        AttemptFailure::Refused => policy.on.contains(&RetryOn::Refused) || server,
        AttemptFailure::Reset => policy.on.contains(&RetryOn::ResetBeforeResponse) || server,
        AttemptFailure::TimedOut => server || gateway,
        AttemptFailure::Status(status) => {
            let named = policy.codes.iter().any(|code| code.get() == u32::from(status.as_u16()));
            let of_gateway = matches!(status.as_u16(), 502..=504);
            named || (server && status.is_server_error()) || (gateway && of_gateway)
        }
        AttemptFailure::Grpc(code) => policy.grpc_codes.iter().any(|named| named.number() == code),
    }
}

/// Whether the server definitely did not process the request. Listing a gRPC status in the route
/// asserts this for that status.
fn is_unprocessed(failure: AttemptFailure) -> bool {
    matches!(failure, AttemptFailure::Connect | AttemptFailure::Refused | AttemptFailure::Grpc(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn ask(
        policy: &serde_json::Value,
        attempt: &FailedAttempt<'_>,
        left: Option<u64>,
        budget: u8,
    ) -> Result<Duration, NoRetryReason> {
        let now = Instant::now();
        let mut policy = policy.clone();
        policy["budget"] = json!({ "percent": budget, "minPerSecond": 0 });
        let policy: RetryPolicy = serde_json::from_value(policy).unwrap();
        let mut budget = RetryBudget::new(policy.budget, now);
        budget.record_request(now);
        retry_delay(
            &policy,
            attempt,
            &Deadline::new(None, left.map(Duration::from_millis), now),
            &mut budget,
            now,
            0.5,
        )
    }

    #[test]
    fn each_retry_condition_matches_its_failures() {
        let status = |code| AttemptFailure::Status(StatusCode::from_u16(code).unwrap());
        let failures = [
            AttemptFailure::Connect,
            AttemptFailure::Refused,
            AttemptFailure::Reset,
            AttemptFailure::TimedOut,
            status(500),
            status(503),
            status(429),
            AttemptFailure::Grpc(14),
            AttemptFailure::Grpc(13),
        ];
        let rows = [
            (json!({ "on": ["connect-failure"] }), [1, 0, 0, 0, 0, 0, 0, 0, 0]),
            (json!({ "on": ["refused"] }), [0, 1, 0, 0, 0, 0, 0, 0, 0]),
            (json!({ "on": ["reset-before-response"] }), [0, 0, 1, 0, 0, 0, 0, 0, 0]),
            (json!({ "on": ["5xx"] }), [1, 1, 1, 1, 1, 1, 0, 0, 0]),
            (json!({ "on": ["gateway-error"] }), [0, 0, 0, 1, 0, 1, 0, 0, 0]),
            (json!({ "on": [], "codes": [429] }), [0, 0, 0, 0, 0, 0, 1, 0, 0]),
            (json!({ "on": [], "grpcCodes": ["unavailable"] }), [0, 0, 0, 0, 0, 0, 0, 1, 0]),
            (json!({}), [1, 1, 1, 0, 0, 0, 0, 0, 0]),
        ];
        for (policy, expected) in rows {
            for (failure, expected) in failures.into_iter().zip(expected) {
                let attempt = FailedAttempt {
                    method: &Method::GET,
                    failure,
                    prior_attempts: 0,
                    replayable: true,
                };
                assert_eq!(
                    ask(&policy, &attempt, None, 100).is_ok(),
                    expected == 1,
                    "{policy} {failure:?}"
                );
            }
        }
    }

    #[test]
    fn each_reason_not_to_retry_is_reported() {
        let all = json!({ "on": ["5xx"], "grpcCodes": ["unavailable"], "attempts": 2 });
        let careless = json!({ "on": ["5xx"], "idempotent": true });
        let get = FailedAttempt {
            method: &Method::GET,
            failure: AttemptFailure::Reset,
            prior_attempts: 0,
            replayable: true,
        };
        let post = FailedAttempt { method: &Method::POST, ..get };
        let rows = [
            (&all, get, None, 100, None),
            (
                &all,
                FailedAttempt { failure: AttemptFailure::Grpc(13), ..get },
                None,
                100,
                Some("retry-not-asked"),
            ),
            (&all, post, None, 100, Some("retry-not-idempotent")),
            (
                &all,
                FailedAttempt { failure: AttemptFailure::TimedOut, ..post },
                None,
                100,
                Some("retry-not-idempotent"),
            ),
            (&all, FailedAttempt { failure: AttemptFailure::Refused, ..post }, None, 100, None),
            (&all, FailedAttempt { failure: AttemptFailure::Connect, ..post }, None, 100, None),
            (&all, FailedAttempt { failure: AttemptFailure::Grpc(14), ..post }, None, 100, None),
            (&careless, post, None, 100, None),
            (&all, FailedAttempt { replayable: false, ..get }, None, 100, Some("retry-body-gone")),
            (&all, FailedAttempt { prior_attempts: 1, ..get }, None, 100, None),
            (
                &all,
                FailedAttempt { prior_attempts: 2, ..get },
                None,
                100,
                Some("retry-attempts-used"),
            ),
            (&all, get, Some(13), 100, None),
            (&all, get, Some(12), 100, Some("retry-past-deadline")),
            (&all, get, None, 0, Some("retry-budget-spent")),
        ];
        for (policy, attempt, left, budget, expected) in rows {
            let got = ask(policy, &attempt, left, budget).err().map(NoRetryReason::reason);
            assert_eq!(got, expected, "{attempt:?} {left:?} {budget}");
        }
    }
}
