//! Reset propagation. Data sent before a reset is delivered first.

use super::from_peer::FromPeerCopier;
use super::quic::{ChunkReader, RelayStream};
use super::tcp::{self, WriteHint};
use super::to_peer::{PeerSendState, ToPeerCopier};
use super::{RelayEnd, reset_tcp};
use crate::access_log::{ByteMeter, wait_unchanged};
use crate::peer::StalledReaders;
use causeway_transport::VarInt;
use causeway_wire::CloseCode;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long the peer may stall while data from before a reset is flushed.
const PEER_FLUSH_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 5 });
/// How long the application may stall while data from before a reset is flushed.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 10 });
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
    up: &mut ToPeerCopier,
    (meter, readers): (&ByteMeter, &StalledReaders),
) {
    let stopped = stream.stop_reading(CloseCode::TcpReset);
    let flushed = tokio::select! {
        end = up.copy(
            tcp, stream.halves().0, meter, PeerSendState::Open
        ) => matches!(end, Ok(()) | Err(RelayEnd::TcpReset)),
        () = wait_unchanged(PEER_FLUSH_TIMEOUT, || meter.bytes()) => false,
    };
    if flushed && stopped {
        stream.finish();
        // keep the connection in use until the data is acknowledged
        let _ = timeout(PEER_FLUSH_TIMEOUT, stream.wait_acknowledged()).await;
    } else {
        if flushed {
            // quinn does not expose unsent bytes per stream, and other streams may never go quiet
            let connection = readers.connection();
            let sent = || connection.stats().frame_tx.stream;
            let _ = timeout(
                PEER_FLUSH_TIMEOUT,
                wait_unchanged(ARRIVAL_DELAY + connection.stats().path.rtt, sent),
            )
            .await;
        }
        stream.abort(CloseCode::TcpReset);
    }
}

/// Flushes the peer's data to the application, then resets the TCP connection, which discards
/// anything unsent.
pub(super) async fn flush_and_reset_tcp(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    down: &mut FromPeerCopier,
    ends: (&ByteMeter, &StalledReaders),
) {
    let (send, recv) = stream.halves();
    // the peer no longer reads; this fails only if the stream is already closed
    let _ = send.reset(VarInt::from_u32(CloseCode::TcpReset.code()));
    let delivered = async {
        // the outcome is already known
        let _ = down.copy(&mut ChunkReader::new(recv), tcp, ends).await;
        if down.write(tcp, WriteHint::SendNow, ends).await.is_ok() {
            tcp::wait_flushed(tcp).await;
        }
    };
    tokio::select! {
        () = delivered => {}
        // an application that is not reading must still get the reset eventually
        () = wait_unchanged(DELIVERY_TIMEOUT, || ends.0.bytes()) => {}
    }
    stream.abort(CloseCode::TcpReset);
    reset_tcp(tcp);
}
