//! What is left to do when one side was reset: all that was said before is delivered first.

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

/// How long a peer may take nothing of what was said before a reset.
const PEER_FLUSH_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 5 });
/// How long an application may take nothing of what was said before the peer was reset.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 10 });
/// How long the last bytes are given to arrive, beside a round trip, where only a reset of the stream tells the end: that drops what was not read.
const ARRIVAL_DELAY: Duration = Duration::from_millis(250);

/// Tells the peer what the TCP side said before it was reset, and then of the reset.
///
/// A reset of the stream would drop what the peer has not read. So the peer is asked to send no more, for this reason, and the stream is
/// finished: it resets its own TCP side when it has delivered all. Older releases do the same up to a second after the end.
pub(super) async fn flush_and_reset_stream(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    up: &mut ToPeerCopier,
    (meter, readers): (&ByteMeter, &StalledReaders),
) {
    let stopped = stream.stop_reading(CloseCode::TcpReset);
    let flushed = tokio::select! {
        end = up.copy(tcp, stream.halves().0, meter, PeerSendState::Open) => matches!(end, Ok(()) | Err(RelayEnd::TcpReset)),
        () = wait_unchanged(PEER_FLUSH_TIMEOUT, || meter.bytes()) => false,
    };
    if flushed && stopped {
        stream.finish();
        // the connection may end when nobody uses it
        let _ = timeout(PEER_FLUSH_TIMEOUT, stream.wait_acknowledged()).await;
    } else {
        if flushed {
            // what is left to send is not told; others may have something to say for ever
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

/// Gives the application what the peer said before its end, and then resets the connection: the system drops what it has not sent by then.
pub(super) async fn flush_and_reset_tcp(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    down: &mut FromPeerCopier,
    ends: (&ByteMeter, &StalledReaders),
) {
    let (send, recv) = stream.halves();
    // nobody is there who would hear more; it fails only if that is known
    let _ = send.reset(VarInt::from_u32(CloseCode::TcpReset.code()));
    let delivered = async {
        // how it ends is known
        let _ = down.copy(&mut ChunkReader::new(recv), tcp, ends).await;
        if down.write(tcp, WriteHint::SendNow, ends).await.is_ok() {
            tcp::wait_flushed(tcp).await;
        }
    };
    tokio::select! {
        () = delivered => {}
        // an application that reads nothing has to hear of the end some time
        () = wait_unchanged(DELIVERY_TIMEOUT, || ends.0.bytes()) => {}
    }
    stream.abort(CloseCode::TcpReset);
    reset_tcp(tcp);
}
