//! One TCP connection and one QUIC stream, carried both ways until both ends have said all.
//!
//! Owns what an end on one side means on the other: a FIN is a finished stream and the other way round. A TCP reset is a stream that is
//! finished and no longer read, and the other way round, so that what was said before it is delivered; a reset stream is a TCP reset, too.
//! Each side is read only as fast as the other takes it. An idle relay holds no buffer: it waits for readiness first, and reads into what
//! its thread shares.

mod first_bytes;
mod from_peer;
mod plain;
mod quic;
mod reset;
mod slab;
mod tcp;
mod to_peer;

pub(crate) use first_bytes::{FirstSender, wait_first_sender};
pub(crate) use plain::{RelaySide, relay_plain};
pub(crate) use quic::{RelayStream, read_frame};
pub(crate) use tcp::{read_up_to as read_tcp_most, reset as reset_tcp};

use crate::access_log::ByteMeter;
use crate::peer::StalledReaders;
use crate::wake_filter::poll_when_woken;
use bytes::Bytes;
use causeway_transport::{ConnectionError, ReadError, WriteError, close_reason};
use causeway_wire::CloseCode;
use from_peer::FromPeerCopier;
use quic::{ChunkReader, ChunksResult, read_ready};
use std::io;
use std::pin::pin;
use std::time::Duration;
use tcp::WriteHint;
use to_peer::{PeerSendState, ToPeerCopier};
use tokio::io::Interest;
use tokio::net::TcpStream;

/// The TCP side of the peer was reset.
const PEER_RESET: RelayEnd = RelayEnd::Stream(CloseCode::TcpReset.code() as u64);
/// After so many bytes without having to wait, a relay lets others run.
const BYTES_PER_YIELD: usize = 512 << 10;
/// Up to so many bytes, it pays to see whether they are a stream's last: then they leave in one segment with the FIN.
const SMALL_MESSAGE_BYTES: usize = 16 << 10;
/// How long the acceptance of a stream waits for the application's first word, and up to a millisecond more: most answer a request sooner, and
/// then both are one packet, which wakes the peer once.
const ACCEPT_DELAY: Duration = Duration::from_millis(1);

/// How a relay ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayEnd {
    /// Both sides said all that they had.
    Done,
    /// The TCP connection on this side was reset.
    TcpReset,
    /// The peer reset the stream, or stopped reading it.
    Stream(u64),
    /// The QUIC connection is gone.
    Connection(&'static str),
    /// Nothing was carried either way for as long as may be.
    Idle,
}

impl RelayEnd {
    /// The stable word for logs and metrics.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::TcpReset => CloseCode::TcpReset.reason(),
            // the same word for both sides: what the peer's application did
            Self::Stream(code) => CloseCode::from_code(code).map_or("stream-reset", CloseCode::reason),
            Self::Connection(reason) => reason,
            Self::Idle => "idle-timeout",
        }
    }
}

impl From<io::Error> for RelayEnd {
    fn from(_: io::Error) -> Self {
        Self::TcpReset
    }
}

impl From<ConnectionError> for RelayEnd {
    fn from(error: ConnectionError) -> Self {
        Self::Connection(close_reason(&error))
    }
}

impl From<ReadError> for RelayEnd {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Reset(code) => Self::Stream(code.into_inner()),
            ReadError::ConnectionLost(error) => error.into(),
            _ => Self::Connection("stream-closed"),
        }
    }
}

impl From<WriteError> for RelayEnd {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Stopped(code) => Self::Stream(code.into_inner()),
            WriteError::ConnectionLost(error) => error.into(),
            _ => Self::Connection("stream-closed"),
        }
    }
}

/// What both sides said before the relay began.
#[derive(Debug, Default)]
pub(crate) struct RelayPrelude {
    /// What the TCP side said and is still to be written to the stream.
    pub(crate) rest: Vec<Bytes>,
    /// `rest` may wait a moment for what the TCP side says next.
    pub(crate) may_delay: bool,
    /// It has ended: nothing follows `rest`.
    pub(crate) eof: bool,
    /// What was read from the stream, if anything was.
    pub(crate) received: Option<ChunksResult>,
}

impl RelayPrelude {
    /// What the TCP side said, if there is anything to tell of it.
    pub(crate) fn new(rest: Vec<Bytes>, eof: bool) -> Option<Box<Self>> {
        (eof || !rest.is_empty()).then(|| Box::new(Self { rest, eof, ..Self::default() }))
    }

    /// What the peer has said on `stream` until now, if that is anything. After something short, the TCP side has a moment for its answer.
    pub(crate) fn from_stream(stream: &mut RelayStream) -> Option<Box<Self>> {
        let received = stream.try_read()?;
        let may_delay = matches!(&received, Ok(Some(chunks)) if total_len(chunks) <= SMALL_MESSAGE_BYTES);
        Some(Box::new(Self { may_delay, received: Some(received), ..Self::default() }))
    }
}

/// Carries bytes both ways until both sides have ended, or one has failed, or nothing was carried for `idle` (zero is for ever):
/// then what is open is reset. What a side said before it was reset is delivered first. `ends` has the readers of the stream's connection.
///
/// Dropping the future leaves both sides as they are; a dropped [`Stream`] resets itself.
pub(crate) async fn relay(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    mut prelude: Option<Box<RelayPrelude>>,
    ends: (&ByteMeter, &StalledReaders),
    idle: Duration,
) -> RelayEnd {
    let received = prelude.as_mut().and_then(|prelude| prelude.received.take());
    let (mut up, mut down) = (ToPeerCopier::new(prelude), FromPeerCopier::new(received));
    let end = relay_both_ways(tcp, stream, (&mut up, &mut down), ends, idle).await;
    // in memory of their own, for most relays do not end so
    match end {
        RelayEnd::Done => {}
        RelayEnd::TcpReset => Box::pin(reset::flush_and_reset_stream(tcp, stream, &mut up, ends)).await,
        RelayEnd::Stream(_) | RelayEnd::Connection(_) => {
            Box::pin(reset::flush_and_reset_tcp(tcp, stream, &mut down, ends)).await
        }
        RelayEnd::Idle => {
            stream.abort(CloseCode::TcpReset);
            reset_tcp(tcp);
        }
    }
    end
}

/// Resolves when a relay has to end though neither way has.
async fn wait_reset_or_idle(tcp: &TcpStream, meter: &ByteMeter, idle: Duration) -> RelayEnd {
    tokio::select! {
        // a read that has ended, or that waits until the peer has room, does not tell a reset
        _ = tcp.ready(Interest::ERROR) => RelayEnd::TcpReset,
        () = meter.idle(idle) => RelayEnd::Idle,
    }
}

/// How far the peer's side has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FromPeerState {
    /// The peer may say more.
    Open,
    /// It has said all, and the last of that may not be written yet.
    Last,
    /// All is written.
    Done,
}

/// One of both ways has come further.
enum RelayStep {
    Up(Result<(), RelayEnd>),
    FromPeerState(Result<(), RelayEnd>),
}

async fn relay_both_ways(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    (up, down): (&mut ToPeerCopier, &mut FromPeerCopier),
    ends: (&ByteMeter, &StalledReaders),
    idle: Duration,
) -> RelayEnd {
    let (send, recv) = stream.halves();
    let mut reader = ChunkReader::new(recv);
    let aborted = pin!(wait_reset_or_idle(tcp, ends.0, idle));
    let mut aborted = pin!(poll_when_woken(aborted));
    let (mut up_open, mut state) = (true, FromPeerState::Open);
    while up_open || state != FromPeerState::Done {
        let peer = if state == FromPeerState::Done { PeerSendState::Finished } else { PeerSendState::Open };
        let downwards = async {
            match state {
                FromPeerState::Open => down.copy(&mut reader, tcp, ends).await,
                FromPeerState::Last | FromPeerState::Done => {
                    down.write(tcp, WriteHint::FinFollows, ends).await
                }
            }
        };
        let step = tokio::select! {
            biased;
            end = &mut aborted => return end,
            end = up.copy(tcp, send, ends.0, peer), if up_open => RelayStep::Up(end),
            end = downwards, if state != FromPeerState::Done => RelayStep::FromPeerState(end),
        };
        match step {
            RelayStep::Up(Ok(())) => {
                up_open = false;
                // it can fail only if the peer stopped reading, which is looked at below
                let _ = send.finish();
            }
            RelayStep::Up(Err(end)) | RelayStep::FromPeerState(Err(end)) => return end,
            RelayStep::FromPeerState(Ok(())) if state == FromPeerState::Open => {
                if quic::is_reset(send).await {
                    return PEER_RESET;
                }
                state = FromPeerState::Last;
            }
            RelayStep::FromPeerState(Ok(())) => {
                state = FromPeerState::Done;
                tcp::finish(tcp);
                if up_open {
                    ends.0.peer_finished_first();
                }
            }
        }
    }
    RelayEnd::Done
}

fn total_len(chunks: &[Bytes]) -> usize {
    chunks.iter().map(Bytes::len).sum()
}

async fn maybe_yield(since_yield: &mut usize, count: usize) {
    *since_yield += count;
    if *since_yield >= BYTES_PER_YIELD {
        *since_yield = 0;
        tokio::task::yield_now().await;
    }
}
