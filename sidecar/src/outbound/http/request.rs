//! Sends a request on a new stream, and keeps what was sent for retries, hedges and mirrors.

use super::half_close::HalfCloseNotifier;
use super::interim::InterimForwarder;
use crate::access_log::ByteMeter;
use crate::outbound::error::{OpenAttemptError, client_gone};
use crate::outbound::open_stream::{
    EarlyData, MAX_REPLAY_BYTES, StreamOpener, check_reply, first_frames, send_until_reply,
};
use crate::peer::{PeerTarget, StreamLease};
use crate::quic_stream::{StreamHalves, read_frame};
use bytes::Bytes;
use causeway_http::{AppBody, HeadError, MessageReader, MessageWriter, RequestHead, frame, part};
use causeway_model::Protocol;
use causeway_policy::route::{Deadline, set_time_left};
use causeway_transport::{RecvStream, VarInt};
use causeway_wire::CloseCode;
use causeway_wire::data::{MAX_STREAM_HEADER, StreamHeader};
use http::header::EXPECT;
use http::{HeaderMap, Version};
use http_body_util::BodyExt;
use hyper::body::Frame;
use std::pin::pin;
use std::time::Instant;

/// A request without a response yet. Keeps what was sent, for replay to another endpoint.
pub(super) struct RequestOpener {
    sent: Vec<Bytes>,
    /// Body bytes sent so far.
    bytes: usize,
    /// The whole body has been read.
    complete: bool,
    pub(super) body: AppBody,
    /// It is safe to execute twice.
    idempotent: bool,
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
    /// Notifies the peer of a half-close by the application.
    half_close: Option<HalfCloseNotifier>,
    /// The head, if the request has a deadline.
    deadline_head: Option<DeadlineHead>,
}

/// A request that a peer has accepted.
pub(super) struct AcceptedRequest {
    pub(super) writer: MessageWriter,
    pub(super) reader: MessageReader<RecvStream>,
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
        half_close: Option<HalfCloseNotifier>,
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
            tunnel,
            tried: Vec::new(),
            session: None,
            interim,
            expects_continue: head.headers.contains_key(EXPECT),
            // in a tunnel, a half-close is relayed as the end of the data
            half_close: half_close.filter(|_| !tunnel),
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

    /// A buffered copy, if the request is complete.
    pub(super) fn buffered(&self) -> Option<BufferedRequest> {
        (self.complete && !self.tunnel)
            .then(|| BufferedRequest::new(&self.sent, self.idempotent, self.deadline_head.clone()))
    }

    /// Sets the head whose deadline is refreshed for each attempt.
    pub(super) fn set_deadline_head(&mut self, deadline_head: Option<DeadlineHead>) {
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

    /// Sends `rest` and the body, up to the replay limit, on an accepted stream. Returns whether
    /// that was all of it. Cancel safe.
    pub(super) async fn send_body(
        &mut self,
        writer: &mut MessageWriter,
        rest: &mut Vec<Bytes>,
        meter: &ByteMeter,
    ) -> Result<bool, OpenAttemptError> {
        loop {
            while !rest.is_empty() {
                if writer.write_some(rest).await.is_err() {
                    // a peer that stopped reading still sends a reply with the reason
                    return std::future::pending().await;
                }
            }
            if self.complete {
                self.finish_if_complete(writer);
                return Ok(true);
            }
            if self.bytes >= MAX_REPLAY_BYTES && !self.tunnel {
                return Ok(false);
            }
            *rest = self.next_frames(meter).await?;
        }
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
        self.half_close.iter().for_each(|half_close| {
            half_close.set_upstream(peer, VarInt::from(send.id()).into_inner())
        });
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
        Ok(AcceptedRequest { writer, reader: MessageReader::new(recv), lease, rest })
    }
}

/// A request head with its deadline.
#[derive(Clone)]
pub(super) struct DeadlineHead {
    head: RequestHead,
    deadline: Deadline,
}

impl DeadlineHead {
    /// Returns `None` if the request has no deadline.
    pub(super) fn new(head: RequestHead, deadline: Deadline) -> Option<Self> {
        deadline.at().map(|_| Self { head, deadline })
    }

    /// Replaces the first of `frames` with the head, updated with the time remaining now.
    pub(super) fn refresh(&mut self, frames: &mut [Bytes]) {
        let Some(left) = self.deadline.remaining(Instant::now()) else { return };
        set_time_left(&mut self.head.headers, left);
        // if the header makes the head too large, send the head unchanged
        if let (Ok(head), Some(first)) = (frame(&self.head), frames.first_mut()) {
            *first = head;
        }
    }
}

/// A complete encoded request, including its body.
#[derive(Clone)]
pub(super) struct BufferedRequest {
    frames: Vec<Bytes>,
    /// It is safe to execute twice.
    idempotent: bool,
    /// Endpoints to avoid while others are available.
    tried: Vec<PeerTarget>,
    deadline_head: Option<DeadlineHead>,
}

impl BufferedRequest {
    /// Buffers the encoded `frames`.
    pub(super) fn new(
        frames: &[Bytes],
        idempotent: bool,
        deadline_head: Option<DeadlineHead>,
    ) -> Self {
        Self { frames: frames.to_vec(), idempotent, tried: Vec::new(), deadline_head }
    }

    /// Avoids `endpoint` from now on.
    pub(super) fn avoid(&mut self, endpoint: Option<PeerTarget>) {
        self.tried.extend(endpoint);
    }
}

impl StreamOpener for BufferedRequest {
    type Opened = AcceptedRequest;
    const UDP: bool = false;

    fn stream_protocol(_: Protocol) -> Protocol {
        Protocol::Http
    }

    fn avoided(&self) -> &[PeerTarget] {
        &self.tried
    }

    fn is_retryable(&self) -> bool {
        self.idempotent
    }

    async fn open(
        &mut self,
        (send, mut recv): StreamHalves,
        lease: StreamLease,
        header: &StreamHeader,
        _: &ByteMeter,
        _: bool,
    ) -> Result<Self::Opened, OpenAttemptError> {
        let peer = lease.peer();
        let mut writer = MessageWriter::new(send);
        if let Some(head) = &mut self.deadline_head {
            head.refresh(&mut self.frames);
        }
        let all = first_frames(peer, header, &self.frames)
            .map_err(|error| OpenAttemptError { retryable: false, ..error })?;
        // a peer that stopped reading still sends a reply with the reason
        let _ = writer.write_all(all).await;
        writer.finish();
        let (reply, retryable) = (read_frame(&mut recv, MAX_STREAM_HEADER).await, false);
        check_reply(peer, reply, retryable)?;
        Ok(AcceptedRequest { writer, reader: MessageReader::new(recv), lease, rest: Vec::new() })
    }
}
