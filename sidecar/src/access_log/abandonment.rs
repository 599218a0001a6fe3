//! Decides whether an HTTP request ended because its caller stopped waiting.

use super::http_fields::HttpLogFields;
use causeway_model::ReasonCode;
use causeway_telemetry::FailureReason::{Grpc, Mesh};
use causeway_telemetry::MissingResponse;
use std::time::{Duration, Instant};

/// `CANCELLED` and `DEADLINE_EXCEEDED`, with which a gRPC server reacts to the caller's deadline.
const GRPC_DEADLINE_STATUSES: [u8; 2] = [1, 4];

/// A request at its end.
pub(super) struct EndedRequest<'a> {
    pub(super) http: &'a HttpLogFields,
    pub(super) reason: ReasonCode,
    pub(super) started: Instant,
    pub(super) duration: Duration,
    pub(super) response_bytes: u64,
}

impl EndedRequest<'_> {
    /// What its caller was still waiting for, unless another failure came first.
    pub(super) fn missing_response(&self) -> Option<MissingResponse> {
        let wait = &self.http.wait;
        let missing = |failure, gave_up_after| {
            Some(MissingResponse { failure, gave_up_after, is_expected: true })
        };
        if self.is_upload_failure() {
            return missing(Mesh(ReasonCode::Cancelled), Some(Duration::ZERO));
        }
        let timeout = || match (wait.step.failure(), self.http.grpc_status) {
            (ReasonCode::NoResponse, _) if self.is_timeout() && self.reason != ReasonCode::Done => {
                Mesh(self.reason)
            }
            (ReasonCode::NoResponse, Some(4)) if !self.is_timeout() => Grpc(4),
            (ReasonCode::NoResponse, _) => Mesh(ReasonCode::RequestTimeout),
            (step, _) => Mesh(step),
        };
        if self.has_reached_deadline() {
            return missing(timeout(), Some(self.duration));
        }
        match self.gave_up_after() {
            Some(waited) => missing(Mesh(wait.step.failure()), Some(waited)),
            // the route's timeout
            None if self.reason == ReasonCode::RequestTimeout => missing(timeout(), None),
            None => None,
        }
    }

    /// Whether this sidecar or the server's ended it for one of `reasons`.
    fn ended_with(&self, reasons: &[ReasonCode]) -> bool {
        match &self.http.peer_refusal {
            Some(by_peer) => by_peer.is_any_of(reasons),
            None => reasons.contains(&self.reason),
        }
    }

    fn is_timeout(&self) -> bool {
        self.ended_with(&[ReasonCode::RequestTimeout, ReasonCode::DeadlineExceeded])
    }

    fn is_dropped(&self) -> bool {
        self.ended_with(&[ReasonCode::CutShort, ReasonCode::TcpReset])
            && !self.http.is_aborted_by_server
            || self.is_reset_by_caller()
    }

    /// Whether the application only broke off because the request's body did.
    pub(super) fn is_reset_by_caller(&self) -> bool {
        self.is_broken_off() && self.http.wait.upload_error().is_some()
    }

    /// Whether it ended in one of the ways in which applications react to a caller that leaves.
    fn is_broken_off(&self) -> bool {
        self.is_timeout()
            || self.ended_with(&[
                ReasonCode::CutShort,
                ReasonCode::TcpReset,
                ReasonCode::UpstreamClosed,
            ])
    }

    /// Whether the application has sent a response head.
    fn has_head(&self) -> bool {
        self.http.status.is_some() && self.http.hop.is_none() && self.http.peer_refusal.is_none()
    }

    /// Whether the caller broke off its request body, or never sent the rest.
    fn is_upload_failure(&self) -> bool {
        let Some(body) = &self.http.wait.request_body else { return false };
        // a gRPC server answers its own timer with a head
        let is_expired = self.has_reached_deadline() && self.response_bytes == 0;
        let is_given_up = is_expired || self.is_dropped() || self.is_timeout();
        let body = body.state();
        // a gRPC stream stays open after its first message
        let is_unsent = !(self.http.is_grpc && body.has_data || self.has_head() && !is_expired);
        is_given_up && is_unsent && (body.waiting_since.is_some() || body.error.is_some())
    }

    /// The caller, both sidecars and the server all time the deadline, and any may be first.
    fn has_reached_deadline(&self) -> bool {
        let is_over = |timeout: Duration| self.duration >= timeout.saturating_sub(timeout / 5);
        let by_server =
            self.http.grpc_status.is_some_and(|status| GRPC_DEADLINE_STATUSES.contains(&status));
        self.http.wait.timeout.is_some_and(is_over)
            && (self.is_broken_off() || by_server)
            && self.http.status_code() != Some(101)
    }

    /// How long the caller had been waiting when it left, if it left too soon for the response.
    fn gave_up_after(&self) -> Option<Duration> {
        let wait = &self.http.wait;
        let left = wait.exit_time().or(wait.half_closed);
        let left = left.map(|at| at.saturating_duration_since(self.started));
        let head = if self.has_head() { self.http.response_time } else { None };
        if let Some(left) = left.filter(|left| head.is_none_or(|head| *left < head)) {
            // a half-closed caller may still read, so only the application's reaction tells
            let is_unused = wait.exit_time().is_some()
                || self.http.status_code() >= Some(500) && head < Some(left * 2);
            let is_cancelled = self.is_broken_off() && head.is_none();
            if is_cancelled || head.is_some() && is_unused {
                return Some(left);
            }
        }
        if !self.is_dropped() || wait.is_hedged {
            return None;
        }
        if head.is_none() {
            return Some(self.duration);
        }
        let body = wait.response_body.state();
        let stalled = body.waiting_since.map(|since| since.saturating_duration_since(self.started));
        let until = left.filter(|left| Some(*left) > head).unwrap_or(self.duration);
        (wait.length > Some(self.response_bytes) && self.http.status_code() < Some(500))
            .then(|| until.saturating_sub(stalled.unwrap_or(until)))
    }
}
