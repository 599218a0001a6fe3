//! Copies of a request that are sent again: for hedges and mirrors, and with a new deadline.

use super::AcceptedRequest;
use crate::access_log::ByteMeter;
use crate::outbound::abandonment::PendingAttempt;
use crate::outbound::error::OpenAttemptError;
use crate::outbound::opener::StreamOpener;
use crate::outbound::stream_reply::{check_reply, first_frames};
use crate::peer::{PeerTarget, StreamLease};
use crate::quic_stream::StreamHalves;
use bytes::Bytes;
use causeway_http::{MessageReader, MessageWriter, RequestHead, frame};
use causeway_model::Protocol;
use causeway_policy::route::{Deadline, set_time_left};
use causeway_transport::read_frame;
use causeway_wire::data::{MAX_STREAM_HEADER, StreamHeader};
use std::time::Instant;

/// A request head with its deadline.
#[derive(Clone)]
pub(crate) struct HeadWithDeadline {
    head: RequestHead,
    deadline: Deadline,
}

impl HeadWithDeadline {
    /// Returns `None` if the request has no deadline.
    pub(crate) fn new(head: RequestHead, deadline: Deadline) -> Option<Self> {
        deadline.at().map(|_| Self { head, deadline })
    }

    /// Replaces the first of `frames` with the head, updated with the time remaining now.
    pub(crate) fn refresh(&mut self, frames: &mut [Bytes]) {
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
pub(crate) struct BufferedRequest {
    frames: Vec<Bytes>,
    /// It is safe to execute twice.
    idempotent: bool,
    /// Endpoints to avoid while others are available.
    tried: Vec<PeerTarget>,
    deadline_head: Option<HeadWithDeadline>,
}

impl BufferedRequest {
    /// Buffers the encoded `frames`.
    pub(crate) fn new(
        frames: &[Bytes],
        idempotent: bool,
        deadline_head: Option<HeadWithDeadline>,
    ) -> Self {
        Self { frames: frames.to_vec(), idempotent, tried: Vec::new(), deadline_head }
    }

    /// Avoids `endpoint` from now on.
    pub(crate) fn avoid(&mut self, endpoint: Option<PeerTarget>) {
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
        _: &PendingAttempt<'_>,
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
        let reply = read_frame(&mut recv, MAX_STREAM_HEADER).await;
        let retryable = false;
        check_reply(peer, reply, retryable)?;
        Ok(AcceptedRequest { writer, reader: MessageReader::new(recv), lease, rest: Vec::new() })
    }
}
