//! Sends a request on a stream until the head of its response arrives, and keeps it for another
//! attempt.

mod replay;
mod upload;

pub(super) use replay::{BufferedRequest, HeadWithDeadline};
pub(super) use upload::{UploadFuture, upload};

use super::client_connection::ClientConnection;
use super::interim::InterimForwarder;
use super::response_error::{
    record_response_failure, relay_end_of, response_error, undelivered_code,
};
use crate::access_log::{AccessLogEntry, ByteMeter};
use crate::outbound::abandonment::PendingAttempt;
use crate::outbound::dial::EarlyUse;
use crate::outbound::error::{OpenAttemptError, OutboundError, client_gone};
use crate::outbound::lost_endpoint::wait_lost;
use crate::outbound::open_stream::StreamConnector;
use crate::outbound::opener::{MAX_REPLAY_BYTES, OptimisticData, StreamOpener, replay_limit};
use crate::outbound::stream_reply::{check_reply, first_frames, send_until_reply};
use crate::peer::{PeerTarget, StreamLease};
use crate::quic_stream::StreamHalves;
use crate::routing::{BackendPermit, OutboundRoute};
use bytes::Bytes;
use causeway_http::{
    AppBody, HeadError, MAX_INTERIM, MessageReadError, MessageReader, MessageWriter, RequestHead,
    ResponseHead, frame, part, refusal_reason,
};
use causeway_model::{Protocol, ReasonCode};
use causeway_transport::{DataRecvStream, VarInt, read_frame};
use causeway_wire::CloseCode;
use causeway_wire::data::{MAX_STREAM_HEADER, StreamHeader};
use futures_util::stream;
use http::header::EXPECT;
use http::{HeaderMap, Version};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use prometheus_client::metrics::counter::Counter;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::time::Instant;
use upload::{send_before_tunnel, upload_remainder};

/// Sends the requests that no route rule applies to.
pub(super) struct RequestSender {
    streams: Arc<StreamConnector>,
    attempts: u32,
    retries: Counter,
}

impl RequestSender {
    pub(super) fn new(streams: Arc<StreamConnector>, attempts: u32, retries: Counter) -> Self {
        Self { streams, attempts, retries }
    }

    /// Sends the request and awaits the response. If the endpoint fails first and a resend is safe,
    /// tries another.
    pub(super) async fn exchange(
        &self,
        mut opener: RequestOpener,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<ReceivedResponse, OutboundError> {
        let mut left = self.attempts;
        loop {
            left = left.saturating_sub(1);
            let mut accepted =
                Box::pin(self.streams.open_with_retries(&mut opener, route, access)).await?;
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
            let may_repeat = left > 0 && opener.may_repeat();
            let head = tokio::select! {
                biased;
                head = read_final_head(&mut accepted.reader, &opener.interim) => head,
                () = wait_lost(accepted.lease.peer(), route), if may_repeat => {
                    opener.avoid(access.endpoint());
                    self.retries.inc();
                    continue;
                }
            };
            match head {
                Ok(head) if left > 0 && opener.take_crash_retry(&head) => {
                    tracing::debug!("retrying: the application closed without a response");
                    access.record_peer_response(&head);
                    opener.avoid(access.endpoint());
                    self.retries.inc();
                }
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
                        tracing::debug!(
                            %error, is_safe = again, attempts_left = left,
                            "not retrying"
                        );
                        return Err(response_error(&error, access));
                    }
                    tracing::debug!(%error, "retrying");
                    self.retries.inc();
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
    /// The client has closed its connection before that. `body` has only this error left.
    is_truncated: bool,
    body: AppBody,
    /// It is safe to execute twice.
    idempotent: bool,
    /// It may be repeated once if the application closes the connection without a response.
    pub(super) has_crash_retry: bool,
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
        let sent = vec![frame(head)?];
        let idempotent = head.is_idempotent();
        Ok(Self {
            sent,
            bytes: 0,
            complete: head.empty || (tunnel && !head.body_first),
            is_truncated: false,
            body,
            idempotent,
            has_crash_retry: false,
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

    /// Whether to repeat the request after this response. Only once, because the request itself
    /// may crash the application.
    pub(super) fn take_crash_retry(&mut self, response: &ResponseHead) -> bool {
        self.has_crash_retry
            && refusal_reason(&response.headers) == Some(ReasonCode::UpstreamClosed)
            && self.may_repeat()
            && std::mem::take(&mut self.has_crash_retry)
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
            Some(Err(error)) if error.is_early_close() && !self.tunnel => {
                // the upload passes it on, after what has been read
                self.body = BodyExt::boxed(StreamBody::new(stream::iter([Err(error)])));
                self.is_truncated = true;
                return Ok(Vec::new());
            }
            Some(next) => next.map_err(|error| {
                tracing::debug!(%error, "cannot read the request body");
                client_gone()
            })?,
            // the stream stays open for the tunnel, so empty trailers end the body
            None if self.tunnel => Frame::trailers(HeaderMap::new()),
            None => {
                self.complete = true;
                return Ok(Vec::new());
            }
        };
        self.complete |= self.tunnel && frame.is_trailers();
        let (parts, count) = part(frame).map_err(|error| {
            tracing::debug!(%error, "cannot encode the request body");
            client_gone()
        })?;
        meter.add_to_mesh(count);
        // the part that crosses the limit may be read before a refusal too
        if self.bytes <= MAX_REPLAY_BYTES || !self.tunnel {
            self.sent.extend(parts.iter().cloned());
        }
        self.bytes += count;
        Ok(parts)
    }
}

impl OptimisticData for RequestOpener {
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
        if !wanted || self.complete || self.is_truncated || self.bytes >= replay_limit() {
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
        attempt: &PendingAttempt<'_>,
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
            send_until_reply(self, &mut writer, &mut rest, reply, meter, attempt).await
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
            return Ok(ResponseHead { load: reader.load(), ..head });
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
