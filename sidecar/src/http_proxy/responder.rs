//! What the caller's sidecar is told of a request: that it is taken, what comes before the answer, and why there is none.

use crate::access_log::AccessLogEntry;
use crate::inbound::StreamRefusal;
use crate::peer::PeerConnection;
use bytes::Bytes;
use causeway_http::{
    HttpRefusal, MessageWriter, RefusingHop, RequestHead, ResponseHead, encode_reset, frame, is_grpc,
};
use causeway_transport::SendStream;
use causeway_wire::data::{DataMessage, StreamAnswer};
use causeway_wire::{CloseCode, Message};
use http::{HeaderName, HeaderValue};
use http_body_util::Full;

/// The answering half of a stream.
pub(super) struct PeerResponder {
    pub(super) writer: MessageWriter,
    /// The peer was told that its request is taken.
    pub(super) accepted: bool,
    /// The head of an answer was said, or is being said.
    pub(super) responded: bool,
}

impl PeerResponder {
    /// Nothing was said on `send`.
    pub(super) fn new(send: SendStream) -> Self {
        Self { writer: MessageWriter::new(send), accepted: false, responded: false }
    }

    /// What the peer is told before an answer, unless it was told that already.
    pub(super) fn accept_frames(&mut self) -> Vec<Bytes> {
        if std::mem::replace(&mut self.accepted, true) {
            Vec::new()
        } else {
            reply_frames(StreamAnswer::Accepted)
        }
    }

    /// Says what comes before the answer: `early` ones, and before them that the request is taken.
    pub(super) async fn send_interim(&mut self, early: Vec<Bytes>) {
        let mut parts = self.accept_frames();
        parts.extend(early);
        // if nobody listens, that shows when the answer is said
        let _ = self.writer.write_all(parts).await;
    }

    /// Tells why there is no answer of the application.
    pub(super) async fn refuse(
        &mut self,
        refused: &StreamRefusal,
        peer: &PeerConnection,
        grpc: bool,
        access: &mut AccessLogEntry,
    ) {
        if self.accepted && !self.responded && peer.supports_http_signals() && refused.code.is_undelivered() {
            // the peer may ask another endpoint
            access.record_failure(refused.code.reason(), &refused.detail);
            return self.writer.abort(refused.code);
        }
        if self.accepted {
            self.respond_locally(refused.code.reason(), refused.code.meaning(), grpc, access).await;
            return access.record_failure(refused.code.reason(), &refused.detail);
        }
        access.record_failure(refused.code.reason(), &refused.detail);
        // it fails only if nobody listens
        let _ = self.writer.write_all(reply_frames(StreamAnswer::Refused(refused.code.code()))).await;
        self.writer.finish();
    }

    /// Ends a request with `head` that took longer than the caller waits.
    pub(super) async fn deadline_exceeded(&mut self, head: &RequestHead, access: &mut AccessLogEntry) {
        let (reason, text) =
            (CloseCode::DeadlineExceeded.reason(), "the application took longer than the caller waits");
        if self.responded {
            access.record_failure(reason, &text);
            return self.writer.abort(CloseCode::DeadlineExceeded);
        }
        self.respond_locally(reason, text, is_grpc(&head.headers), access).await;
    }

    /// Ends the request, or its answer, as the application did: with `code` of HTTP/2. Peers that do not know this are told that it hung up.
    pub(super) async fn reset(
        &mut self,
        code: u32,
        peer: &PeerConnection,
        grpc: bool,
        access: &mut AccessLogEntry,
    ) {
        let (reason, text) = ("upstream-closed", "the application reset the request");
        access.record_failure(reason, &format!("{text} with code {code} of HTTP/2"));
        if peer.supports_http_signals() {
            let mut parts = self.accept_frames();
            parts.extend(encode_reset(code));
            // it fails only if nobody listens
            let _ = self.writer.write_all(parts).await;
            self.writer.finish();
        } else if self.responded {
            self.writer.abort(CloseCode::TcpReset);
        } else {
            self.respond_locally(reason, text, grpc, access).await;
        }
    }

    /// Answers in the place of the application. `text` is for the caller, who need not know more of what is behind this sidecar.
    pub(super) async fn respond_locally(
        &mut self,
        reason: &'static str,
        text: &str,
        grpc: bool,
        access: &mut AccessLogEntry,
    ) {
        let refusal = HttpRefusal { reason, text: text.to_owned() };
        self.respond_with_headers((refusal, Vec::new()), grpc, access).await;
    }

    /// The same with fields beside those that tell the reason.
    pub(super) async fn respond_with_headers(
        &mut self,
        (refusal, more): (HttpRefusal, Vec<(HeaderName, HeaderValue)>),
        grpc: bool,
        access: &mut AccessLogEntry,
    ) {
        let (status, mut fields, text) = refusal.to_response(RefusingHop::Server, grpc);
        for (name, value) in more {
            fields.insert(name, value);
        }
        access.record_refusal(&refusal, RefusingHop::Server);
        self.responded = true;
        let mut send_interim = self.accept_frames();
        send_interim.extend(frame(&ResponseHead::new(status, fields, text.is_empty())));
        let _ = self.writer.write_body(send_interim, &mut Full::new(text), |_| ()).await;
    }
}

fn reply_frames(answer: StreamAnswer) -> Vec<Bytes> {
    DataMessage::from(answer).to_frame().into_iter().collect()
}
