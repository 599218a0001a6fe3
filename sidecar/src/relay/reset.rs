//! Reset propagation. Data sent before a reset is delivered first.

use super::flush::deliver_last_bytes;
use super::{FromPeerCopier, RelayContext, ToPeerCopier, WriteHint};
use crate::access_log::wait_unchanged;
use crate::quic_stream::{ChunkReader, RelayEnd, RelayStream, check_writable};
use causeway_http::unsent_bytes;
use causeway_transport::{DataSendStream, VarInt};
use causeway_wire::CloseCode;
use socket2::SockRef;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

/// How long the peer may stall while data from before a reset is flushed.
const PEER_FLUSH_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 5 });
/// Time beyond one round trip for the last bytes to arrive before a stream reset, which discards
/// unread data.
const ARRIVAL_DELAY: Duration = Duration::from_millis(250);

/// Flushes the TCP side's data to the peer, then signals the TCP reset.
///
/// A stream reset would discard unread data. Instead, the stream is stopped with the reset code and
/// finished, and the peer resets its TCP side after delivering everything. Older releases do so up
/// to a second later.
pub(super) async fn flush_and_reset_stream(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    to_peer: &mut ToPeerCopier<'_>,
    RelayContext { meter, readers }: RelayContext<'_>,
) {
    let stopped = stream.stop_reading(CloseCode::TcpReset);
    stream.halves().0.ignore_credit();
    let flushed = tokio::select! {
        end = to_peer.copy(tcp, stream.halves().0, meter) => {
            matches!(end, Ok(()) | Err(RelayEnd::TcpReset))
        }
        () = wait_unchanged(PEER_FLUSH_TIMEOUT, || meter.bytes()) => false,
    };
    if flushed && stopped {
        let deadline = Instant::now() + PEER_FLUSH_TIMEOUT;
        let (send, _) = stream.halves();
        // The peer misses the stop if its own FIN crosses it. After an earlier FIN from this side,
        // the data is complete anyway.
        if let Some(readers) = readers
            && check_writable(send).await.is_ok()
        {
            let _ = timeout_at(deadline, readers.flow_control().announce_reset(send.id())).await;
        }
        stream.finish();
        // keep the connection in use until the data is acknowledged
        let _ = timeout_at(deadline, stream.wait_acknowledged()).await;
    } else {
        if flushed {
            // quinn does not expose unsent bytes per stream, and other streams may never go quiet
            let rtt =
                readers.map_or(Duration::ZERO, |readers| readers.connection().stats().path.rtt);
            let sent = || readers.map(|readers| readers.flow_control().sent_stream_frames());
            let _ = timeout(PEER_FLUSH_TIMEOUT, wait_unchanged(ARRIVAL_DELAY + rtt, sent)).await;
        }
        stream.abort(CloseCode::TcpReset);
    }
}

/// Whether the peer has said that the end of its data stands for a reset.
pub(super) fn is_reset_announced(send: &DataSendStream, context: RelayContext<'_>) -> bool {
    context.readers.is_some_and(|readers| readers.flow_control().is_reset_announced(send.id()))
}

/// Flushes the peer's data to the application, then resets the TCP connection, which discards
/// anything unsent. If the peer had finished, a slow reader still gets the rest.
pub(super) async fn flush_and_reset_tcp(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    from_peer: &mut FromPeerCopier<'_>,
    context: RelayContext<'_>,
) {
    let (send, recv) = stream.halves();
    // the peer no longer reads; this fails only if the stream is already closed
    let _ = send.reset(VarInt::from_u32(CloseCode::TcpReset.code()));
    let copy = async {
        // the outcome is already known
        let _ = from_peer.copy(&mut ChunkReader::new(recv), tcp, context).await;
        let _ = from_peer.write(tcp, WriteHint::SendNow, context).await;
    };
    deliver_last_bytes(tcp, copy, || context.meter.bytes()).await;
    stream.abort(CloseCode::TcpReset);
    reset_unless_complete(tcp);
}

/// Like [`reset_tcp`], unless the socket holds the rest of a complete transfer and its FIN. The
/// kernel delivers those even after this process has exited. Not for denied connections.
pub(crate) fn reset_unless_complete(tcp: &TcpStream) {
    // an empty write fails only after the FIN, or if the connection is gone
    if unsent_bytes(tcp) > 0 && SockRef::from(tcp).send(&[]).is_err() {
        tracing::debug!("closing without a reset, so that the kernel delivers the rest");
    } else {
        reset_tcp(tcp);
    }
}

/// Makes the connection send a reset when dropped.
pub(crate) fn reset_tcp(tcp: &TcpStream) {
    // an error means the connection is already gone
    let _ = tcp.set_zero_linger();
}
