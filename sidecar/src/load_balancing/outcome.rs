//! Decides what a response says about its endpoint. Both sidecars of a call use this.

use causeway_balance::CallOutcome;
use causeway_model::ReasonCode;
use causeway_telemetry::{is_grpc_server_error, is_shed_status};

const GRPC_UNAVAILABLE: u8 = 14;

/// The outcome of an application's response.
pub(crate) fn status_outcome(status: Option<u16>, grpc_status: Option<u8>) -> CallOutcome {
    match (status, grpc_status) {
        _ if is_shed_status(status, grpc_status) => CallOutcome::Throttled,
        (Some(503), _) | (_, Some(GRPC_UNAVAILABLE)) => CallOutcome::Unavailable,
        (Some(500..600), _) => CallOutcome::Failed,
        (_, Some(code)) if is_grpc_server_error(code) => CallOutcome::Failed,
        (Some(400..500), _) | (_, Some(1..)) => CallOutcome::ClientError,
        _ => CallOutcome::Succeeded,
    }
}

/// The outcome of a response that the server's sidecar has generated for `reason`. Denials and rate
/// limits concern the caller, who must not get around them by moving.
pub(crate) fn refusal_outcome(reason: Option<ReasonCode>) -> CallOutcome {
    match reason {
        Some(ReasonCode::DeadlineExceeded) => CallOutcome::Abandoned,
        Some(ReasonCode::AuthUnavailable) => CallOutcome::Refused,
        Some(reason) if reason.is_upstream_failure() => CallOutcome::Failed,
        _ => CallOutcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CallOutcome::{ClientError, Failed, Succeeded, Throttled, Unavailable, Unknown};

    #[test]
    fn only_problems_of_the_server_count() {
        let expected = [Succeeded, ClientError, Throttled, Failed, Unavailable];
        assert_eq!(
            [200, 404, 429, 500, 503].map(|code| status_outcome(Some(code), None)),
            expected
        );
        assert_eq!([0, 5, 8, 13, 14].map(|code| status_outcome(Some(200), Some(code))), expected);
        let reasons = [ReasonCode::RateLimited, ReasonCode::Denied, ReasonCode::UpstreamClosed];
        assert_eq!(reasons.map(Some).map(refusal_outcome), [Unknown, Unknown, Failed]);
    }
}
