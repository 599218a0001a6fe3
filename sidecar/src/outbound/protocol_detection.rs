//! Protocol detection, from the port's declaration or the application's first bytes.
//!
//! Detection must not stall a client that is waiting for a server-first protocol. It only peeks, so
//! no data is consumed. Traffic classified as opaque may still be a request to the server
//! application, so the server's sidecar does not rely on it: see `Operation::Opaque` in
//! `causeway-policy`.

use super::endpoint_selection::EndpointPicker;
use super::error::OutboundError;
use super::preconnect::Preconnector;
use crate::routing::OutboundRoute;
use causeway_model::Protocol;
use causeway_runtime::Drain;
use http::uri::Authority;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::SetOnce;
use tokio::time::{sleep, timeout};

/// Maximum bytes inspected. A request target may be longer.
const PEEK_BYTES: usize = 1024;
/// Maximum method length. The longest registered method is `UPDATEREDIRECTREF`.
const MAX_METHOD_LEN: usize = 20;

/// The detection timeout where only HTTP is allowed, so a server-first client would fail anyway.
pub(crate) const LONG_DETECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a refused connection waits for a first request, so that it can get an error response.
pub(crate) const LATE_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);
/// Time between peeks at a partial request line.
const PEEK_INTERVAL: Duration = Duration::from_millis(2);
/// After this many peeks without new data (about half a second), the connection is opaque.
const MAX_PEEKS: u32 = 200;
/// Enough of the HTTP/2 preface (RFC 9113 section 3.4) to distinguish it from any method.
const PREFACE: &[u8] = b"PRI ";
/// After this many peeks at a partial preface, the HTTP/1.1 server applies its header timeout.
const MAX_PREFACE_PEEKS: u32 = 500;

/// The protocol detected on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DetectedProtocol {
    /// HTTP; each request is proxied individually.
    Http,
    /// Anything else; relayed unchanged.
    Opaque,
}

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
    protocol.map_err(|_| OutboundError::ClientGone)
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

/// Peeks at `tcp` until the protocol is clear. Cancel safe.
///
/// # Errors
/// The connection failed. The system reports that only once; the next reader would see a normal
/// EOF.
pub(crate) async fn sniff(tcp: &TcpStream) -> io::Result<DetectedProtocol> {
    let mut before = 0;
    let mut peeks = 0;
    loop {
        let ready = tcp.ready(Interest::READABLE).await?;
        let Poll::Ready(result) = poll_fn(|cx| Poll::Ready(poll_classify(tcp, cx))).await else {
            continue;
        };
        let (protocol, count) = result?;
        if let Some(protocol) = protocol {
            return Ok(protocol);
        }
        peeks = if count > before { 0 } else { peeks + 1 };
        before = count;
        if ready.is_read_closed() || peeks >= MAX_PEEKS {
            return Ok(DetectedProtocol::Opaque);
        }
        // while unread data is pending, no event signals that more has arrived
        sleep(PEEK_INTERVAL).await;
    }
}

/// Classifies the unread bytes of `tcp`, and returns how many were inspected.
fn poll_classify(
    tcp: &TcpStream,
    cx: &mut Context<'_>,
) -> Poll<io::Result<(Option<DetectedProtocol>, usize)>> {
    let mut buffer = [0; PEEK_BYTES];
    let mut peeked = ReadBuf::new(&mut buffer);
    let count = ready!(tcp.poll_peek(cx, &mut peeked))?;
    // zero bytes means EOF
    let protocol =
        if count == 0 { Some(DetectedProtocol::Opaque) } else { classify_bytes(peeked.filled()) };
    Poll::Ready(Ok((protocol, count)))
}

/// Classifies `peeked`; `None` if more bytes are needed. HTTP starts with method, target and
/// version (RFC 9112 section 3), as does the HTTP/2 preface (RFC 9113 section 3.4).
///
/// The version is required because other protocols look similar: `SET /a 1` is Redis, `OPTIONS *
/// RTSP/1.0` is RTSP.
fn classify_bytes(peeked: &[u8]) -> Option<DetectedProtocol> {
    const VERSION: &[u8] = b"HTTP/";
    let part = |bytes: &[u8], ends: fn(&u8) -> bool| bytes.iter().position(ends);
    let Some(method) = part(peeked, |byte| !(byte.is_ascii_uppercase() || *byte == b'-')) else {
        return (peeked.len() > MAX_METHOD_LEN).then_some(DetectedProtocol::Opaque);
    };
    let Some(rest) = peeked.get(method..).and_then(|rest| rest.strip_prefix(b" ")) else {
        return Some(DetectedProtocol::Opaque);
    };
    if !(1..=MAX_METHOD_LEN).contains(&method) {
        return Some(DetectedProtocol::Opaque);
    }
    let connects = peeked.starts_with(b"CONNECT ");
    let Some(target) = part(rest, |byte| *byte <= b' ' || *byte == 0x7f) else {
        let all = peeked.len() >= PEEK_BYTES;
        let may_be = if connects { !all } else { is_path_prefix(rest) };
        return if may_be {
            all.then_some(DetectedProtocol::Http)
        } else {
            Some(DetectedProtocol::Opaque)
        };
    };
    let (target, rest) = rest.split_at(target);
    let is_target = if connects { Authority::try_from(target).is_ok() } else { is_path(target) };
    if !is_target {
        return Some(DetectedProtocol::Opaque);
    }
    match rest.strip_prefix(b" ") {
        Some(version) if version.starts_with(VERSION) => Some(DetectedProtocol::Http),
        Some(version) if VERSION.starts_with(version) => None,
        _ => Some(DetectedProtocol::Opaque),
    }
}

/// Whether `target` is a path or `*`. An absolute URI is meant for a forward proxy, which must
/// receive it unchanged (RFC 9112 section 3.2.2).
fn is_path(target: &[u8]) -> bool {
    match target {
        b"*" => true,
        [b'/', ..] => str::from_utf8(target).is_ok(),
        _ => false,
    }
}

/// Whether `peeked`, which may end inside a character, can start such a target.
fn is_path_prefix(peeked: &[u8]) -> bool {
    let whole = peeked.iter().rposition(u8::is_ascii).map_or(0, |last| last + 1);
    peeked.is_empty() || is_path(&peeked[..whole])
}

/// Peeks at whether the application uses HTTP/2.
pub(crate) async fn is_http2(tcp: &TcpStream) -> bool {
    let mut peeked = [0; PREFACE.len()];
    for _ in 0..MAX_PREFACE_PEEKS {
        match tcp.peek(&mut peeked).await {
            // the next reader sees the EOF or the error
            Ok(0) | Err(_) => return false,
            Ok(count) if count == PREFACE.len() || peeked[..count] != PREFACE[..count] => {
                return peeked == PREFACE;
            }
            // while unread data is pending, no event signals that more has arrived
            Ok(_) => sleep(PEEK_INTERVAL).await,
        }
    }
    false
}

/// The connection's protocol, once detected.
pub(super) type ProtocolCell = SetOnce<DetectedProtocol>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_distinguished_from_similar_protocols() {
        let long = format!("GET /{}", "a".repeat(2 * PEEK_BYTES));
        let http = [
            "GET / HTTP/1.1\r\n",
            "GET /{\"a\"}?b=%3E HTTP/1.1\r\n",
            "GET /api/v1/query?query=up>0 HTTP/1.1\r\n",
            "GET /`a` HTTP/1.1\r\n",
            "M-SEARCH * HTTP/1.1\r\n",
            "CONNECT a:443 HTTP/1.0",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        ];
        let umlauts = format!("GET /{}", "ä".repeat(PEEK_BYTES));
        let cut = [&long, &umlauts].map(|long| &long.as_bytes()[..PEEK_BYTES]);
        for peeked in http.map(str::as_bytes).into_iter().chain(cut) {
            assert_eq!(
                classify_bytes(peeked),
                Some(DetectedProtocol::Http),
                "{}",
                peeked.escape_ascii()
            );
        }
        let word = format!("WORD {}", "a".repeat(PEEK_BYTES));
        let opaque: [&[u8]; 18] = [
            word.as_bytes(),
            b"GET http://a/b HTTP/1.1\r\n",
            b"GET /\xff HTTP/1.1\r\n",
            b"CONNECT /a HTTP/1.1\r\n",
            b"\x16\x03\x01\x02\x00\x01",
            b"SSH-2.0-OpenSSH_9.9\r\n",
            b"SET a 1\r\n",
            b"PING\r\n",
            b"OPTIONS rtsp://a/ RTSP/1.0\r\n",
            b"INVITE sip:a@b SIP/2.0\r\n",
            b"NICK ann\r\n",
            b"GET /\r\n",
            b"GET  / HTTP/1.1\r\n",
            b"get / HTTP/1.1\r\n",
            b"\r\nGET / HTTP/1.1\r\n",
            b" GET / HTTP/1.1\r\n",
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZ",
            b"\x00\x00\x00\x08\x04\xd2\x16\x2f",
        ];
        for peeked in opaque {
            assert_eq!(
                classify_bytes(peeked),
                Some(DetectedProtocol::Opaque),
                "{}",
                peeked.escape_ascii()
            );
        }
    }

    #[test]
    fn a_prefix_is_classified_like_the_whole_or_not_yet() {
        for (whole, protocol) in [
            ("POST /a?b=c HTTP/1.1\r\nhost: a\r\n", DetectedProtocol::Http),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", DetectedProtocol::Http),
            ("GET /ä?ö#ü HTTP/1.1\r\n", DetectedProtocol::Http),
            ("CONNECT [::1]:443 HTTP/1.1\r\n", DetectedProtocol::Http),
            ("GET /a?b=<c> HTTP/1.1\r\n", DetectedProtocol::Http),
            ("DESCRIBE rtsp://a/ RTSP/1.0\r\n", DetectedProtocol::Opaque),
            ("HELLO\r\n", DetectedProtocol::Opaque),
        ] {
            let judged: Vec<_> =
                (0..=whole.len()).map(|end| classify_bytes(&whole.as_bytes()[..end])).collect();
            let told = judged.iter().position(Option::is_some).unwrap();
            assert!(
                judged[told..].iter().all(|judged| *judged == Some(protocol)),
                "{whole}: {judged:?}"
            );
        }
    }
}
