//! Protocol detection, from the port's declaration or the application's first bytes.
//!
//! Detection must not stall a client that is waiting for a server-first protocol. It only peeks, so
//! no data is consumed. Traffic classified as opaque may still be a request to the server
//! application, so the server's sidecar does not rely on it: see `Operation::Opaque` in
//! `causeway-policy`.

use super::endpoint_selection::EndpointPicker;
use super::error::OutboundError;
use super::preconnect::Preconnector;
use crate::first_bytes::{DetectedProtocol, sniff};
use crate::routing::OutboundRoute;
use causeway_model::Protocol;
use causeway_runtime::Drain;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::SetOnce;
use tokio::time::{sleep, timeout};

/// The detection timeout where only HTTP is allowed, so a server-first client would fail anyway.
pub(crate) const LONG_DETECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a refused connection waits for a first request, so that it can get an error response.
pub(crate) const LATE_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);

/// The protocol, if the port is declared opaque and needs no detection.
pub(crate) fn classify_by_port(route: &OutboundRoute) -> Option<DetectedProtocol> {
    (declared_protocol(route)? == Protocol::Opaque).then_some(DetectedProtocol::Opaque)
}

/// Detects the protocol on `tcp`. `None` if the application sends nothing and may be waiting for
/// the server.
///
/// # Errors
/// The service is unknown or has no endpoint, or the application disconnected.
pub(super) async fn classify(
    picker: &EndpointPicker,
    preconnector: &Preconnector,
    drain: &Drain,
    tcp: &TcpStream,
    route: &mut OutboundRoute,
) -> Result<Option<DetectedProtocol>, OutboundError> {
    if declared_protocol(route).is_none() {
        let deadline = picker.connect_deadline();
        let unroutable = wait_for_unroutable_request(picker, tcp, route.clone());
        tokio::select! {
            biased;
            known = picker.wait_for_endpoints(route, deadline) => known?,
            () = unroutable => return Ok(Some(DetectedProtocol::Http)),
        }
    }
    let protocol = match declared_protocol(route) {
        Some(Protocol::Http | Protocol::Grpc) => {
            preconnector.preconnect(route);
            let mut first = [0];
            tokio::select! {
                biased;
                peeked = tcp.peek(&mut first) => peeked.map(|_| match first {
                    [b'A'..=b'Z'] => Some(DetectedProtocol::Http),
                    _ => Some(DetectedProtocol::Opaque),
                }),
                // close it like any idle HTTP connection, after a moment for a first request in
                // flight
                () = async {
                    drain.started().await;
                    sleep(LATE_REQUEST_TIMEOUT).await;
                } => Ok(Some(DetectedProtocol::Http)),
            }
        }
        Some(Protocol::Tcp) => sniff_with_timeout(picker, tcp, route).await,
        _ => Ok(Some(DetectedProtocol::Opaque)),
    };
    protocol.map_err(|error| {
        tracing::debug!(%error, "cannot read the first bytes");
        OutboundError::ClientGone
    })
}

/// Resolves when the application sends a request for an unknown service or port, so that it gets an
/// error response immediately.
async fn wait_for_unroutable_request(
    picker: &EndpointPicker,
    tcp: &TcpStream,
    mut route: OutboundRoute,
) {
    if !matches!(sniff(tcp).await, Ok(DetectedProtocol::Http)) {
        return pending().await;
    }
    while picker.unroutable(&route).is_none() {
        if route.view.changed().await.is_err() {
            return pending().await;
        }
    }
}

pub(super) fn declared_protocol(route: &OutboundRoute) -> Option<Protocol> {
    let view = route.view.borrow();
    view.iter().flat_map(|view| &view.offers).find_map(|offer| offer.ports.protocol(route.port))
}

/// Runs [`sniff`] with the port's detection timeout, which is zero for server-first protocols.
async fn sniff_with_timeout(
    picker: &EndpointPicker,
    tcp: &TcpStream,
    route: &OutboundRoute,
) -> io::Result<Option<DetectedProtocol>> {
    let mut sniffing = pin!(sniff(tcp));
    tokio::select! {
        biased;
        protocol = &mut sniffing => return protocol.map(Some),
        () = async {} => {}
    }
    let limit = picker.balancer(route).detection_timeout();
    if limit.is_zero() {
        return Ok(None);
    }
    timeout(limit, sniffing).await.ok().transpose()
}

/// The connection's protocol, once detected.
pub(super) type ProtocolCell = SetOnce<DetectedProtocol>;
