//! Ends a relay whose caller has left while the server neither responds nor closes.

use crate::access_log::ByteMeter;
use crate::caller_exit::{BUFFERED_BYTES, SHORT_DELIVERY, UPLOAD_GRACE, wait_caller_gone};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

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
    sleep(if sent <= BUFFERED_BYTES { SHORT_DELIVERY } else { UPLOAD_GRACE }).await;
}
