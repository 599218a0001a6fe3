//! Relays between a TCP connection and a QUIC stream until both sides have finished.
//!
//! A FIN maps to a finished stream, and vice versa. A TCP reset maps to a stream that is finished
//! and stopped, and vice versa, so that earlier data is still delivered. A stream reset also
//! becomes a TCP reset. Back-pressure applies in both directions. An idle relay holds no buffer: it
//! waits for readiness, then reads into a thread-local one.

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

/// The peer's TCP connection was reset.
const PEER_RESET: RelayEnd = RelayEnd::Stream(CloseCode::TcpReset.code() as u64);
/// A relay yields after this many bytes.
const BYTES_PER_YIELD: usize = 512 << 10;
/// For reads up to this size, check whether the stream has ended, so that data and FIN share a
/// segment.
const SMALL_MESSAGE_BYTES: usize = 16 << 10;
/// How long the acceptance waits for the application's first bytes, plus up to 1 ms of timer slack.
/// Most respond sooner, so both share one packet and wake the peer once.
const ACCEPT_DELAY: Duration = Duration::from_millis(1);

/// How a relay ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayEnd {
    /// Both sides finished normally.
    Done,
    /// The TCP connection on this side was reset.
    TcpReset,
    /// The peer reset the stream, or stopped reading it.
    Stream(u64),
    /// The QUIC connection is gone.
    Connection(&'static str),
    /// The idle timeout expired.
    Idle,
}

impl RelayEnd {
    /// The stable reason for logs and metrics.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::TcpReset => CloseCode::TcpReset.reason(),
            // both sides log the same reason for what the application did
            Self::Stream(code) => {
                CloseCode::from_code(code).map_or("stream-reset", CloseCode::reason)
            }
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

/// Data read from either side before the relay starts.
#[derive(Debug, Default)]
pub(crate) struct RelayPrelude {
    /// Data still to be written to the stream.
    pub(crate) rest: Vec<Bytes>,
    /// `rest` may wait briefly for more data from the TCP side.
    pub(crate) may_delay: bool,
    /// The TCP side has finished; nothing follows `rest`.
    pub(crate) eof: bool,
    /// The result of an earlier read from the stream.
    pub(crate) received: Option<ChunksResult>,
}

impl RelayPrelude {
    /// A prelude with the TCP side's data or EOF; `None` if there is neither.
    pub(crate) fn new(rest: Vec<Bytes>, eof: bool) -> Option<Box<Self>> {
        (eof || !rest.is_empty()).then(|| Box::new(Self { rest, eof, ..Self::default() }))
    }

    /// A prelude with what has arrived on `stream`, if anything. After a short message, the TCP
    /// side gets a moment to respond.
    pub(crate) fn from_stream(stream: &mut RelayStream) -> Option<Box<Self>> {
        let received = stream.try_read()?;
        let may_delay =
            matches!(&received, Ok(Some(chunks)) if total_len(chunks) <= SMALL_MESSAGE_BYTES);
        Some(Box::new(Self { may_delay, received: Some(received), ..Self::default() }))
    }
}

/// Relays until both sides finish, one fails, or `idle` expires (zero disables it). On failure or
/// timeout, resets what is still open. Data sent before a reset is delivered first.
///
/// Dropping the future leaves both sides unchanged; a dropped [`RelayStream`] resets itself.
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
    // boxed, because most relays end normally
    match end {
        RelayEnd::Done => {}
        RelayEnd::TcpReset => {
            Box::pin(reset::flush_and_reset_stream(tcp, stream, &mut up, ends)).await
        }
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

/// Resolves on a TCP reset or the idle timeout.
async fn wait_reset_or_idle(tcp: &TcpStream, meter: &ByteMeter, idle: Duration) -> RelayEnd {
    tokio::select! {
        // a finished or back-pressured read does not notice a reset
        _ = tcp.ready(Interest::ERROR) => RelayEnd::TcpReset,
        () = meter.idle(idle) => RelayEnd::Idle,
    }
}

/// Progress of the direction from the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FromPeerState {
    /// The peer may send more.
    Open,
    /// The peer has finished; some data may still be unwritten.
    Last,
    /// Everything is written.
    Done,
}

/// The result of one direction's copy.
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
        let peer = if state == FromPeerState::Done {
            PeerSendState::Finished
        } else {
            PeerSendState::Open
        };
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
                // fails only if the peer stopped reading, which is checked below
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
