//! Replies on a request's stream: acceptance, responses, tunnels and errors.

use crate::access_log::{AccessLogEntry, grpc_status};
use crate::external_auth::ClientHeaderEdits;
use crate::inbound::InboundProxy;
use crate::inbound::http::{RequestFailure, Responder, closed_response};
use crate::inbound::memory_admission::deferral;
use crate::inbound::refusal::{StreamRefusal, denial_text};
use crate::local_response::{ErrorFormat, LocalResponse};
use crate::peer::StreamPeer;
use crate::relay::relay_tunnel;
use bytes::Bytes;
use causeway_balance::LoadReport;
use causeway_http::{
    AppBody, AppError, AppSender, CLOSED, EncodedLoad, InterimResponses, MessageWriteError,
    MessageWriter, RefusingHop, ResponseHead, TunnelSource, encode_reset, frame,
};
use causeway_model::ReasonCode;
use causeway_transport::DataSendStream;
use causeway_wire::data::{DataMessage, StreamAnswer, StreamHeader};
use causeway_wire::{CloseCode, Message};
use http::{HeaderMap, Response};
use http_body_util::{BodyExt, Full};

/// What has been sent on the stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Nothing,
    Accepted,
    /// At least a part of the response head.
    Responded,
    Aborted,
}

/// The sending half of an inbound request's stream.
pub(super) struct StreamResponder<'a> {
    inbound: &'a InboundProxy,
    peer: &'a StreamPeer,
    header: &'a StreamHeader,
    pub(super) writer: MessageWriter,
    pub(super) format: ErrorFormat,
    pub(super) tunnel_source: Option<TunnelSource>,
    progress: Progress,
    load: Option<EncodedLoad>,
    header_edits: ClientHeaderEdits,
}

impl Responder for StreamResponder<'_> {
    fn interim_responses(&self, headers: &HeaderMap) -> InterimResponses {
        InterimResponses::for_request(headers)
    }

    async fn send_progress(&mut self, interim: Vec<Bytes>) {
        let mut frames = self.advance(Progress::Accepted);
        frames.extend(interim);
        // a write error resurfaces when the response is sent
        let _ = self.writer.write_all(frames).await;
    }

    fn header_edits(&mut self) -> &mut ClientHeaderEdits {
        &mut self.header_edits
    }

    fn set_load(&mut self, load: LoadReport) {
        self.load = Some(load.encode());
    }

    async fn send_response(
        &mut self,
        response: &mut Response<AppBody>,
        mut on_frame: impl FnMut() + Send,
        access: &mut AccessLogEntry,
    ) {
        let mut head = ResponseHead::of(response);
        head.load = self.load;
        self.header_edits.apply(&mut head.headers);
        if !self.peer.supports_http_signals() {
            head.phrase = None;
        }
        access.record_response(head.status, &head.headers);
        let head = match frame(&head) {
            Ok(head) => head,
            Err(error) => {
                let text = "cannot forward the head of the application's response";
                let failure = RequestFailure::local(ReasonCode::UpstreamInvalid, text, &error);
                return Box::pin(self.fail(failure, access)).await;
            }
        };
        let mut frames = self.advance(Progress::Responded);
        frames.push(head);
        let mut status = None;
        let mut body = access.watch_download(response.body_mut()).map_frame(|frame| {
            on_frame();
            status = frame.trailers_ref().and_then(grpc_status);
            frame
        });
        let on_sent = |count| access.record_response_piece(count);
        let sent = self.writer.write_body(frames, &mut body, on_sent).await;
        access.record_trailer_status(status);
        match sent {
            Ok(()) => access.set_reason(ReasonCode::Done),
            Err(error) => Box::pin(self.end_incomplete_body(error, access)).await,
        }
    }

    async fn relay_tunnel(
        &mut self,
        response: &mut Response<AppBody>,
        sender: AppSender,
        access: &mut AccessLogEntry,
    ) {
        let mut head = ResponseHead { empty: false, phrase: None, ..ResponseHead::of(response) };
        self.header_edits.apply(&mut head.headers);
        access.record_response(head.status, &head.headers);
        access.count_while_open();
        let incoming = match self.tunnel_source.take() {
            Some(tunnel_source) => tunnel_source.stream().await,
            None => None,
        };
        let Some((tunnel, incoming)) = sender.into_tunnel().await.zip(incoming) else {
            return self.abort(CloseCode::ProtocolViolation);
        };
        let mut frames = self.advance(Progress::Responded);
        frames.extend(frame(&head));
        let relayed = async {
            self.writer.write_all(frames).await.map_err(MessageWriteError::from)?;
            relay_tunnel(tunnel, &mut self.writer, incoming, &access.meter, self.peer).await
        };
        match relayed.await {
            Ok(()) => access.set_reason(ReasonCode::Done),
            Err(error) => {
                access.record_failure(error.reason(), &error);
                if !self.writer.has_ended() {
                    self.abort(CloseCode::TcpReset);
                }
            }
        }
    }
}

impl<'a> StreamResponder<'a> {
    /// Wraps a stream on which nothing has been sent.
    pub(super) fn new(
        inbound: &'a InboundProxy,
        peer: &'a StreamPeer,
        header: &'a StreamHeader,
        send: DataSendStream,
    ) -> Self {
        Self {
            inbound,
            peer,
            header,
            writer: MessageWriter::new(send),
            format: ErrorFormat::Http,
            tunnel_source: None,
            progress: Progress::Nothing,
            load: None,
            header_edits: ClientHeaderEdits::default(),
        }
    }

    /// Reports why there is no complete response.
    pub(super) async fn fail(&mut self, failure: RequestFailure, access: &mut AccessLogEntry) {
        match failure {
            RequestFailure::Refused(refused) => self.refuse(&refused, access).await,
            // not a refusal of the stream, after which the peer would send the request elsewhere
            RequestFailure::Revoked(refused) if self.progress == Progress::Nothing => {
                self.respond_with_refusal(&refused, access).await
            }
            RequestFailure::Revoked(refused) => {
                access.record_failure(refused.code.reason(), &refused.detail);
                self.abort(refused.code);
            }
            RequestFailure::Local { response, detail } => {
                self.respond(*response, &detail, access).await
            }
            RequestFailure::Reset(code) => self.reset(code, access).await,
            RequestFailure::ConnectionClosing(error) => {
                let response =
                    LocalResponse { headers: vec![(CLOSED, 1.into())], ..closed_response() };
                self.respond(response, &error.to_string(), access).await;
            }
        }
    }

    /// Ends a request that exceeded the client's deadline.
    pub(super) async fn deadline_exceeded(&mut self, access: &mut AccessLogEntry) {
        let reason = ReasonCode::DeadlineExceeded;
        let text = "the application did not finish before the client's deadline";
        if matches!(self.progress, Progress::Responded | Progress::Aborted) {
            access.record_failure(reason, &text);
            return self.abort(CloseCode::DeadlineExceeded);
        }
        self.respond(LocalResponse::new(reason, &text), text, access).await;
    }

    /// Returns a request for which there is no memory.
    pub(super) async fn defer(&mut self) {
        self.finish_with(deferral(self.peer).to_frame().into_iter().collect()).await;
    }

    /// Ends a request whose client has left.
    pub(super) fn abandon(&mut self, access: &mut AccessLogEntry) {
        access.set_reason(ReasonCode::TcpReset);
        self.abort(CloseCode::Done);
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.progress == Progress::Aborted
    }

    /// Waits until the peer has everything.
    pub(super) async fn close(self) {
        if self.progress != Progress::Aborted {
            self.writer.wait_for_ack().await;
        }
    }

    /// Moves on to `next`. Returns the acceptance, if that is still due.
    fn advance(&mut self, next: Progress) -> Vec<Bytes> {
        match std::mem::replace(&mut self.progress, next) {
            Progress::Nothing => reply_frames(StreamAnswer::Accepted),
            _ => Vec::new(),
        }
    }

    fn abort(&mut self, code: CloseCode) {
        self.progress = Progress::Aborted;
        self.writer.abort(code);
    }

    async fn break_off(&mut self) {
        self.progress = Progress::Aborted;
        self.writer.break_off().await;
    }

    async fn finish_with(&mut self, frames: Vec<Bytes>) {
        // fails only if the peer stopped reading
        let _ = self.writer.write_all(frames).await;
        self.writer.finish();
    }

    /// Where possible, this lets the peer try another endpoint.
    async fn refuse(&mut self, refused: &StreamRefusal, access: &mut AccessLogEntry) {
        access.record_failure(refused.code.reason(), &refused.detail);
        let has_text = refused.decision.is_some() || refused.is_explained;
        if self.progress == Progress::Nothing && !has_text {
            self.finish_with(reply_frames(StreamAnswer::Refused(refused.code.code()))).await;
        } else if refused.code.is_undelivered() && self.peer.supports_http_signals() {
            self.abort(refused.code);
        } else {
            self.respond_with_refusal(refused, access).await;
        }
    }

    async fn respond_with_refusal(&mut self, refused: &StreamRefusal, access: &mut AccessLogEntry) {
        let text = match refused.decision.as_deref() {
            Some(decision) => denial_text(self.inbound, self.peer, self.header, decision),
            None if refused.is_explained => refused.detail.clone(),
            None => refused.code.meaning().to_owned(),
        };
        if refused.code == CloseCode::Denied {
            // the client's sidecar converts this to a gRPC response if needed
            self.format = ErrorFormat::Http;
        }
        self.respond(LocalResponse::new(refused.code.reason(), &text), &refused.detail, access)
            .await;
    }

    async fn end_incomplete_body(
        &mut self,
        error: MessageWriteError<AppError>,
        access: &mut AccessLogEntry,
    ) {
        if let MessageWriteError::Body(cause) = &error {
            access.mark_aborted_by_server();
            if let Some(code) = cause.reset() {
                return self.reset(code, access).await;
            }
        }
        access.record_failure(error.reason(), &error);
        match error {
            MessageWriteError::Stopped(_) => self.abort(CloseCode::Done),
            MessageWriteError::Body(_) => self.break_off().await,
            _ => self.abort(CloseCode::TcpReset),
        }
    }

    /// Forwards the application's HTTP/2 reset `code`. Older peers see a closed connection instead.
    async fn reset(&mut self, code: u32, access: &mut AccessLogEntry) {
        let reason = ReasonCode::UpstreamClosed;
        let text = "the application reset the request";
        let detail = format!("{text} with HTTP/2 error code {code}");
        access.record_failure(reason, &detail);
        if self.peer.supports_http_signals() {
            let mut frames = self.advance(Progress::Responded);
            frames.extend(encode_reset(code));
            self.finish_with(frames).await;
        } else if self.progress == Progress::Responded {
            self.break_off().await;
        } else {
            self.respond(LocalResponse::new(reason, &text), &detail, access).await;
        }
    }

    /// Responds on behalf of the application. `detail` goes only to the log.
    async fn respond(
        &mut self,
        response: LocalResponse,
        detail: &str,
        access: &mut AccessLogEntry,
    ) {
        let reason = response.refusal.reason;
        let (status, mut headers, text) =
            response.into_parts(RefusingHop::Server, self.format, access);
        self.header_edits.apply(&mut headers);
        access.record_failure(reason, &detail);
        let mut frames = self.advance(Progress::Responded);
        frames.extend(frame(&ResponseHead::new(status, headers, text.is_empty())));
        if let Err(error) = self.writer.write_body(frames, &mut Full::new(text), |_| ()).await {
            tracing::debug!(%error, "cannot send the sidecar's response");
        }
    }
}

fn reply_frames(answer: StreamAnswer) -> Vec<Bytes> {
    // room for the response head and one frame of the body
    let mut frames = Vec::with_capacity(4);
    frames.extend(DataMessage::from(answer).to_frame());
    frames
}
