//! Intercepted traffic to destinations outside the mesh: passed through or refused, as configured.

use crate::config::OutsidePolicy;
use crate::outbound::error::OutboundError;
use crate::outbound::{AcceptedConnection, OutboundAdmission};
use crate::quic_stream::RelayEnd;
use crate::relay::{RelaySide, relay_plain, reset_tcp};
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// Idle time before TCP keepalive probes start. The application's own keepalives end at the
/// sidecar, and some firewalls drop idle connections after a minute.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(30);
/// Interval and count of keepalive probes before the connection is considered broken.
const KEEP_ALIVE_PROBES: (Duration, u32) = (Duration::from_secs(10), 6);

async fn connect(addr: SocketAddr, limit: Duration) -> Result<TcpStream, OutboundError> {
    let failed = |error: std::io::Error| OutboundError::OutsideUnreachable {
        addr,
        error: error.to_string(),
    };
    let socket =
        if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.map_err(failed)?;
    socket.set_nodelay(true).map_err(failed)?;
    let (interval, retries) = KEEP_ALIVE_PROBES;
    let keep_alive = TcpKeepalive::new()
        .with_time(KEEP_ALIVE_IDLE)
        .with_interval(interval)
        .with_retries(retries);
    SockRef::from(&socket).set_tcp_keepalive(&keep_alive).map_err(failed)?;
    match timeout(limit, socket.connect(addr)).await {
        Ok(connected) => connected.map_err(failed),
        Err(_) => Err(OutboundError::Timeout {
            what: "the destination outside the mesh did not accept the connection",
            limit,
        }),
    }
}

impl OutsidePolicy {
    /// Proxies a connection to `original` until it ends, or refuses it.
    pub(crate) async fn proxy(
        self,
        admission: &OutboundAdmission,
        mut accepted: AcceptedConnection,
        original: SocketAddr,
    ) {
        if self == Self::Refuse {
            return accepted.refuse(&OutboundError::OutsideMesh { addr: original });
        }
        // the descriptor for the upstream socket; the access log entry holds the client's
        let _descriptor = match admission.descriptors.try_acquire() {
            Ok(descriptor) => descriptor,
            Err(exhausted) => return accepted.refuse(&exhausted.into()),
        };
        let upstream = match connect(original, admission.limits.connect_timeout.get()).await {
            Ok(upstream) => upstream,
            Err(failure) => return accepted.refuse(&failure),
        };
        let AcceptedConnection { tcp, access, .. } = &mut accepted;
        access.count_while_open();
        let count = |side, bytes| match side {
            RelaySide::One => access.meter.add_to_mesh(bytes),
            RelaySide::Other => access.meter.add_from_mesh(bytes),
        };
        let broken = tokio::select! {
            result = relay_plain(tcp, &upstream, count) => match result {
                Ok(()) => return access.set_reason("outside"),
                Err(RelaySide::One) => Some((
                    "outside-reset",
                    "the application reset the connection"
                )),
                Err(RelaySide::Other) => Some((
                    "outside-reset",
                    "the destination reset the connection"
                )),
            },
            () = access.meter.idle(
                admission.limits.idle_timeout.get()
            ) => Some((RelayEnd::Idle.reason(), "")),
            () = admission.force_close.cancelled() => None,
        };
        if let Some((reason, detail)) = broken {
            access.record_failure(reason, &detail);
        }
        reset_tcp(&upstream);
        reset_tcp(tcp);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn passthrough_connections_use_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let upstream =
            connect(listener.local_addr().unwrap(), Duration::from_secs(20)).await.unwrap();
        let socket = SockRef::from(&upstream);
        assert!(socket.keepalive().unwrap() && upstream.nodelay().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), KEEP_ALIVE_IDLE);
    }
}
