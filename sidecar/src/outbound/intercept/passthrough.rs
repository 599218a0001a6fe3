//! Intercepted traffic to destinations outside the mesh: the connection and its relay.

use super::outside_call::OutsideCall;
use crate::outbound::error::OutboundError;
use crate::outbound::http::refuse_with_response;
use crate::outbound::{AcceptedConnection, OutboundAdmission};
use crate::quic_stream::RelayEnd;
use crate::relay::{RelaySide, relay_plain, reset_tcp, reset_unless_complete, wait_plain_idle};
use crate::wake_filter::poll_when_woken;
use causeway_model::ReasonCode;
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::OwnedSemaphorePermit;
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

/// A connection to a destination outside the mesh, on which nothing has been sent.
pub(super) struct OutsideConnection {
    upstream: TcpStream,
    /// The access log entry holds the descriptor of the client's socket.
    _descriptor: OwnedSemaphorePermit,
}

impl OutsideConnection {
    /// Connects to `original`.
    pub(super) async fn connect(
        admission: &OutboundAdmission,
        original: SocketAddr,
    ) -> Result<Self, OutboundError> {
        let _descriptor = admission.descriptors.try_acquire()?;
        let upstream = connect(original, admission.limits.connect_timeout.get()).await?;
        Ok(Self { upstream, _descriptor })
    }

    /// Relays `accepted` until it ends.
    pub(super) async fn relay(
        self,
        mut call: OutsideCall<'_>,
        admission: &OutboundAdmission,
        mut accepted: AcceptedConnection,
    ) {
        let Self { upstream, _descriptor } = self;
        let AcceptedConnection { tcp, access, .. } = &mut accepted;
        let idle = admission.limits.idle_timeout.get();
        let inspected = tokio::select! {
            inspected = Box::pin(call.inspect(tcp, &upstream)) => inspected.map(|()| None),
            () = wait_plain_idle(tcp, &upstream, &access.meter, idle) => {
                Ok(Some(RelayEnd::Idle.reason()))
            }
            () = admission.force_close.cancelled() => Ok(Some(ReasonCode::CutShort)),
        };
        // The lookups of a dry run must not delay the connection, so they delay its count.
        let mut dry_run =
            (matches!(inspected, Ok(None)) && call.would_refuse()).then(|| Box::new(call.clone()));
        match dry_run {
            Some(_) => call.describe(None, access),
            None => call.record(inspected.as_ref().err(), access),
        }
        match inspected {
            Ok(None) => access.count_while_open(),
            Ok(Some(reason)) => {
                access.set_reason(reason);
                reset_tcp(&upstream);
                return reset_tcp(tcp);
            }
            Err(refusal) => return Box::pin(refuse_with_response(accepted, &refusal)).await,
        }
        let count = |side, bytes| match side {
            RelaySide::One => access.meter.add_to_mesh(bytes),
            RelaySide::Other => access.meter.add_from_mesh(bytes),
        };
        let revoked = pin!(call.revoked());
        let mut is_counted = false;
        let count_dry_run = async {
            if let Some(call) = &mut dry_run {
                Box::pin(call.find_dry_run_names()).await;
                call.count(None, access);
                is_counted = true;
            }
            std::future::pending().await
        };
        let ended = tokio::select! {
            result = relay_plain(tcp, &upstream, count) => result.map_err(|side| {
                Some((ReasonCode::OutsideReset, match side {
                    RelaySide::One => "the application reset the connection",
                    RelaySide::Other => "the destination reset the connection",
                }.to_owned()))
            }),
            refusal = poll_when_woken(revoked) => {
                // even the rest of a complete transfer is discarded
                reset_tcp(&upstream);
                reset_tcp(tcp);
                Err(Some((refusal.reason(), refusal.to_string())))
            }
            () = wait_plain_idle(tcp, &upstream, &access.meter, idle) => {
                Err(Some((RelayEnd::Idle.reason(), String::new())))
            }
            () = admission.force_close.cancelled() => Err(None),
            never = count_dry_run => never,
        };
        if let Some(mut call) = dry_run {
            if !is_counted {
                // After a normal end, both sides have had theirs. A reset cannot wait.
                if ended.is_ok() {
                    Box::pin(call.find_dry_run_names()).await;
                }
                call.count(None, access);
            }
            call.describe(None, access);
        }
        let Err(broken) = ended else { return access.set_reason(ReasonCode::Outside) };
        if let Some((reason, detail)) = broken {
            access.record_failure(reason, &detail);
        }
        reset_unless_complete(&upstream);
        reset_unless_complete(tcp);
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
