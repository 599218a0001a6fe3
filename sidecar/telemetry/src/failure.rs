//! The definition of a failed request or connection, shared by metrics, reports, logs and spans.

use crate::record::{TrafficKind, TrafficRecord};
use causeway_wire::CloseCode;
use causeway_wire::telemetry::ObservedBy;
use std::fmt;

/// The gRPC statuses that report a fault of the server: `UNKNOWN`, `DEADLINE_EXCEEDED`,
/// `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_SERVER_ERRORS: [u8; 6] = [2, 4, 12, 13, 14, 15];

/// The reasons, other than close codes, with which a server's sidecar responds.
const PEER_REFUSALS: [&str; 8] = [
    "bad-path",
    "bad-request",
    "head-too-large",
    "invalid-token",
    "no-route",
    "rate-limited",
    "upstream-closed",
    "upstream-invalid",
];

/// Why a request or connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailureReason {
    /// The mesh refused it or broke it off, for this reason of the access log.
    Mesh(&'static str),
    /// The application responded with this 5xx status.
    Http(u16),
    /// The application responded with this gRPC status.
    Grpc(u8),
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mesh(reason) => f.write_str(reason),
            Self::Http(status) => write!(f, "http-{status}"),
            Self::Grpc(status) => write!(f, "grpc-{status}"),
        }
    }
}

impl TrafficRecord<'_> {
    /// Why it failed, if it did.
    ///
    /// Failures are 5xx statuses, gRPC server errors, and refusals, timeouts and resets by the
    /// mesh. A caller that cancels and a 4xx status from the application are not.
    pub fn failure(&self) -> Option<FailureReason> {
        if self.parties.kind == TrafficKind::UnusedAttempt {
            return None;
        }
        if !self.has_normal_end() {
            return Some(FailureReason::Mesh(self.reason));
        }
        let refusal = self.peer_refusal.and_then(known_refusal).map(FailureReason::Mesh);
        let http = self.status.filter(|status| (500..600).contains(status));
        let grpc = self.grpc_status.filter(|status| GRPC_SERVER_ERRORS.contains(status));
        refusal.or(http.map(FailureReason::Http)).or(grpc.map(FailureReason::Grpc))
    }

    /// Whether it finished, or ended because the caller no longer needed it.
    fn has_normal_end(&self) -> bool {
        match self.reason {
            "done" | "cut-short" | "outrun" | "outside" | "idle" | "idle-timeout" => true,
            // a route responded, as configured
            "redirected" | "cors" => true,
            "tcp-reset" => !self.is_aborted_by_server,
            // the caller's sidecar cancelled, went away, or tries another endpoint
            "stream-closed" | "stream-reset" | "closed-by-peer" | "instance-gone" | "reset"
            | "timed-out" | "going-away" | "draining" => self.parties.side == ObservedBy::Server,
            _ => false,
        }
    }
}

/// The reason that `text` names. Other texts come from the network and must not become labels.
fn known_refusal(text: &str) -> Option<&'static str> {
    let code = CloseCode::from_reason(text).filter(|code| *code != CloseCode::Done);
    code.map(CloseCode::reason).or_else(|| PEER_REFUSALS.into_iter().find(|known| *known == text))
}
