//! Opens a stream for a request: sends the head and a replayable part of the body, and awaits the
//! peer's reply.

use super::deadline::DeadlineHead;
use super::half_close::HalfCloseNotifier;
use super::interim::InterimForwarder;
use super::mirror::BufferedRequest;
use crate::access_log::ByteMeter;
use crate::candidates::PeerTarget;
use crate::outbound::{
    OpenAttemptError, StreamHalves, StreamOpener, check_reply, client_gone, connection_lost,
    wait_suspect,
};
use crate::peer::{PeerConnection, StreamLease};
use crate::relay::read_frame;
use bytes::Bytes;
use causeway_http::{AppBody, HeadError, MessageReader, MessageWriter, RequestHead, frame, part};
use causeway_model::Protocol;
use causeway_transport::{FrameError, RecvStream, VarInt};
use causeway_wire::data::{DataMessage, MAX_STREAM_HEADER, StreamHeader};
use causeway_wire::{CloseCode, Message};
use http::header::EXPECT;
use http::{HeaderMap, Version};
use http_body_util::BodyExt;
use hyper::body::Frame;
use std::pin::pin;

/// Maximum body bytes sent, and kept for replay, before the peer replies.
const MAX_REPLAY_BYTES: usize = 64 << 10;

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
                if !self.tunnel {
                    writer.finish();
                }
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

    /// Sends `rest` and the body until the peer replies. Every await is cancel safe.
    async fn send_until_reply(
        &mut self,
        writer: &mut MessageWriter,
        recv: &mut RecvStream,
        rest: &mut Vec<Bytes>,
        meter: &ByteMeter,
        leave: Option<&PeerConnection>,
    ) -> Result<Result<DataMessage, FrameError>, OpenAttemptError> {
        let mut reply = pin!(read_frame::<DataMessage>(recv, MAX_STREAM_HEADER));
        // a peer that stopped reading still sends a reply with the reason
        let mut peer_reading = true;
        let mut finished = false;
        loop {
            let may_send =
                peer_reading && rest.is_empty() && !self.complete && self.bytes < MAX_REPLAY_BYTES;
            let may_leave = leave.filter(|_| self.idempotent);
            tokio::select! {
                biased;
                sent = writer.write_some(rest),
                if peer_reading && !rest.is_empty() => peer_reading = sent.is_ok(),
                reply = &mut reply => return Ok(reply),
                next_frames = self.next_frames(meter), if may_send => *rest = next_frames?,
                attempt = wait_suspect(may_leave) => return Err(attempt),
            }
            if self.complete && rest.is_empty() && !finished && !self.tunnel {
                writer.finish();
                finished = true;
            }
        }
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
        ((send, mut recv), lease): (StreamHalves, StreamLease),
        header: &StreamHeader,
        meter: &ByteMeter,
        may_leave: bool,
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
        let first =
            DataMessage::from(header.clone()).to_frame().map_err(|error| OpenAttemptError {
                failure: connection_lost(peer, error.reason(), error.to_string()),
                retryable: true,
            })?;
        self.deadline_head
            .iter_mut()
            .for_each(|deadline_head| deadline_head.refresh(&mut self.sent));
        let mut rest: Vec<Bytes> =
            std::iter::once(first).chain(self.sent.iter().cloned()).collect();
        peer.expect_ack();
        let leave = may_leave.then_some(&**peer);
        let reply = self.send_until_reply(&mut writer, &mut recv, &mut rest, meter, leave).await;
        if reply.is_err() {
            writer.abort(CloseCode::Done);
        }
        check_reply(peer, reply?, self.may_repeat())?;
        Ok(AcceptedRequest { writer, reader: MessageReader::new(recv), lease, rest })
    }
}
