//! Tells a caller that has closed its connection from one that has only finished sending.
//!
//! Both send a FIN, and only data sent to the first would cause a reset. But callers are usually on
//! this host, whose kernel knows the difference.

use crate::host_ports::sock_diag::is_closed;
use causeway_capture::original_destination;
use socket2::{SockRef, TcpKeepalive};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// A caller may leave as soon as it has sent its request. Delivery may take this long after that.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 30 });
/// The same for data that is only waiting for a slow server to read it.
pub(crate) const UPLOAD_GRACE: Duration = Duration::from_secs(600);
/// The server's socket takes this many bytes even if it does not read.
pub(crate) const BUFFERED_BYTES: u64 = 64 << 10;
/// How long those may take to get there.
pub(crate) const SHORT_DELIVERY: Duration = Duration::from_secs(2);
/// How often a half-closed caller is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Another host answers keepalives with a reset once it has forgotten a closed socket.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// How far a caller's HTTP request has got.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum RequestDelivery {
    /// No peer has accepted it yet.
    #[default]
    Pending,
    /// A peer has accepted it, and takes its body as fast as the server reads.
    Uploading,
    /// All of it is on its way to that peer.
    Sent { at: Instant, body_bytes: u64 },
}

impl RequestDelivery {
    /// When a request whose caller has `left` can be released without losing it.
    pub(crate) fn release_at(self, left: Instant) -> Instant {
        match self {
            Self::Pending => left + DELIVERY_TIMEOUT,
            Self::Uploading => left + UPLOAD_GRACE,
            Self::Sent { at, body_bytes: 0 } => at,
            Self::Sent { at, body_bytes: ..=BUFFERED_BYTES } => at + SHORT_DELIVERY,
            // the peer then waits for the server, unless it runs an older release
            Self::Sent { at, .. } => at.max(left) + DELIVERY_TIMEOUT,
        }
    }
}

/// Resolves when the caller of `tcp`, which has finished sending, no longer reads either.
pub(crate) async fn wait_caller_gone(tcp: &TcpStream) {
    // these fail after a reset
    let (Ok(from), Ok(to)) = (tcp.peer_addr(), tcp.local_addr()) else { return };
    let to = original_destination(tcp).unwrap_or(to);
    while let Some(is_closed) = is_closed(from, to) {
        if is_closed || timeout(CHECK_INTERVAL, tcp.ready(Interest::ERROR)).await.is_ok() {
            return;
        }
    }
    let probes =
        TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    // without them, the idle timeout or the application ends the connection
    let _ = SockRef::from(tcp).set_tcp_keepalive(&probes);
    let _ = tcp.ready(Interest::ERROR).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::net::{IpAddr, Shutdown};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_half_close_is_told_from_a_close() {
        for ip in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            let bound = TcpListener::bind((ip.parse::<IpAddr>().unwrap(), 0)).await;
            if bound.is_err() && ip.contains(':') {
                continue;
            }
            let listener = bound.unwrap();
            let caller = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (tcp, _) = listener.accept().await.unwrap();
            caller.shutdown(Shutdown::Write).unwrap();
            assert_eq!(wait_caller_gone(&tcp).now_or_never(), None, "{ip}");
            drop(caller);
            timeout(CHECK_INTERVAL * 10, wait_caller_gone(&tcp)).await.expect(ip);
        }
    }
}
