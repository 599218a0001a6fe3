//! Opening a stream for a TCP connection: the header, then what the application says, and the
//! peer's answer.
//!
//! The application's first bytes follow the header at once. Up to [`MAX_REPLAY_BYTES`] of them are
//! kept until the answer is there, so that they can be said again to another endpoint if this one
//! refuses; more are not taken before.

use super::late_detection::ProtocolCell;
use crate::access_log::ByteMeter;
use crate::candidates::PeerTarget;
use crate::http_proxy::protocol_detection::DetectedProtocol;
use crate::outbound_error::OutboundError;
use crate::peer::{PeerConnection, StreamLease};
use crate::relay::{RelayStream, read_frame, read_tcp_most};
use crate::wake_filter::poll_when_woken;
use bytes::Bytes;
use causeway_model::{Protocol, ServiceName};
use causeway_transport::{FrameError, RecvStream, SendStream, close_reason, close_reason_text};
use causeway_wire::data::{DataMessage, MAX_STREAM_HEADER, StreamAnswer, StreamHeader};
use causeway_wire::{CloseCode, Message};
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// How many of the application's bytes are sent before the answer.
const MAX_REPLAY_BYTES: usize = 64 << 10;

/// What the application said so far.
#[derive(Debug, Default)]
pub(crate) struct ReplayBuffer {
    chunks: Vec<Bytes>,
    bytes: usize,
    /// It has said all.
    pub(crate) eof: bool,
    /// It was reset, perhaps after it said something: that is delivered, and the relay tells the peer of the reset.
    reset: bool,
}

impl ReplayBuffer {
    fn add(&mut self, chunk: &Bytes, meter: &ByteMeter) {
        if chunk.is_empty() {
            self.eof = true;
            return;
        }
        meter.add_to_mesh(chunk.len());
        self.bytes += chunk.len();
        self.chunks.push(chunk.clone());
    }
}

/// A stream that the peer accepted. The lease counts it in the peer's load.
pub(crate) struct OpenedStream {
    pub(crate) stream: RelayStream,
    pub(crate) lease: StreamLease,
    /// What was heard of the application and not written yet, for want of room.
    pub(crate) rest: Vec<Bytes>,
}

/// An attempt that failed.
#[derive(Debug)]
pub(crate) struct OpenAttemptError {
    pub(crate) failure: OutboundError,
    /// Whether the application cannot have seen anything of it, so that another endpoint may be tried.
    pub(crate) retryable: bool,
}

/// Both halves of a stream that nothing was said on.
pub(crate) type StreamHalves = (SendStream, RecvStream);

/// Something that is opened on an endpoint: a stream for a TCP connection, for a request, or for a flow of UDP.
pub(crate) trait StreamOpener: Send {
    /// What it is then.
    type Opened: Send;
    /// Whether it is a flow.
    const UDP: bool;

    /// What is spoken on the stream, where the port is `declared` for that.
    fn stream_protocol(declared: Protocol) -> Protocol {
        declared
    }

    /// Whom it does not go to as long as there are others.
    fn avoided(&self) -> &[PeerTarget] {
        &[]
    }

    /// What it has in common with others that go to the same endpoint.
    fn session(&self) -> Option<u64> {
        None
    }

    /// Whether it may go to another endpoint although one may have heard all that the application said so far.
    fn is_retryable(&self) -> bool {
        true
    }

    /// Opens it on a stream that was begun, for `header`. If `may_leave`, it gives up a connection that comes in doubt.
    fn open(
        &mut self,
        begun: (StreamHalves, StreamLease),
        header: &StreamHeader,
        meter: &ByteMeter,
        may_abandon: bool,
    ) -> impl Future<Output = Result<Self::Opened, OpenAttemptError>> + Send;
}

/// Opens a stream for a TCP connection.
pub(crate) struct TcpOpener<'a> {
    pub(crate) tcp: &'a TcpStream,
    pub(crate) sent: &'a mut ReplayBuffer,
    /// As long as it is not known, nothing is taken of what the application says.
    pub(crate) detected: &'a ProtocolCell,
}

impl StreamOpener for TcpOpener<'_> {
    type Opened = OpenedStream;
    const UDP: bool = false;

    fn stream_protocol(_: Protocol) -> Protocol {
        Protocol::Tcp
    }

    async fn open(
        &mut self,
        (halves, lease): (StreamHalves, StreamLease),
        header: &StreamHeader,
        meter: &ByteMeter,
        may_abandon: bool,
    ) -> Result<OpenedStream, OpenAttemptError> {
        open((RelayStream::new(halves), lease), header, self, meter, may_abandon).await
    }
}

/// A stream to `peer` that nothing was said on. Where there is no room for another, it waits until `until`; if there are `others` to
/// try, not behind those that found none either. If `may_leave`, it gives up a connection that comes in doubt.
pub(super) async fn open_halves(
    peer: &Arc<PeerConnection>,
    until: Instant,
    others: bool,
    may_abandon: bool,
) -> Result<(StreamHalves, StreamLease), OpenAttemptError> {
    // it is part of the peer's load while it waits
    let lease = peer.lease();
    let opened = tokio::select! {
        biased;
        opened = peer.connection.open_bi() => opened,
        // nobody is there who could make room
        () = peer.wait_suspect(true), if may_abandon => return Err(unresponsive(peer)),
        () = peer.wait_stream_limit(until, others) => {
            return Err(OpenAttemptError { failure: OutboundError::StreamLimit { endpoint: peer.to_string() }, retryable: true });
        }
    };
    peer.clear_stream_limit();
    let halves = opened.map_err(|error| OpenAttemptError {
        failure: connection_lost(peer, close_reason(&error), close_reason_text(&error)),
        retryable: true,
    })?;
    Ok((halves, lease))
}

/// Sends `header` and what the application says, until the peer has answered. If `may_leave`, it gives up a connection that comes in
/// doubt, unless the application said something already: that must not be said twice.
async fn open(
    (mut stream, lease): (RelayStream, StreamLease),
    header: &StreamHeader,
    opening: &mut TcpOpener<'_>,
    meter: &ByteMeter,
    may_abandon: bool,
) -> Result<OpenedStream, OpenAttemptError> {
    let peer = lease.peer();
    let frame = DataMessage::from(header.clone()).to_frame().map_err(|error| OpenAttemptError {
        failure: connection_lost(peer, error.reason(), error.to_string()),
        retryable: true,
    })?;
    let mut rest: Vec<Bytes> = std::iter::once(frame).chain(opening.sent.chunks.iter().cloned()).collect();
    peer.expect_ack();
    let leave = may_abandon.then_some(&**peer);
    let reply = send_until_reply(&mut stream, &mut rest, opening, meter, leave).await;
    if opening.detected.get() == Some(&DetectedProtocol::Http) {
        // its server sees a connection that came to nothing
        stream.stop_and_finish(CloseCode::Done);
    }
    check_reply(peer, reply?, opening.sent.bytes == 0)?;
    Ok(OpenedStream { stream, lease, rest })
}

/// Says `rest` and what the application adds to it, until the peer answers; what is left of `rest` then is still to be said.
/// Every wait is cancel safe: the answer may come at any moment, and no byte may be lost by it. It gives `leave` up when that
/// is in doubt.
async fn send_until_reply(
    stream: &mut RelayStream,
    rest: &mut Vec<Bytes>,
    TcpOpener { tcp, sent, detected }: &mut TcpOpener<'_>,
    meter: &ByteMeter,
    leave: Option<&PeerConnection>,
) -> Result<Result<DataMessage, FrameError>, OpenAttemptError> {
    let (send, recv) = stream.halves();
    let reply = pin!(read_frame::<DataMessage>(recv, MAX_STREAM_HEADER));
    let mut reply = pin!(poll_when_woken(reply));
    // a peer that stopped reading still answers, which says why
    let mut peer_reading = true;
    let mut ended = false;
    loop {
        let more = MAX_REPLAY_BYTES - sent.bytes;
        let protocol = detected.get();
        if protocol == Some(&DetectedProtocol::Http) {
            // nothing of it is taken
            return Err(client_gone());
        }
        tokio::select! {
            reply = &mut reply => return Ok(reply),
            written = send.write_chunks(rest), if peer_reading && !rest.is_empty() => match written {
                Ok(written) => drop(rest.drain(..written.chunks)),
                Err(_) => peer_reading = false,
            },
            _ = detected.wait(), if protocol.is_none() => {}
            read = read_tcp_most(tcp, more),
                if protocol.is_some() && peer_reading && rest.is_empty() && !sent.eof && !ended && more > 0 =>
            {
                match read {
                    Ok(chunk) if !(sent.reset && chunk.is_empty()) => {
                        sent.add(&chunk, meter);
                        if !sent.eof {
                            rest.push(chunk);
                        }
                    }
                    _ if sent.bytes == 0 => return Err(client_gone()),
                    _ => {
                        sent.reset = true;
                        ended = true;
                    }
                }
            }
            attempt = wait_suspect(leave), if sent.bytes == 0 => return Err(attempt),
            // nobody reads the connection while the peer does not listen, so only this tells its reset
            _ = tcp.ready(Interest::ERROR), if !sent.reset => {
                if sent.eof && sent.bytes == 0 {
                    return Err(client_gone());
                }
                // what it said before is still to be read
                sent.reset = true;
            }
        }
        if sent.eof && rest.is_empty() {
            // it fails only if that was done already, or the peer stopped reading
            let _ = send.finish();
        }
    }
}

/// Waits until `peer` is in doubt, if there is one.
pub(crate) async fn wait_suspect(peer: Option<&PeerConnection>) -> OpenAttemptError {
    let Some(peer) = peer else { return pending().await };
    peer.wait_suspect(true).await;
    unresponsive(peer)
}

fn unresponsive(peer: &PeerConnection) -> OpenAttemptError {
    OpenAttemptError { failure: OutboundError::Unresponsive { endpoint: peer.to_string() }, retryable: true }
}

pub(crate) fn client_gone() -> OpenAttemptError {
    OpenAttemptError { failure: OutboundError::ClientGone, retryable: false }
}

/// What a peer's answer means for the attempt; `silent` is whether the application said nothing that must not be said twice.
pub(crate) fn check_reply(
    peer: &PeerConnection,
    reply: Result<DataMessage, FrameError>,
    retryable: bool,
) -> Result<(), OpenAttemptError> {
    match reply {
        Ok(DataMessage::Answer(StreamAnswer::Accepted)) => Ok(()),
        Ok(DataMessage::Answer(StreamAnswer::Refused(code))) => {
            let code = u64::from(code);
            let failure = OutboundError::Refused { endpoint: peer.to_string(), code };
            Err(OpenAttemptError { failure, retryable: is_retryable_refusal(code) })
        }
        Ok(other) => {
            let text = format!("it said message {} instead of an answer", other.kind());
            let failure = connection_lost(peer, CloseCode::ProtocolViolation.reason(), text);
            Err(OpenAttemptError { failure, retryable: retryable })
        }
        // the application may have got what was said, so it must not be said again
        Err(error) => Err(OpenAttemptError {
            failure: connection_lost(peer, error.reason(), error.to_string()),
            retryable: retryable,
        }),
    }
}

/// Whether another endpoint may take what one refused with `code`: the refusals that are not about the caller. Nothing was delivered
/// then, whatever the application has said.
pub(crate) fn is_retryable_refusal(code: u64) -> bool {
    !matches!(CloseCode::from_code(code), Some(CloseCode::Denied | CloseCode::NotAWorkload))
}

pub(crate) fn connection_lost(peer: &PeerConnection, reason: &'static str, text: String) -> OutboundError {
    let (reason, text) = match peer.local_close() {
        Some(ending) => (ending.code.reason(), ending.text.clone()),
        None => (reason, text),
    };
    OutboundError::Connection { endpoint: peer.to_string(), reason, text }
}

/// The header of a stream for a port of `service`.
pub(crate) fn header(service: &ServiceName, port: u16, protocol: Protocol, deadline_ms: u32) -> StreamHeader {
    StreamHeader { service: service.clone(), port, protocol, trace: None, deadline_ms }
}
