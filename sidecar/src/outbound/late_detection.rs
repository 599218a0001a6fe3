//! Connections whose application has said nothing: it waits for its server, or has connected ahead of its first request.

use super::{OpenConnection, RemainingWork};
use crate::access_log::AccessLogEntry;
use crate::http_proxy::protocol_detection::{
    DETECTION_TIMEOUT, DetectedProtocol, LATE_REQUEST_TIMEOUT, LONG_DETECTION_TIMEOUT, sniff,
};
use crate::load_balancing::PortBalancer;
use crate::outbound_error::OutboundError;
use crate::relay::{FirstSender, RelayPrelude, reset_tcp, wait_first_sender};
use causeway_wire::CloseCode;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::SetOnce;
use tokio::time::timeout;

/// What an application speaks, once that is known.
pub(super) type ProtocolCell = SetOnce<DetectedProtocol>;

/// What `reach` comes to, unless the application on `tcp` makes requests meanwhile: then it is given up. Of an application that has `spoken`,
/// that is known.
pub(super) async fn unless_http<T>(
    tcp: &TcpStream,
    detected: &ProtocolCell,
    reach: impl Future<Output = Result<T, OutboundError>>,
) -> Option<Result<T, OutboundError>> {
    if detected.initialized() {
        return Some(reach.await);
    }
    let mut reach = pin!(reach);
    tokio::select! {
        biased;
        protocol = sniff(tcp) => {
            let Ok(protocol) = protocol else { return Some(Err(OutboundError::ClientGone)) };
            // nobody else says it
            let _ = detected.set(protocol);
            if protocol == DetectedProtocol::Http {
                // a stream that is open for it is closed, not reset
                tokio::select! { biased; _ = &mut reach => {}, () = async {} => {} }
                return None;
            }
        }
        reached = &mut reach => return Some(reached),
    }
    Some(reach.await)
}

/// Waits for the first word on a connection on which nobody has said anything, for `idle` at most (zero is for ever), and remembers whose it
/// was. What is left of the connection, if it is not to be carried.
pub(super) async fn wait_for_first_bytes(
    tcp: &TcpStream,
    open: &mut OpenConnection,
    access: &mut AccessLogEntry,
    idle: Duration,
) -> Option<RemainingWork> {
    let remember = |balancer: Option<Arc<PortBalancer>>, detection_timeout| {
        balancer.iter().for_each(|balancer| balancer.set_detection_timeout(detection_timeout))
    };
    match wait_first_sender(sniff(tcp), &mut open.stream, &access.meter, idle).await {
        FirstSender::Tcp(protocol) => {
            remember(open.undetected.take(), DETECTION_TIMEOUT);
            if protocol == DetectedProtocol::Http {
                // its server sees a connection that came to nothing
                open.stream.stop_and_finish(CloseCode::Done);
                return Some(RemainingWork::Requests);
            }
        }
        FirstSender::Stream(received) => {
            if let Ok(Some(_)) = &received {
                remember(open.undetected.take(), Duration::ZERO);
            }
            open.prelude =
                Some(Box::new(RelayPrelude { received: Some(received), ..RelayPrelude::default() }));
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

/// Resets a connection that is not carried, for `failure`. If the application, which had said nothing if the connection is of a
/// `silent` line, makes requests, it is to be told in its answers.
pub(super) async fn refuse(
    tcp: &TcpStream,
    undetected: Option<&PortBalancer>,
    failure: &OutboundError,
    access: &mut AccessLogEntry,
) -> RemainingWork {
    if let Some(balancer) = undetected {
        let patience = request_wait(failure, balancer.detection_timeout());
        if is_denied(failure) {
            balancer.set_detection_timeout(LONG_DETECTION_TIMEOUT);
        }
        let protocol = timeout(patience.saturating_sub(access.age()), sniff(tcp)).await;
        if matches!(protocol, Ok(Ok(DetectedProtocol::Http))) {
            return RemainingWork::Requests;
        }
    }
    access.record_failure(failure.reason(), failure);
    reset_tcp(tcp);
    RemainingWork::Nothing
}

fn is_denied(failure: &OutboundError) -> bool {
    matches!(failure, OutboundError::Refused { code, .. } if *code == u64::from(CloseCode::Denied.code()))
}

/// How long an application that has said nothing has for a request, which might have an answer where `failure` ends a connection. Others
/// were given `grace` for their first word.
fn request_wait(failure: &OutboundError, detection_timeout: Duration) -> Duration {
    match failure {
        // there may be leave for requests, and room, where there is none for connections
        _ if is_denied(failure) => LONG_DETECTION_TIMEOUT,
        // it waits for a server that speaks first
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
    fn who_may_make_requests_is_waited_for_and_who_waits_for_a_server_is_not() {
        let refused =
            |code: CloseCode| OutboundError::Refused { endpoint: String::new(), code: code.code().into() };
        let full = OutboundError::from(BackendLimitError::MaxConnections { backend: String::new(), max: 1 });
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
