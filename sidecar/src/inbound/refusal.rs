//! Refusals of inbound streams: what the peer is sent, and what is logged.

use super::InboundProxy;
use crate::access_log::AccessLogEntry;
use crate::local_response::denial_prefix;
use crate::peer::StreamPeer;
use crate::quic_stream::RelayStream;
use causeway_model::ReasonCode;
use causeway_policy::{AccessOutcome, RefuseReason};
use causeway_transport::FrameError;
use causeway_wire::data::{DataMessage, StreamAnswer, StreamHeader};
use causeway_wire::{CloseCode, Message};
use tokio::time::error::Elapsed;

/// A refused stream: the code for the peer and the details for the operator.
pub(crate) struct StreamRefusal {
    pub(crate) code: CloseCode,
    pub(crate) detail: String,
    /// The access policy decision, if that is the cause.
    pub(crate) decision: Option<Box<AccessOutcome>>,
    /// Whether an HTTP client is sent `detail`.
    pub(crate) is_explained: bool,
}

impl StreamRefusal {
    /// A refusal with `code`. `detail` goes to the log.
    pub(crate) fn new(code: CloseCode, detail: &impl ToString) -> Self {
        Self { code, detail: detail.to_string(), decision: None, is_explained: false }
    }
}

impl From<CloseCode> for StreamRefusal {
    fn from(code: CloseCode) -> Self {
        Self::new(code, &"")
    }
}

impl From<RefuseReason> for StreamRefusal {
    fn from(reason: RefuseReason) -> Self {
        let code = match &reason {
            // the policy will arrive shortly; until then, let the client try another endpoint
            RefuseReason::PolicyUnknown { .. } => CloseCode::Draining,
            reason => CloseCode::from_reason(reason.reason()).unwrap_or(CloseCode::Denied),
        };
        let detail = reason.to_string();
        let decision = match reason {
            RefuseReason::Denied { ruling, .. } => Some(Box::new(ruling)),
            _ => None,
        };
        Self { code, detail, decision, is_explained: false }
    }
}

/// Sends `reply` to the peer. Returns whether that succeeded.
pub(crate) async fn send_reply(stream: &mut RelayStream, reply: impl Into<DataMessage>) -> bool {
    let frame = reply.into().to_frame();
    match frame {
        Ok(frame) => stream.halves().0.write_chunk(frame).await.is_ok(),
        Err(_) => false,
    }
}

/// Logs `refused` and sends its code to the peer.
pub(super) async fn refuse_stream(
    stream: &mut RelayStream,
    refused: StreamRefusal,
    access: &mut AccessLogEntry,
) {
    access.record_failure(refused.code.reason(), &refused.detail);
    send_reply(stream, StreamAnswer::Refused(refused.code.code())).await;
    stream.stop_and_finish(refused.code);
}

/// Logs why the acceptance of a stream could not be sent.
pub(super) fn record_unsent_reply(peer: &StreamPeer, access: &mut AccessLogEntry) {
    match peer.local_close() {
        Some(close) => access.record_failure(close.code.reason(), &close.text),
        None => access.record_failure(
            ReasonCode::StreamClosed,
            &"the peer closed the stream before the reply",
        ),
    }
}
/// The text sent to `peer` for `decision`. Peers in other clusters get no policy details.
pub(super) fn denial_text(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    header: &StreamHeader,
    decision: &AccessOutcome,
) -> String {
    let own = inbound.membership.svid.current();
    let caller = peer.identity();
    let domain = own.id().trust_domain();
    let cluster = inbound.metrics.cluster_names.get(domain);
    let cluster = cluster.map_or_else(|| domain.to_string(), |name| name.to_string());
    let decision = if caller.trust_domain() == domain {
        decision.to_string()
    } else {
        decision.external_message()
    };
    // the response adds this prefix itself
    let decision = decision.strip_prefix(&denial_prefix()).unwrap_or(&decision);
    let service = &header.service;
    let port = header.port;
    format!("{service}:{port} of cluster {cluster}, called by {caller}: {decision}")
}

/// Ends a stream whose `first` message is not a header, or did not arrive in time.
pub(super) fn refuse_without_header(
    mut stream: RelayStream,
    first: Result<Result<DataMessage, FrameError>, Elapsed>,
    peer: &StreamPeer,
    access: &mut AccessLogEntry,
) {
    match first {
        Ok(Ok(_)) => access.record_failure(
            ReasonCode::ProtocolViolation,
            &"the stream did not begin with its header",
        ),
        Ok(Err(error)) => {
            return match peer.local_close() {
                Some(close) => access.record_failure(close.code.reason(), &close.text),
                None => access.record_failure(error.reason(), &error),
            };
        }
        Err(_) => access.record_failure(
            ReasonCode::HeaderTimeout,
            &"no stream header within transport.idle-timeout",
        ),
    }
    stream.abort(CloseCode::ProtocolViolation);
}

pub(super) fn violation(detail: &impl ToString) -> StreamRefusal {
    StreamRefusal::new(CloseCode::ProtocolViolation, detail)
}
