//! One request and its response on a stream: sends the request, keeping it for another attempt,
//! then receives the response and passes its body to the application.

mod replay;
mod upload;

pub(super) use replay::{BufferedRequest, HeadWithDeadline};
pub(super) use upload::upload;

use super::client_connection::ClientConnection;
use super::idle::OpenRequestGuard;
use super::interim::InterimForwarder;
use super::response_error::{
    record_response_failure, relay_end_of, response_error, undelivered_code,
};
use crate::access_log::{AccessLogEntry, ByteMeter, grpc_status};
use crate::outbound::OutboundProxy;
use crate::outbound::dial::EarlyUse;
use crate::outbound::error::{OpenAttemptError, OutboundError, client_gone};
use crate::outbound::open_stream::{
    EarlyData, MAX_REPLAY_BYTES, StreamOpener, check_reply, first_frames, send_until_reply,
};
use crate::peer::{PeerConnection, PeerTarget, StreamLease};
use crate::quic_stream::{RelayEnd, StreamHalves};
use crate::routing::{BackendPermit, OutboundRoute, RoutedRequest};
use bytes::Bytes;
use causeway_http::{
    AppBody, HeadError, MAX_INTERIM, MeshBody, MessageReadError, MessageReader, MessageWriter,
    ReasonPhrase, RequestHead, ResponseHead, frame, part,
};
use causeway_model::Protocol;
use causeway_transport::{DataRecvStream, VarInt, read_frame};
use causeway_wire::CloseCode;
use causeway_wire::data::{MAX_STREAM_HEADER, StreamHeader};
use http::header::EXPECT;
use http::{HeaderMap, Response, Version};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Frame, SizeHint};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, Sleep, sleep_until, timeout};
use upload::{UploadFuture, send_before_tunnel, upload_remainder};

/// How long an upload may continue after the response is complete. Stopping at once would reset a
/// client that is still sending, which can lose the response. Servers linger as long.
const UPLOAD_LINGER: Duration = Duration::from_secs(30);

impl OutboundProxy {
    /// Sends the request and awaits the response. If the endpoint fails first and a resend is safe,
    /// tries another.
    pub(super) async fn exchange(
        &self,
        mut opener: RequestOpener,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<ReceivedResponse, OutboundError> {
        let mut left = self.balancers.config.attempts;
        loop {
            left = left.saturating_sub(1);
            let mut accepted = Box::pin(self.open_with_retries(&mut opener, route, access)).await?;
            access.mark_connected();
            if opener.may_tunnel() && !opener.is_fully_sent() {
                if let Some(head) = send_before_tunnel(&mut opener, &mut accepted, access).await? {
                    return Ok(ReceivedResponse::new(opener, accepted, head));
                }
            } else if !opener.is_fully_sent() || !accepted.rest.is_empty() {
                return upload(opener, accepted)
                    .await
                    .map_err(|error| response_error(&error, access));
            }
            match read_final_head(&mut accepted.reader, &opener.interim).await {
                Ok(head) => return Ok(ReceivedResponse::new(opener, accepted, head)),
                Err(error) => {
                    record_response_failure(&error, access);
                    let again = if error.is_unprocessed() || undelivered_code(&error).is_some() {
                        opener.avoid(access.endpoint());
                        opener.is_replayable()
                    } else {
                        opener.may_repeat() && relay_end_of(&error).is_some()
                    };
                    if left == 0 || !again {
                        return Err(response_error(&error, access));
                    }
                    self.admission.metrics.retries.inc();
                }
            }
        }
    }
}

/// A request without a response yet. Keeps what was sent, for replay to another endpoint.
pub(crate) struct RequestOpener {
    sent: Vec<Bytes>,
    /// Body bytes sent so far.
    bytes: usize,
    /// The whole body has been read.
    complete: bool,
    body: AppBody,
    /// It is safe to execute twice.
    idempotent: bool,
    /// Whether its method is safe, so that it may be sent as 0-RTT data.
    is_safe: bool,
    /// A tunnel may follow.
    tunnel: bool,
    /// Endpoints that already failed.
    tried: Vec<PeerTarget>,
    /// The session affinity hash.
    session: Option<u64>,
    /// Forwards interim responses to the application.
    pub(super) interim: InterimForwarder,
    /// The application waits for `100 Continue` before sending the body.
    expects_continue: bool,
    /// The application's connection, if it uses HTTP/1.1.
    connection: Option<ClientConnection>,
    /// The head, if the request has a deadline.
    deadline_head: Option<HeadWithDeadline>,
}

/// A request that a peer has accepted.
pub(crate) struct AcceptedRequest {
    pub(super) writer: MessageWriter,
    pub(super) reader: MessageReader<DataRecvStream>,
    pub(super) lease: StreamLease,
    /// Frames to send before the rest of the body.
    pub(super) rest: Vec<Bytes>,
}

impl RequestOpener {
    /// # Errors
    /// The head is too large.
    pub(super) fn new(
        head: &RequestHead,
        body: AppBody,
        interim: InterimForwarder,
        connection: Option<ClientConnection>,
    ) -> Result<Self, HeadError> {
        // over HTTP/2, tunneled bytes are an ordinary body
        let tunnel = head.may_tunnel() && head.version != Version::HTTP_2;
        let (sent, idempotent) = (vec![frame(head)?], head.is_idempotent());
        Ok(Self {
            sent,
            bytes: 0,
            complete: head.empty || (tunnel && !head.body_first),
            body,
            idempotent,
            is_safe: head.method.is_safe(),
            tunnel,
            tried: Vec::new(),
            session: None,
            interim,
            expects_continue: head.headers.contains_key(EXPECT),
            connection,
            deadline_head: None,
        })
    }

    /// Whether it can be resent even if an endpoint may have executed it.
    pub(super) fn may_repeat(&self) -> bool {
        self.idempotent && self.complete
    }

    /// Whether everything read so far can be replayed.
    pub(super) fn is_replayable(&self) -> bool {
        !self.tunnel && (self.complete || self.bytes == 0)
    }

    /// Whether the whole body has been read and queued for sending.
    pub(super) fn is_fully_sent(&self) -> bool {
        self.complete
    }

    /// Whether a tunnel may follow, so that the stream stays open after the body.
    pub(super) fn may_tunnel(&self) -> bool {
        self.tunnel
    }

    /// A buffered copy, if the request is complete and may go to any endpoint.
    pub(super) fn buffered(&self) -> Option<BufferedRequest> {
        let is_pinned = self.connection.as_ref().is_some_and(ClientConnection::is_pinned);
        (self.complete && !self.tunnel && !is_pinned)
            .then(|| BufferedRequest::new(&self.sent, self.idempotent, self.deadline_head.clone()))
    }

    /// Sets the head whose deadline is refreshed for each attempt.
    pub(super) fn set_deadline_head(&mut self, deadline_head: Option<HeadWithDeadline>) {
        self.deadline_head = deadline_head;
    }

    /// Sets the session affinity hash.
    pub(super) fn set_session(&mut self, session: Option<u64>) {
        self.session = session;
    }

    /// Avoids `endpoint` while others are available.
    pub(super) fn avoid(&mut self, endpoint: Option<PeerTarget>) {
        self.tried.extend(endpoint);
    }

    /// Reads and encodes the next part of the body.
    async fn next_frames(&mut self, meter: &ByteMeter) -> Result<Vec<Bytes>, OpenAttemptError> {
        let frame = match self.body.frame().await {
            Some(next) => next.map_err(|_| client_gone())?,
            // the stream stays open for the tunnel, so empty trailers end the body
            None if self.tunnel => Frame::trailers(HeaderMap::new()),
            None => {
                self.complete = true;
                return Ok(Vec::new());
            }
        };
        self.complete |= self.tunnel && frame.is_trailers();
        let (parts, count) = part(frame).map_err(|_| client_gone())?;
        meter.add_to_mesh(count);
        self.bytes += count;
        if self.bytes <= MAX_REPLAY_BYTES || !self.tunnel {
            self.sent.extend(parts.iter().cloned());
        }
        Ok(parts)
    }
}

impl EarlyData for RequestOpener {
    type Writer = MessageWriter;
    type Chunks = Vec<Bytes>;

    async fn write(writer: &mut MessageWriter, rest: &mut Vec<Bytes>) -> bool {
        writer.write_some(rest).await.is_ok()
    }

    async fn read(
        &mut self,
        meter: &ByteMeter,
        wanted: bool,
    ) -> Result<Vec<Bytes>, OpenAttemptError> {
        if !wanted || self.complete || self.bytes >= MAX_REPLAY_BYTES {
            return std::future::pending().await;
        }
        self.next_frames(meter).await
    }

    fn finish_if_complete(&self, writer: &mut MessageWriter) {
        if self.complete && !self.tunnel {
            writer.finish();
        }
    }

    fn is_repeatable(&self) -> bool {
        self.idempotent
    }
}

impl StreamOpener for RequestOpener {
    type Opened = AcceptedRequest;
    const UDP: bool = false;

    fn stream_protocol(_: Protocol) -> Protocol {
        Protocol::Http
    }

    fn avoided(&self) -> &[PeerTarget] {
        &self.tried
    }

    fn session(&self) -> Option<u64> {
        self.session
    }

    fn pinned(&self) -> Option<PeerTarget> {
        self.connection.as_ref()?.pinned_endpoint()
    }

    fn early_use(&self) -> EarlyUse {
        if self.is_safe && self.complete && !self.tunnel {
            EarlyUse::Safe
        } else {
            EarlyUse::Unsafe
        }
    }

    /// The head alone may be the whole request.
    fn is_retryable(&self) -> bool {
        self.idempotent
    }

    async fn open(
        &mut self,
        (send, mut recv): StreamHalves,
        lease: StreamLease,
        header: &StreamHeader,
        meter: &ByteMeter,
        may_abandon: bool,
    ) -> Result<AcceptedRequest, OpenAttemptError> {
        let peer = lease.peer();
        // in a tunnel, a half-close is relayed as the end of the data
        let stream = (!self.tunnel).then(|| VarInt::from(send.id()).into_inner());
        self.connection.iter().for_each(|connection| connection.set_upstream(peer, header, stream));
        if self.expects_continue && !peer.supports_http_signals() {
            // older releases do not forward the server's `100 Continue`
            self.interim.send_continue();
        }
        let mut writer = MessageWriter::new(send);
        if let Some(head) = &mut self.deadline_head {
            head.refresh(&mut self.sent);
        }
        let mut rest = first_frames(peer, header, &self.sent)?;
        peer.expect_ack();
        let reply = {
            let reply = pin!(read_frame(&mut recv, MAX_STREAM_HEADER));
            send_until_reply(
                self,
                &mut writer,
                &mut rest,
                reply,
                meter,
                may_abandon.then_some(peer),
            )
            .await
        };
        if reply.is_err() {
            writer.abort(CloseCode::Done);
        }
        check_reply(peer, reply?, self.may_repeat())?;
        if self.complete && rest.is_empty() {
            self.connection.iter().for_each(|connection| connection.set_sent(self.bytes as u64));
        }
        Ok(AcceptedRequest { writer, reader: MessageReader::new(recv), lease, rest })
    }
}

/// Reads the final response head, forwarding interim ones to the application.
pub(super) async fn read_final_head(
    reader: &mut MessageReader<DataRecvStream>,
    interim: &InterimForwarder,
) -> Result<ResponseHead, MessageReadError> {
    for _ in 0..=MAX_INTERIM {
        let head: ResponseHead = reader.head().await?;
        if !head.is_interim() {
            return Ok(head);
        }
        interim.forward(head);
    }
    Err(MessageReadError::UnexpectedFrame("too many interim responses"))
}

/// A response head from an endpoint, with its stream.
pub(crate) struct ReceivedResponse {
    pub(super) head: ResponseHead,
    pub(super) reader: MessageReader<DataRecvStream>,
    pub(super) lease: StreamLease,
    /// The unsent part of the request.
    pub(super) rest: RequestRemainder,
    pub(super) guards: RouteGuards,
}

impl ReceivedResponse {
    /// The response `head` to `opener`, which may not be fully sent yet.
    pub(super) fn new(
        opener: RequestOpener,
        accepted: AcceptedRequest,
        head: ResponseHead,
    ) -> Self {
        let AcceptedRequest { writer, reader, lease, rest } = accepted;
        let rest = if opener.is_fully_sent() && rest.is_empty() {
            RequestRemainder::Writer(writer)
        } else {
            let (upload, bytes) = upload_remainder(opener, writer, rest);
            RequestRemainder::Upload(upload, bytes)
        };
        Self { head, reader, lease, rest, guards: RouteGuards::default() }
    }

    /// Sets the deadline for the response body.
    pub(super) fn complete_by(mut self, until: Option<std::time::Instant>) -> Self {
        self.guards.deadline = until.map(Into::into);
        self
    }
}

/// Route state held until the response is complete.
#[derive(Default)]
pub(super) struct RouteGuards {
    /// The backend's in-flight permit.
    pub(super) permit: Option<BackendPermit>,
    /// The response deadline.
    pub(super) deadline: Option<Instant>,
}

/// What may still be sent after the response head has arrived.
pub(super) enum RequestRemainder {
    /// Tunneled bytes, or nothing.
    Writer(MessageWriter),
    /// The rest of the body, and a count of the bytes sent.
    Upload(UploadFuture, Arc<AtomicU64>),
}

/// Builds the response for the application. Its body keeps the request in flight.
pub(super) fn relay_response(
    received: ReceivedResponse,
    version: Version,
    routed: Option<&RoutedRequest>,
    mut access: AccessLogEntry,
) -> Response<ProxyResponseBody> {
    let ReceivedResponse { mut head, reader, lease, rest, guards } = received;
    if version != Version::HTTP_2 {
        head.restore_upgrade();
    }
    access.record_response(head.status, &head.headers);
    let body = MeshBody::new(reader.body(&head.headers, head.empty), lease.peer());
    let peer = Box::new(PeerResponseBody::new(body, rest, access, lease, guards));
    let body = ProxyResponseBody { source: ResponseBodySource::Peer(peer), open: None };
    let mut response = Response::new(body);
    (*response.status_mut(), *response.headers_mut()) = (head.status, head.headers);
    if let Some(phrase) = head.phrase {
        response.extensions_mut().insert(ReasonPhrase(phrase));
    }
    let Some(routed) = routed else { return response };
    let (mut parts, body) = response.into_parts();
    routed.matched.edit_response(&mut parts);
    Response::from_parts(parts, body)
}

/// The body of a response. It keeps its request open until dropped.
pub(crate) struct ProxyResponseBody {
    source: ResponseBodySource,
    pub(super) open: Option<OpenRequestGuard>,
}

impl ProxyResponseBody {
    /// A body that the mesh generated.
    pub(super) fn local(text: Bytes) -> Self {
        Self { source: ResponseBodySource::Local(Full::new(text)), open: None }
    }
}

enum ResponseBodySource {
    /// Generated by the mesh.
    Local(Full<Bytes>),
    /// Received from an endpoint.
    Peer(Box<PeerResponseBody>),
}

/// A response body from a peer, with the unfinished part of its request.
struct PeerResponseBody {
    body: MeshBody<PeerConnection>,
    open: Option<InFlightRequest>,
}

/// State held until both request and response are complete. Dropping it writes the access log line.
struct InFlightRequest {
    rest: Option<(UploadFuture, Arc<AtomicU64>)>,
    access: AccessLogEntry,
    lease: StreamLease,
    /// The response deadline.
    deadline: Option<Pin<Box<Sleep>>>,
    _permit: Option<BackendPermit>,
}

impl PeerResponseBody {
    fn new(
        body: MeshBody<PeerConnection>,
        rest: RequestRemainder,
        access: AccessLogEntry,
        lease: StreamLease,
        guards: RouteGuards,
    ) -> Self {
        let rest = match rest {
            RequestRemainder::Writer(mut writer) => {
                writer.finish();
                None
            }
            RequestRemainder::Upload(upload, bytes) => Some((upload, bytes)),
        };
        let deadline = guards
            .deadline
            .filter(|_| !body.is_end_stream())
            .map(|until| Box::pin(sleep_until(until)));
        let mut open = InFlightRequest { rest, access, lease, deadline, _permit: guards.permit };
        // until the body is fully read, a drop means the application disconnected
        open.access.set_reason(CloseCode::TcpReset.reason());
        open.check_complete(&body);
        Self { body, open: Some(open) }
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, MessageReadError>>> {
        let Some(open) = &mut self.open else { return Poll::Ready(None) };
        let _ = open.poll_upload(cx);
        if let Some(error) = open.poll_deadline(cx) {
            return Poll::Ready(Some(Err(error)));
        }
        let next = ready!(Pin::new(&mut open.access.watch_download(&mut self.body)).poll_frame(cx));
        open.record_frame(&next, &self.body);
        Poll::Ready(next)
    }
}

impl Drop for PeerResponseBody {
    /// Finishes uploading a request whose response completed first.
    fn drop(&mut self) {
        let left = self.open.take().filter(|open| open.rest.is_some() && self.body.is_end_stream());
        if let (Some(mut open), Ok(runtime)) = (left, Handle::try_current()) {
            runtime.spawn(async move {
                timeout(UPLOAD_LINGER, poll_fn(|cx| open.poll_upload(cx))).await
            });
        }
    }
}

impl InFlightRequest {
    /// Returns the timeout error once the deadline has passed.
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Option<MessageReadError> {
        if self.deadline.as_mut()?.as_mut().poll(cx).is_pending() {
            return None;
        }
        self.deadline = None;
        let text =
            "the response did not complete within the timeout set by the route or the client";
        self.access.record_failure("request-timeout", &text);
        Some(MessageReadError::Reset(CloseCode::DeadlineExceeded.code().into()))
    }

    /// Drives the upload. Ready once it is complete.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some((upload, bytes)) = &mut self.rest else { return Poll::Ready(()) };
        let progress = upload.as_mut().poll(cx);
        self.access
            .meter
            .add_to_mesh(usize::try_from(bytes.swap(0, Relaxed)).unwrap_or(usize::MAX));
        if progress.is_ready() {
            self.rest = None;
        }
        progress
    }

    fn record_frame(
        &mut self,
        next: &Option<Result<Frame<Bytes>, MessageReadError>>,
        body: &MeshBody<PeerConnection>,
    ) {
        match next {
            Some(Ok(frame)) => {
                self.access.record_response_piece(frame.data_ref().map_or(0, Bytes::len));
                if let Some(trailers) = frame.trailers_ref() {
                    self.access.record_trailer_status(grpc_status(trailers));
                }
                self.check_complete(body);
            }
            None => self.access.record_relay_end(RelayEnd::Done, self.lease.peer()),
            Some(Err(error)) => {
                self.access.mark_aborted_by_server();
                match relay_end_of(error) {
                    Some(end) => self.access.record_relay_end(end, self.lease.peer()),
                    None => self.access.record_failure(error.reason(), error),
                }
            }
        }
    }

    /// Records success if the whole response has been read.
    fn check_complete(&mut self, body: &MeshBody<PeerConnection>) {
        if body.is_end_stream() {
            self.access.record_relay_end(RelayEnd::Done, self.lease.peer());
        } else if body.is_complete() {
            self.access.set_reason(RelayEnd::Done.reason());
        }
    }
}

impl Body for ProxyResponseBody {
    type Data = Bytes;
    type Error = MessageReadError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, MessageReadError>>> {
        match &mut self.source {
            ResponseBodySource::Local(text) => {
                Pin::new(text).poll_frame(cx).map_err(|never| match never {})
            }
            ResponseBodySource::Peer(exchange) => exchange.poll(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            ResponseBodySource::Local(text) => text.is_end_stream(),
            ResponseBodySource::Peer(exchange) => exchange.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            ResponseBodySource::Local(text) => text.size_hint(),
            ResponseBodySource::Peer(exchange) => exchange.body.size_hint(),
        }
    }
}
