//! Passes a response, tunnel or error to the HTTP server of a plaintext connection.

use super::reason;
use crate::access_log::{AccessLogEntry, grpc_status};
use crate::external_auth::ClientHeaderEdits;
use crate::inbound::http::{RequestFailure, Responder, closed_response};
use crate::inbound::refusal::StreamRefusal;
use crate::local_response::{ErrorFormat, LocalResponse, denial_prefix};
use crate::relay::relay_plain_tunnel;
use bytes::Bytes;
use causeway_http::{
    AppBody, AppError, AppSender, InterimResponses, InterimSender, PendingUpgrade, ReasonPhrase,
    RefusingHop, ResetStream, ResponseHead, WithholdResponse,
};
use causeway_model::ReasonCode;
use causeway_wire::CloseCode;
use http::{Extensions, HeaderMap, Response, Version};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Frame, SizeHint};
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The way back to the caller of one request.
pub(super) struct PlaintextResponder {
    /// Taken when the response is sent.
    pub(super) head: Option<oneshot::Sender<Response<AppBody>>>,
    pub(super) interim: InterimSender,
    pub(super) upgrade: Option<PendingUpgrade>,
    pub(super) version: Version,
    pub(super) format: ErrorFormat,
    pub(super) header_edits: ClientHeaderEdits,
    /// Cancelled when the caller no longer wants the response.
    pub(super) abandoned: CancellationToken,
    /// Cancelling this resets the caller's connection.
    pub(super) connection: CancellationToken,
}

impl Responder for PlaintextResponder {
    fn interim_responses(&self, headers: &HeaderMap) -> InterimResponses {
        InterimResponses::for_request(headers).forwarded_to(self.interim.clone())
    }

    fn header_edits(&mut self) -> &mut ClientHeaderEdits {
        &mut self.header_edits
    }

    /// HTTP has no acceptance, and interim responses are not queued.
    async fn send_progress(&mut self, _: Vec<Bytes>) {}

    async fn send_response(
        &mut self,
        response: &mut Response<AppBody>,
        mut on_frame: impl FnMut() + Send,
        access: &mut AccessLogEntry,
    ) {
        if response.body().is_end_stream() {
            self.send_head(response, AppBody::default(), access);
            return access.set_reason(ReasonCode::Done);
        }
        let (pieces, receiver) = mpsc::channel(1);
        let relayed = RelayedBody {
            pieces: receiver,
            hint: response.body().size_hint(),
            unfinished: Some(self.abandoned.clone().drop_guard()),
        };
        self.send_head(response, relayed.boxed(), access);
        while let Ok(slot) = pieces.reserve().await {
            let piece = read_piece(response.body_mut(), access).await;
            on_frame();
            let is_last = piece.is_last;
            slot.send(piece);
            if is_last {
                return;
            }
        }
    }

    async fn relay_tunnel(
        &mut self,
        response: &mut Response<AppBody>,
        sender: AppSender,
        access: &mut AccessLogEntry,
    ) {
        self.send_head(response, AppBody::default(), access);
        access.count_while_open();
        let relayed = async {
            let gone = ErrorKind::NotConnected;
            let caller = self.upgrade.take().ok_or(gone)?.wait().await;
            let caller = caller.ok_or(gone)?;
            let application = sender.into_tunnel().await.ok_or(gone)?;
            relay_plain_tunnel(caller, application, &access.meter).await.map_err(io::Error::other)
        };
        match relayed.await {
            Ok(()) => access.set_reason(ReasonCode::Done),
            Err(error) => {
                access.record_failure(ReasonCode::TcpReset, &error);
                self.connection.cancel();
            }
        }
    }
}

impl PlaintextResponder {
    /// Reports why there is no complete response.
    pub(super) fn fail(&mut self, failure: RequestFailure, access: &mut AccessLogEntry) {
        let mut extensions = Extensions::new();
        let upload_error = access.wait().and_then(|wait| wait.upload_error());
        let (local, detail) = match (failure, upload_error) {
            (RequestFailure::Revoked(refused), _) => {
                access.record_failure(ReasonCode::Denied, &refused.detail);
                return self.connection.cancel();
            }
            (_, Some(error)) => {
                let text = format!("invalid request body: {error}");
                (LocalResponse::new(ReasonCode::BadRequest, &text), text)
            }
            (RequestFailure::Refused(refused), None) => {
                (refusal_response(&refused), refused.detail)
            }
            (RequestFailure::Local { response, detail }, None) => (*response, detail),
            (RequestFailure::Reset(code), None) => {
                extensions.insert(ResetStream(code));
                let text = format!("the application reset the request with error code {code}");
                (LocalResponse::new(ReasonCode::UpstreamClosed, &text), text)
            }
            (RequestFailure::ConnectionClosing(error), None) => {
                extensions.insert(WithholdResponse);
                (closed_response(), error.to_string())
            }
        };
        let reason = local.refusal.reason;
        let (status, headers, text) = local.into_parts(RefusingHop::Server, self.format, access);
        access.record_failure(reason, &detail);
        let mut response = Response::new(Full::new(text).map_err(|never| match never {}).boxed());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        *response.extensions_mut() = extensions;
        self.send(response);
    }

    /// Sends the head of the application's `response`, with `body`.
    fn send_head(
        &mut self,
        response: &mut Response<AppBody>,
        body: AppBody,
        access: &mut AccessLogEntry,
    ) {
        let mut head = ResponseHead::of(response);
        if self.version != Version::HTTP_2 {
            head.restore_upgrade();
        }
        access.record_response(head.status, &head.headers);
        let mut response = Response::new(body);
        *response.status_mut() = head.status;
        *response.headers_mut() = head.headers;
        if let Some(phrase) = head.phrase {
            response.extensions_mut().insert(ReasonPhrase(phrase));
        }
        self.send(response);
    }

    fn send(&mut self, mut response: Response<AppBody>) {
        self.header_edits.apply(response.headers_mut());
        if let Some(head) = self.head.take() {
            // fails only if the caller has left, which cancels the request
            let _ = head.send(response);
        }
    }
}

fn refusal_response(refused: &StreamRefusal) -> LocalResponse {
    let text = match &refused.decision {
        Some(outcome) => {
            let why = outcome.external_message();
            format!("called from outside the mesh: {}", why.trim_start_matches(&denial_prefix()))
        }
        None if refused.code == CloseCode::Draining => refused.detail.clone(),
        None => refused.code.meaning().to_owned(),
    };
    LocalResponse::new(reason(refused), &text)
}

/// The result of one read of a body.
struct BodyPiece {
    frame: Option<Result<Frame<Bytes>, AppError>>,
    is_last: bool,
}

async fn read_piece(body: &mut AppBody, access: &mut AccessLogEntry) -> BodyPiece {
    let frame = access.watch_download(&mut *body).frame().await;
    let is_last = match &frame {
        Some(Ok(frame)) => {
            access.record_response_piece(frame.data_ref().map_or(0, Bytes::len));
            access.record_trailer_status(frame.trailers_ref().and_then(grpc_status));
            frame.is_trailers() || body.is_end_stream()
        }
        Some(Err(error)) => {
            access.record_failure(ReasonCode::UpstreamClosed, error);
            return BodyPiece { frame, is_last: true };
        }
        None => true,
    };
    if is_last {
        access.set_reason(ReasonCode::Done);
    }
    BodyPiece { frame, is_last }
}

/// A response body that the pipeline's task reads from the application.
struct RelayedBody {
    pieces: mpsc::Receiver<BodyPiece>,
    hint: SizeHint,
    /// Cancels the request if the body is dropped before its end.
    unfinished: Option<DropGuard>,
}

impl Body for RelayedBody {
    type Data = Bytes;
    type Error = AppError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AppError>>> {
        if self.unfinished.is_none() {
            return Poll::Ready(None);
        }
        let Some(piece) = ready!(self.pieces.poll_recv(cx)) else {
            return Poll::Ready(Some(Err(io::Error::from(ErrorKind::ConnectionAborted).into())));
        };
        if piece.is_last
            && let Some(guard) = self.unfinished.take()
        {
            guard.disarm();
        }
        Poll::Ready(piece.frame)
    }

    fn is_end_stream(&self) -> bool {
        self.unfinished.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.hint
    }
}
