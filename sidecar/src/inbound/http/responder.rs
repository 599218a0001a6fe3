//! Replies to the client's sidecar: acceptance, interim responses and errors.

use crate::access_log::AccessLogEntry;
use crate::inbound::refusal::StreamRefusal;
use crate::local_response::{ErrorFormat, LocalResponse};
use crate::peer::PeerConnection;
use bytes::Bytes;
use causeway_http::{MessageWriter, RefusingHop, RequestHead, ResponseHead, encode_reset, frame};
use causeway_transport::DataSendStream;
use causeway_wire::data::{DataMessage, StreamAnswer};
use causeway_wire::{CloseCode, Message};
use http_body_util::Full;

/// The sending half of an inbound request's stream.
pub(super) struct PeerResponder {
    pub(super) writer: MessageWriter,
    /// The acceptance has been sent.
    pub(super) accepted: bool,
    /// The response head has been sent or is being sent.
    pub(super) responded: bool,
}

impl PeerResponder {
    /// Wraps a stream on which nothing has been sent.
    pub(super) fn new(send: DataSendStream) -> Self {
        Self { writer: MessageWriter::new(send), accepted: false, responded: false }
    }

    /// The acceptance frame on the first call; empty afterwards.
    pub(super) fn accept_frames(&mut self) -> Vec<Bytes> {
        if std::mem::replace(&mut self.accepted, true) {
            Vec::new()
        } else {
            reply_frames(StreamAnswer::Accepted)
        }
    }

    /// Sends the acceptance, if still due, and the interim responses in `interim`.
    pub(super) async fn send_interim(&mut self, interim: Vec<Bytes>) {
        let mut parts = self.accept_frames();
        parts.extend(interim);
        // a write error resurfaces when the response is sent
        let _ = self.writer.write_all(parts).await;
    }

    /// Reports why the application will not respond.
    pub(super) async fn refuse(
        &mut self,
        refused: &StreamRefusal,
        peer: &PeerConnection,
        format: ErrorFormat,
        access: &mut AccessLogEntry,
    ) {
        if self.accepted
            && !self.responded
            && peer.supports_http_signals()
            && refused.code.is_undelivered()
        {
            // the peer can retry on another endpoint
            access.record_failure(refused.code.reason(), &refused.detail);
            return self.writer.abort(refused.code);
        }
        if self.accepted {
            self.respond_locally(refused.code.reason(), refused.code.meaning(), format, access)
                .await;
            return access.record_failure(refused.code.reason(), &refused.detail);
        }
        access.record_failure(refused.code.reason(), &refused.detail);
        // fails only if the peer stopped reading
        let _ =
            self.writer.write_all(reply_frames(StreamAnswer::Refused(refused.code.code()))).await;
        self.writer.finish();
    }

    /// Ends a request that exceeded the client's deadline.
    pub(super) async fn deadline_exceeded(
        &mut self,
        head: &RequestHead,
        access: &mut AccessLogEntry,
    ) {
        let reason = CloseCode::DeadlineExceeded.reason();
        let text = "the application did not finish before the client's deadline";
        if self.responded {
            access.record_failure(reason, &text);
            return self.writer.abort(CloseCode::DeadlineExceeded);
        }
        self.respond_locally(reason, text, ErrorFormat::for_request(&head.headers), access).await;
    }

    /// Forwards the application's HTTP/2 reset `code`. Older peers see a closed connection instead.
    pub(super) async fn reset(
        &mut self,
        code: u32,
        peer: &PeerConnection,
        format: ErrorFormat,
        access: &mut AccessLogEntry,
    ) {
        let reason = "upstream-closed";
        let text = "the application reset the request";
        access.record_failure(reason, &format!("{text} with HTTP/2 error code {code}"));
        if peer.supports_http_signals() {
            let mut parts = self.accept_frames();
            parts.extend(encode_reset(code));
            // fails only if the peer stopped reading
            let _ = self.writer.write_all(parts).await;
            self.writer.finish();
        } else if self.responded {
            self.writer.abort(CloseCode::TcpReset);
        } else {
            self.respond_locally(reason, text, format, access).await;
        }
    }

    /// Responds on behalf of the application. `text` goes to the client and must not reveal
    /// internal details.
    pub(super) async fn respond_locally(
        &mut self,
        reason: &'static str,
        text: &str,
        format: ErrorFormat,
        access: &mut AccessLogEntry,
    ) {
        self.respond(LocalResponse::new(reason, &text), format, access).await;
    }

    /// Like [`respond_locally`](Self::respond_locally), with additional headers.
    pub(super) async fn respond(
        &mut self,
        response: LocalResponse,
        format: ErrorFormat,
        access: &mut AccessLogEntry,
    ) {
        let (status, headers, text) = response.into_parts(RefusingHop::Server, format, access);
        self.responded = true;
        let mut frames = self.accept_frames();
        frames.extend(frame(&ResponseHead::new(status, headers, text.is_empty())));
        let _ = self.writer.write_body(frames, &mut Full::new(text), |_| ()).await;
    }
}

fn reply_frames(answer: StreamAnswer) -> Vec<Bytes> {
    // room for the response head and one frame of the body
    let mut frames = Vec::with_capacity(4);
    frames.extend(DataMessage::from(answer).to_frame());
    frames
}
