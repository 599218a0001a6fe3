//! The definition of a failed request or connection, shared by metrics, reports, logs and spans.

use crate::record::{TrafficKind, TrafficRecord};
use crate::response_times::ResponseTimes;
use causeway_model::ReasonCode;
use causeway_wire::CloseCode;
use causeway_wire::telemetry::{FailureReason, ObservedBy, ResponsibleParty};

/// The gRPC statuses that report a fault of the server: `UNKNOWN`, `DEADLINE_EXCEEDED`,
/// `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_SERVER_ERRORS: [u8; 6] = [2, 4, 12, 13, 14, 15];

/// The reasons, other than close codes, with which a server's sidecar responds.
const PEER_REFUSALS: [ReasonCode; 10] = [
    ReasonCode::AuthDenied,
    ReasonCode::AuthUnavailable,
    ReasonCode::BadPath,
    ReasonCode::BadRequest,
    ReasonCode::HeadTooLarge,
    ReasonCode::InvalidToken,
    ReasonCode::NoRoute,
    ReasonCode::RateLimited,
    ReasonCode::UpstreamClosed,
    ReasonCode::UpstreamInvalid,
];

impl TrafficRecord<'_> {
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
        let grpc = self.grpc_status.filter(|status| GRPC_SERVER_ERRORS.contains(status));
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
