//! The idle timeout of a TCP connection. Keepalives of either application suspend it.

use super::RelayContext;
use crate::access_log::ByteMeter;
use crate::host_ports::sock_diag::has_keepalive_timer;
use causeway_capture::original_destination;
use causeway_transport::StreamId;
use socket2::{SockRef, TcpKeepalive};
use std::future::pending;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Less than any idle timeout that the peer can have.
const FIRST_CHECK: Duration = Duration::from_millis(500);
/// Shorter than the time for which common NAT gateways keep a quiet connection.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);

/// Resolves when the connection of `application` over `stream` has been idle for `limit`.
pub(super) async fn wait_idle(
    application: &TcpStream,
    stream: StreamId,
    context: RelayContext<'_>,
    limit: Duration,
) {
    sleep(FIRST_CHECK).await;
    // boxed, because most connections have ended by now
    Box::pin(wait_idle_on_both_sides(application, stream, context, limit)).await;
}

async fn wait_idle_on_both_sides(
    application: &TcpStream,
    stream: StreamId,
    RelayContext { meter, readers }: RelayContext<'_>,
    limit: Duration,
) {
    let Some(readers) = readers else { return meter.idle(limit).await };
    let flow_control = readers.flow_control();
    while !detect_keepalives(application, meter).await {
        meter.idle(limit).await;
        let before = meter.bytes();
        let is_kept = sends_keepalives(application)
            || flow_control.peer_has_keepalives(stream).await && enable_keepalives(application);
        if !is_kept && meter.bytes() == before {
            return;
        }
    }
    let _confirmed = flow_control.confirm_keepalives(stream);
    pending().await
}

/// The same for a connection outside the mesh. Sends keepalives to `other` if the application does.
pub(crate) async fn wait_plain_idle(
    application: &TcpStream,
    other: &TcpStream,
    meter: &ByteMeter,
    limit: Duration,
) {
    sleep(FIRST_CHECK).await;
    if detect_keepalives(application, meter).await && enable_keepalives(other) {
        return pending().await;
    }
    meter.idle(limit).await;
}

/// Notices a dead host in place of the application, whose keepalives do not reach it.
fn enable_keepalives(tcp: &TcpStream) -> bool {
    SockRef::from(tcp).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME)).is_ok()
}

/// Data in flight hides the keepalive timer, so a negative result needs a quiet connection.
async fn detect_keepalives(application: &TcpStream, meter: &ByteMeter) -> bool {
    if sends_keepalives(application) {
        return true;
    }
    loop {
        let before = meter.bytes();
        sleep(FIRST_CHECK).await;
        if meter.bytes() == before {
            return sends_keepalives(application);
        }
    }
}

/// Whether the other end of `tcp` is on this host, and has keepalives on.
fn sends_keepalives(tcp: &TcpStream) -> bool {
    let (Ok(from), Ok(to)) = (tcp.peer_addr(), tcp.local_addr()) else { return false };
    has_keepalive_timer(from, to)
        || original_destination(tcp).is_ok_and(|original| has_keepalive_timer(from, original))
}
