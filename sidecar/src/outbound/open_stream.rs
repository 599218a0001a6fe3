//! Opens a stream for a TCP connection: sends the header and early data, and awaits the peer's
//! reply.
//!
//! The application's first bytes follow the header immediately. At most [`MAX_REPLAY_BYTES`] are
//! read before the reply, and kept for replay to another endpoint if this one refuses.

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

/// Maximum application bytes sent before the peer replies.
const MAX_REPLAY_BYTES: usize = 64 << 10;

/// The data read from the application so far.
#[derive(Debug, Default)]
pub(crate) struct ReplayBuffer {
    chunks: Vec<Bytes>,
    bytes: usize,
    /// The application has finished sending.
    pub(crate) eof: bool,
    /// The application reset the connection. Earlier data is still delivered, then the relay
    /// propagates the reset.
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

/// A stream that the peer accepted. The lease counts toward the peer's load.
pub(crate) struct OpenedStream {
    pub(crate) stream: RelayStream,
    pub(crate) lease: StreamLease,
    /// Application data not yet written because of flow control.
    pub(crate) rest: Vec<Bytes>,
}

/// A failed attempt.
#[derive(Debug)]
pub(crate) struct OpenAttemptError {
    pub(crate) failure: OutboundError,
    /// Whether it is safe to try another endpoint.
    pub(crate) retryable: bool,
}

/// Both halves of a new stream.
pub(crate) type StreamHalves = (SendStream, RecvStream);

/// Opens a stream on an endpoint for a TCP connection, an HTTP request or a UDP flow.
pub(crate) trait StreamOpener: Send {
    /// The opened stream.
    type Opened: Send;
    /// Whether it is a UDP flow.
    const UDP: bool;

    /// The protocol for the stream header, given the port's `declared` protocol.
    fn stream_protocol(declared: Protocol) -> Protocol {
        declared
    }

    /// Endpoints to avoid while others are available.
    fn avoided(&self) -> &[PeerTarget] {
        &[]
    }

    /// The session affinity hash.
    fn session(&self) -> Option<u64> {
        None
    }

    /// Whether a retry is safe even if the endpoint received everything sent so far.
    fn is_retryable(&self) -> bool {
        true
    }

    /// Sends `header` on a new stream and awaits the reply. If `may_abandon`, fails when the
    /// connection becomes suspect.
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
    /// No application data is read until the protocol is detected.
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

/// Opens a new stream to `peer`. At the stream limit it waits until `until`, or fails fast if there
/// are `others` to try and the previous open failed too. If `may_abandon`, fails when the
/// connection becomes suspect.
pub(super) async fn open_halves(
    peer: &Arc<PeerConnection>,
    until: Instant,
    others: bool,
    may_abandon: bool,
) -> Result<(StreamHalves, StreamLease), OpenAttemptError> {
    // a waiting stream counts toward the peer's load
    let lease = peer.lease();
    let opened = tokio::select! {
        biased;
        opened = peer.connection.open_bi() => opened,
        // an unresponsive peer will not raise the stream limit
        () = peer.wait_suspect(true), if may_abandon => return Err(unresponsive(peer)),
        () = peer.wait_stream_limit(until, others) => {
            return Err(
                OpenAttemptError {
                    failure: OutboundError::StreamLimit { endpoint: peer.to_string() },
                    retryable: true
                }
            );
        }
    };
    peer.clear_stream_limit();
    let halves = opened.map_err(|error| OpenAttemptError {
        failure: connection_lost(peer, close_reason(&error), close_reason_text(&error)),
        retryable: true,
    })?;
    Ok((halves, lease))
}

/// Sends `header` and application data until the peer replies. If `may_abandon`, fails when the
/// connection becomes suspect, unless data was already sent: it must not be delivered twice.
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
    let mut rest: Vec<Bytes> =
        std::iter::once(frame).chain(opening.sent.chunks.iter().cloned()).collect();
    peer.expect_ack();
    let leave = may_abandon.then_some(&**peer);
    let reply = send_until_reply(&mut stream, &mut rest, opening, meter, leave).await;
    if opening.detected.get() == Some(&DetectedProtocol::Http) {
        // the server sees an empty connection
        stream.stop_and_finish(CloseCode::Done);
    }
    check_reply(peer, reply?, opening.sent.bytes == 0)?;
    Ok(OpenedStream { stream, lease, rest })
}

/// Sends `rest` and further application data until the peer replies; unsent data stays in `rest`.
/// Every await is cancel safe, so the reply cannot cause data loss. Fails if `leave` becomes
/// suspect.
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
    // a peer that stopped reading still sends a reply with the reason
    let mut peer_reading = true;
    let mut ended = false;
    loop {
        let more = MAX_REPLAY_BYTES - sent.bytes;
        let protocol = detected.get();
        if protocol == Some(&DetectedProtocol::Http) {
            // leave the bytes for the HTTP server
            return Err(client_gone());
        }
        tokio::select! {
            reply = &mut reply => return Ok(reply),
            written = send.write_chunks(rest),
            if peer_reading && !rest.is_empty() => match written {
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
            // while the peer is not reading, nothing else would notice a TCP reset
            _ = tcp.ready(Interest::ERROR), if !sent.reset => {
                if sent.eof && sent.bytes == 0 {
                    return Err(client_gone());
                }
                // data sent before the reset must still be read
                sent.reset = true;
            }
        }
        if sent.eof && rest.is_empty() {
            // fails only if already finished, or if the peer stopped reading
            let _ = send.finish();
        }
    }
}

/// Waits until `peer` becomes suspect; forever if it is `None`.
pub(crate) async fn wait_suspect(peer: Option<&PeerConnection>) -> OpenAttemptError {
    let Some(peer) = peer else { return pending().await };
    peer.wait_suspect(true).await;
    unresponsive(peer)
}

fn unresponsive(peer: &PeerConnection) -> OpenAttemptError {
    OpenAttemptError {
        failure: OutboundError::Unresponsive { endpoint: peer.to_string() },
        retryable: true,
    }
}

pub(crate) fn client_gone() -> OpenAttemptError {
    OpenAttemptError { failure: OutboundError::ClientGone, retryable: false }
}

/// Converts the peer's reply to the attempt's result. `retryable` is whether the data sent so far
/// is safe to resend.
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
            let text = format!("unexpected message {} instead of a stream reply", other.kind());
            let failure = connection_lost(peer, CloseCode::ProtocolViolation.reason(), text);
            Err(OpenAttemptError { failure, retryable: retryable })
        }
        // the application may have received the data
        Err(error) => Err(OpenAttemptError {
            failure: connection_lost(peer, error.reason(), error.to_string()),
            retryable: retryable,
        }),
    }
}

/// Whether a refusal with `code` can be retried elsewhere, because it is not about the client.
/// Nothing was delivered, regardless of what was sent.
pub(crate) fn is_retryable_refusal(code: u64) -> bool {
    !matches!(CloseCode::from_code(code), Some(CloseCode::Denied | CloseCode::NotAWorkload))
}

pub(crate) fn connection_lost(
    peer: &PeerConnection,
    reason: &'static str,
    text: String,
) -> OutboundError {
    let (reason, text) = match peer.local_close() {
        Some(ending) => (ending.code.reason(), ending.text.clone()),
        None => (reason, text),
    };
    OutboundError::Connection { endpoint: peer.to_string(), reason, text }
}

/// The header of a stream for a port of `service`.
pub(crate) fn header(
    service: &ServiceName,
    port: u16,
    protocol: Protocol,
    deadline_ms: u32,
) -> StreamHeader {
    StreamHeader { service: service.clone(), port, protocol, trace: None, deadline_ms }
}
