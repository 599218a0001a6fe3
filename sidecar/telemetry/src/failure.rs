//! The definition of a failed request or connection, shared by metrics, reports, logs and spans.

use crate::record::{TrafficKind, TrafficRecord};
use crate::response_times::ResponseTimes;
use causeway_model::ReasonCode;
use causeway_wire::CloseCode;
use causeway_wire::telemetry::{FailureReason, ObservedBy, ResponsibleParty};

/// The gRPC statuses that report a fault of the server: `UNKNOWN`, `DEADLINE_EXCEEDED`,
/// `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_SERVER_ERRORS: [u8; 6] = [2, 4, 12, 13, 14, 15];
const GRPC_RESOURCE_EXHAUSTED: u8 = 8;
const HTTP_TOO_MANY_REQUESTS: u16 = 429;

/// The reasons, other than close codes, with which a server's sidecar responds.
const PEER_REFUSALS: [ReasonCode; 11] = [
    ReasonCode::AuthDenied,
    ReasonCode::AuthUnavailable,
    ReasonCode::BadPath,
    ReasonCode::BadRequest,
    ReasonCode::HeadTooLarge,
    ReasonCode::InvalidToken,
    ReasonCode::IssuerUnavailable,
    ReasonCode::NoRoute,
    ReasonCode::RateLimited,
    ReasonCode::UpstreamClosed,
    ReasonCode::UpstreamInvalid,
];

/// Whether a response says that its sender has no capacity or quota for the request.
pub fn is_shed_status(status: Option<u16>, grpc_status: Option<u8>) -> bool {
    status == Some(HTTP_TOO_MANY_REQUESTS) || grpc_status == Some(GRPC_RESOURCE_EXHAUSTED)
}

impl TrafficRecord<'_> {
    /// Whether the application shed the request. The same status from a sidecar is a failure.
    pub fn is_shed(&self) -> bool {
        is_shed_status(self.status, self.grpc_status) && self.failure().is_none()
    }

    /// Why it failed, if it did, for a call whose usual response time is unknown.
    pub fn failure(&self) -> Option<FailureReason> {
        self.failure_given(ResponseTimes::default())
    }

    /// A call fails if its caller gets a server error, a refusal or no complete response. A 4xx
    /// status from the application is a response, and so is any part of an endless stream.
    pub(crate) fn failure_given(&self, usual: ResponseTimes) -> Option<FailureReason> {
        if self.parties.kind == TrafficKind::UnusedAttempt {
            return None;
        }
        if let Some(missing) =
            self.missing.filter(|missing| missing.is_expected || usual.is_known())
        {
            let is_early = missing.gave_up_after.is_some_and(|time| time < usual.due_after());
            return Some(if is_early {
                FailureReason::Mesh(ReasonCode::Cancelled)
            } else {
                missing.failure
            });
        }
        if !self.has_normal_end() {
            let failure = FailureReason::Mesh(self.reason);
            return (!self.is_idle || failure.party() == ResponsibleParty::Policy)
                .then_some(failure);
        }
        let refusal =
            self.peer_refusal.filter(|reason| is_refusal(*reason)).map(FailureReason::Mesh);
        let http = self.status.filter(|status| (500..600).contains(status));
        let grpc = self.grpc_status.filter(|status| is_grpc_server_error(*status));
        refusal.or(http.map(FailureReason::Http)).or(grpc.map(FailureReason::Grpc))
    }

    /// Whether it finished, or ended because the caller no longer needed it.
    fn has_normal_end(&self) -> bool {
        match self.reason {
            ReasonCode::Done
            | ReasonCode::CutShort
            | ReasonCode::Outrun
            | ReasonCode::Outside
            | ReasonCode::Idle
            | ReasonCode::IdleTimeout => true,
            // a route responded, as configured
            ReasonCode::Redirected | ReasonCode::Cors => true,
            ReasonCode::TcpReset => !self.is_aborted_by_server,
            // the caller's sidecar cancelled, went away, or tries another endpoint
            ReasonCode::StreamClosed
            | ReasonCode::StreamReset
            | ReasonCode::ClosedByPeer
            | ReasonCode::InstanceGone
            | ReasonCode::Reset
            | ReasonCode::TimedOut
            | ReasonCode::GoingAway
            | ReasonCode::Draining => self.parties.side == ObservedBy::Server,
            _ => false,
        }
    }
}

/// Whether a server's sidecar responds with `reason`. Other reasons must not become labels.
fn is_refusal(reason: ReasonCode) -> bool {
    CloseCode::from_reason(reason).is_some_and(|code| code != CloseCode::Done)
        || PEER_REFUSALS.contains(&reason)
}

/// Whether the gRPC `status` reports a fault of the server.
pub fn is_grpc_server_error(status: u8) -> bool {
    GRPC_SERVER_ERRORS.contains(&status)
}
