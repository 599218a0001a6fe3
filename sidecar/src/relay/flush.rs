//! Waits for the kernel to send what was written to a TCP socket. A reset discards the rest, and so
//! does closing a socket whose peer still sends.

use crate::access_log::wait_unchanged;
use causeway_http::unsent_bytes;
use causeway_model::Backoff;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// How long the application may stall while the last data is delivered.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 10 });
/// Maximum interval between checks for an empty send queue.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Resolves when all written data is sent, the connection is gone, or its reader has stalled.
pub(crate) async fn flush_tcp(tcp: &TcpStream) {
    deliver_last_bytes(tcp, std::future::ready(()), || ()).await;
}

/// Runs `copy`, which writes to `tcp`, and waits until all of it is sent. Gives up if neither
/// `progress` nor the send queue changes: an application that is not reading must still see the
/// close eventually.
pub(super) async fn deliver_last_bytes<T: PartialEq>(
    tcp: &TcpStream,
    copy: impl Future<Output = ()>,
    progress: impl Fn() -> T,
) {
    let delivered = async {
        copy.await;
        let mut backoff = Backoff::new(Duration::from_millis(1), MAX_POLL_INTERVAL);
        // the count of a connection that was reset stays as it is
        while unsent_bytes(tcp) > 0 && tcp.peer_addr().is_ok() {
            sleep(backoff.next_exact_delay()).await;
        }
    };
    tokio::select! {
        biased;
        () = delivered => {}
        () = wait_unchanged(DELIVERY_TIMEOUT, || (progress(), unsent_bytes(tcp))) => {}
    }
}
