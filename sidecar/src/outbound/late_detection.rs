//! Protocol detection after the timeout. The application is either waiting for the server or has
//! connected ahead of its first request.

use super::error::OutboundError;
use super::protocol_detection::{LATE_REQUEST_TIMEOUT, LONG_DETECTION_TIMEOUT, ProtocolCell};
use super::{OpenConnection, RemainingWork};
use crate::access_log::AccessLogEntry;
use crate::first_bytes::{DetectedProtocol, sniff};
use crate::load_balancing::{DETECTION_TIMEOUT, PortBalancer};
use crate::relay::{FirstSender, RelayContext, RelayPrelude, reset_tcp, wait_first_sender};
use bytes::Bytes;
use causeway_wire::CloseCode;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Awaits `open` while detection continues. Abandons it and returns `None` if the application
/// starts sending HTTP.
pub(super) async fn open_unless_http<T>(
    tcp: &TcpStream,
    detected: &ProtocolCell,
    balancer: &PortBalancer,
    mut open: Pin<&mut impl Future<Output = Result<T, OutboundError>>>,
) -> Option<Result<T, OutboundError>> {
    tokio::select! {
        biased;
        protocol = sniff(tcp) => {
            let protocol = match protocol {
                Ok(protocol) => protocol,
                Err(error) => {
                    tracing::debug!(%error, "cannot read the first bytes");
                    return Some(Err(OutboundError::ClientGone));
                }
            };
            // this is the only writer
            let _ = detected.set(protocol);
            if protocol == DetectedProtocol::Http {
                // poll once more, so that an open stream is closed rather than reset
                tokio::select! { biased; _ = &mut open => {}, () = async {} => {} }
                // the port is not server-first, so restore the detection timeout
                balancer.set_detection_timeout(balancer.detection_timeout().max(DETECTION_TIMEOUT));
                return None;
            }
        }
        opened = &mut open => return Some(opened),
    }
    Some(open.await)
}

/// Waits up to `idle` (zero disables it) for either side to send, and adjusts the port's detection
/// timeout. Returns `None` if the connection should be relayed.
pub(super) async fn wait_for_first_bytes(
    tcp: &TcpStream,
    open: &mut OpenConnection,
    access: &mut AccessLogEntry,
    idle: Duration,
) -> Option<RemainingWork> {
    let set_timeout = |balancer: Option<Arc<PortBalancer>>, detection_timeout| {
        balancer.iter().for_each(|balancer| balancer.set_detection_timeout(detection_timeout))
    };
    let context = RelayContext { meter: &access.meter, readers: open.lease.peer().readers() };
    let mut first = wait_first_sender(tcp, sniff(tcp), &mut open.stream, context, idle).await;
    // an HTTP/2 server may send its settings before the client's preface
    if matches!(&first, FirstSender::Stream(Ok(Some(chunks))) if is_http2_settings(chunks))
        && let Ok(Ok(DetectedProtocol::Http)) = timeout(LATE_REQUEST_TIMEOUT, sniff(tcp)).await
    {
        first = FirstSender::Tcp(DetectedProtocol::Http);
    }
    match first {
        FirstSender::Tcp(protocol) => {
            tracing::debug!(detected = ?protocol, "the client sent first, after the timeout");
            set_timeout(open.undetected.take(), DETECTION_TIMEOUT);
            if protocol == DetectedProtocol::Http {
                // the server sees an empty connection
                open.stream.stop_and_finish(CloseCode::Done);
                return Some(RemainingWork::Requests);
            }
        }
        FirstSender::Stream(received) => {
            if let Ok(Some(_)) = &received {
                tracing::debug!("the server sent first: the port no longer waits for HTTP");
                set_timeout(open.undetected.take(), Duration::ZERO);
            }
            open.prelude = Some(Box::new(RelayPrelude {
                received: Some(received),
                ..RelayPrelude::default()
            }));
        }
        FirstSender::Neither(end) => {
            access.record_relay_end(end, open.lease.peer());
            open.stream.abort(CloseCode::TcpReset);
            reset_tcp(tcp);
            return Some(RemainingWork::Nothing);
        }
    }
    None
}

/// Whether `chunks` start with a short `SETTINGS` frame (RFC 9113 section 6.5).
fn is_http2_settings(chunks: &[Bytes]) -> bool {
    matches!(chunks.first().map(|chunk| &chunk[..]), Some([0, 0, _, 4, 0, 0, 0, 0, 0, ..]))
}

/// Resets a connection because of `failure`. If its protocol is `undetected`, first waits briefly
/// for HTTP, so that the error can be sent as a response.
pub(super) async fn refuse_unless_http(
    tcp: &TcpStream,
    undetected: Option<&PortBalancer>,
    failure: &OutboundError,
    access: &mut AccessLogEntry,
) -> RemainingWork {
    if let Some(balancer) = undetected {
        tracing::debug!(%failure, "refused as TCP: waiting for an HTTP request");
        let wait = request_wait(failure, balancer.detection_timeout());
        if is_denied(failure) {
            balancer.set_detection_timeout(LONG_DETECTION_TIMEOUT);
        }
        let protocol = timeout(wait.saturating_sub(access.age()), sniff(tcp)).await;
        if matches!(protocol, Ok(Ok(DetectedProtocol::Http))) {
            return RemainingWork::Requests;
        }
    }
    access.record_failure(failure.reason(), failure);
    reset_tcp(tcp);
    RemainingWork::Nothing
}

fn is_denied(failure: &OutboundError) -> bool {
    matches!(
        failure, OutboundError::Refused { code, .. } if *code == u64::from(CloseCode::Denied.code())
    )
}

/// How long a failed connection waits for a first HTTP request.
fn request_wait(failure: &OutboundError, detection_timeout: Duration) -> Duration {
    match failure {
        // policies and limits may allow requests where they refuse connections
        _ if is_denied(failure) => LONG_DETECTION_TIMEOUT,
        // the client is waiting for a server-first protocol
        _ if detection_timeout.is_zero() => Duration::ZERO,
        OutboundError::BackendLimit(_) => LONG_DETECTION_TIMEOUT,
        _ => LATE_REQUEST_TIMEOUT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::BackendLimitError;

    #[test]
    fn refused_connections_wait_for_a_request_unless_server_first() {
        let refused = |code: CloseCode| OutboundError::Refused {
            endpoint: String::new(),
            code: code.code().into(),
        };
        let full = OutboundError::from(BackendLimitError::MaxConnections {
            backend: String::new(),
            max: 1,
        });
        let undetected = OutboundError::Unresponsive { endpoint: String::new() };
        for (failure, expected) in [
            (refused(CloseCode::Denied), [LONG_DETECTION_TIMEOUT, LONG_DETECTION_TIMEOUT]),
            (full, [LONG_DETECTION_TIMEOUT, Duration::ZERO]),
            (refused(CloseCode::UpstreamRefused), [LATE_REQUEST_TIMEOUT, Duration::ZERO]),
            (undetected, [LATE_REQUEST_TIMEOUT, Duration::ZERO]),
        ] {
            assert_eq!(
                [DETECTION_TIMEOUT, Duration::ZERO]
                    .map(|detection_timeout| request_wait(&failure, detection_timeout)),
                expected,
                "{failure}"
            );
        }
    }
}
