//! What the caller of an HTTP request is waiting for, and for how long.

use crate::peer::PeerConnection;
use causeway_http::BodyProgress;
use causeway_model::ReasonCode;
use causeway_telemetry::WaitingGuard;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// When a caller closed its HTTP/1.1 connection. Its request may go on for a moment.
pub(crate) type CallerExit = Arc<OnceLock<Instant>>;

/// The step of a request that is in progress.
#[derive(Clone, Debug, Default)]
pub(crate) enum AwaitedStep {
    /// One in this sidecar, with the failure that it ends in if it takes too long.
    Local(ReasonCode),
    /// The reply of a peer, from which this many packets had arrived when the request was sent.
    Acceptance(Weak<PeerConnection>, u64),
    /// The response of that peer's application.
    PeerResponse(Weak<PeerConnection>),
    /// The response of the local application.
    #[default]
    Response,
}

impl AwaitedStep {
    /// The failure of a request whose caller cannot wait any longer.
    pub(super) fn failure(&self) -> ReasonCode {
        match self {
            Self::Local(reason) => *reason,
            Self::Acceptance(peer, before) => match peer.upgrade() {
                // the peer is there, so it is connecting to its application
                Some(peer) if peer.received() != *before => ReasonCode::UpstreamTimeout,
                _ => ReasonCode::ConnectTimeout,
            },
            Self::PeerResponse(peer) if peer.upgrade().is_some_and(|peer| peer.is_suspect()) => {
                ReasonCode::Silent
            }
            Self::PeerResponse(_) | Self::Response => ReasonCode::NoResponse,
        }
    }
}

/// The state of a request that shows who kept whom waiting.
#[derive(Debug, Default)]
pub(crate) struct RequestWait {
    pub(super) step: AwaitedStep,
    /// The timeout that the caller has stated.
    pub(crate) timeout: Option<Duration>,
    /// Outbound only.
    pub(crate) exit: Option<CallerExit>,
    /// When the caller closed at least the sending half of its connection (inbound only).
    pub(crate) half_closed: Option<Instant>,
    /// Whether it may be cancelled in favour of another attempt (inbound only).
    pub(crate) is_hedged: bool,
    /// `None` without a body.
    pub(crate) request_body: Option<Arc<BodyProgress>>,
    pub(crate) response_body: BodyProgress,
    /// The time spent waiting for the request body before the response head.
    pub(super) upload_time: Duration,
    /// The length that the response has stated. Without one, it may be an endless stream.
    pub(super) length: Option<u64>,
    pub(super) guard: Option<WaitingGuard>,
}

impl RequestWait {
    /// When the caller left, if it has.
    pub(super) fn exit_time(&self) -> Option<Instant> {
        self.exit.as_ref()?.get().copied()
    }

    /// Why the request body could not be read to its end.
    pub(crate) fn upload_error(&self) -> Option<Box<str>> {
        self.request_body.as_ref()?.state().error.clone()
    }

    /// Ends the wait for the response head.
    pub(super) fn end(&mut self, is_grpc: bool) {
        self.guard = None;
        self.upload_time = self.upload_time_so_far(is_grpc);
    }

    /// The time spent waiting for the request body until now.
    pub(super) fn upload_time_so_far(&self, is_grpc: bool) -> Duration {
        let Some(body) = self.request_body.as_ref().map(|body| body.state()) else {
            return Duration::ZERO;
        };
        // a gRPC stream stays open after its first message
        let since = if is_grpc && body.has_data { None } else { body.waiting_since };
        body.waited + since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Clone for RequestWait {
    /// The state for a hedge of the request.
    fn clone(&self) -> Self {
        Self { timeout: self.timeout, exit: self.exit.clone(), ..Self::default() }
    }
}
