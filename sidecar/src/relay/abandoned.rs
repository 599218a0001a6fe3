//! Ends a relay whose caller has left while the server neither responds nor closes.

use crate::access_log::ByteMeter;
use crate::caller_exit::wait_caller_gone;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// How long the server may take to close its side.
const GRACE: Duration = Duration::from_secs(2);
/// The server's socket takes this many bytes even if it does not read. With more, the reset that
/// ends the relay could discard what a slow reader has yet to get.
const BUFFERED_BYTES: u64 = 64 << 10;
/// The grace in that case.
const UPLOAD_GRACE: Duration = Duration::from_secs(600);
/// A server that has responded usually closes within this time, which saves asking the kernel.
const USUAL_CLOSE: Duration = Duration::from_millis(200);

/// Resolves when the relay should end. The caller on `tcp` has finished sending.
pub(super) async fn wait_abandoned(tcp: &TcpStream, meter: &ByteMeter) {
    let (sent, received) = meter.bytes();
    if received > 0 {
        sleep(USUAL_CLOSE).await;
    }
    wait_caller_gone(tcp).await;
    meter.caller_gone();
    sleep(if sent <= BUFFERED_BYTES { GRACE } else { UPLOAD_GRACE }).await;
}
