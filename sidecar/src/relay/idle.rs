//! The idle timeout of a TCP connection. Keepalives of either application suspend it.

use super::RelayContext;
use crate::access_log::ByteMeter;
use crate::host_ports::sock_diag::has_keepalive_timer;
use causeway_capture::original_destination;
use causeway_model::Backoff;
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
    let idle = async {
        loop {
            meter.idle(limit).await;
            let before = meter.bytes();
            let is_kept =
                flow_control.peer_has_keepalives(stream).await && enable_keepalives(application);
            if !is_kept && meter.bytes() == before {
                return;
            }
        }
    };
    tokio::select! {
        () = wait_keepalives(application, limit) => {}
        () = idle => return,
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
    let kept = async {
        wait_keepalives(application, limit).await;
        enable_keepalives(other)
    };
    tokio::select! {
        true = kept => pending().await,
        () = meter.idle(limit) => {}
    }
}

/// Notices a dead host in place of the application, whose keepalives do not reach it.
fn enable_keepalives(tcp: &TcpStream) -> bool {
    SockRef::from(tcp).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME)).is_ok()
}

/// Keeps looking, because data in flight hides keepalives, and they can be turned on at any time.
async fn wait_keepalives(application: &TcpStream, limit: Duration) {
    let longest = if limit.is_zero() { Duration::MAX } else { limit / 4 };
    let mut checks = 0;
    while !sends_keepalives(application) {
        sleep(Backoff::new(FIRST_CHECK, longest).delay_after(checks)).await;
        checks = checks.saturating_add(1);
    }
}

/// Whether the other end of `tcp` is on this host, and has keepalives on.
fn sends_keepalives(tcp: &TcpStream) -> bool {
    let (Ok(from), Ok(to)) = (tcp.peer_addr(), tcp.local_addr()) else { return false };
    has_keepalive_timer(from, to)
        || original_destination(tcp).is_ok_and(|original| has_keepalive_timer(from, original))
}
