//! What an application speaks, told by the port or by its first bytes.
//!
//! Owns that nobody waits for a guess: an application that says nothing may be waiting for its server to speak first. Nothing is taken out of
//! a connection here, so whoever serves it finds all of it. What is taken for opaque bytes may still be a request to the application that
//! is called, so its sidecar does not rely on this: see `Operation::Opaque` of `causeway-policy`.

use crate::outbound::{OutboundProxy, OutboundRoute};
use crate::outbound_error::OutboundError;
use causeway_model::Protocol;
use http::uri::Authority;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// How much of what was said is looked at, in bytes. The target of a request may be longer.
const PEEK_BYTES: usize = 1024;
/// The longest method, in bytes. Of those that are registered, `UPDATEREDIRECTREF` is.
const MAX_METHOD_LEN: usize = 20;
/// How long an application is given for its first bytes, and up to a millisecond more. On the same host, requests begin 0.02 to 0.4 ms
/// after the connection; TLS, which is opaque anyway, after 2 to 4 ms.
pub(crate) const DETECTION_TIMEOUT: Duration = Duration::from_millis(1);
/// The same where no connection is carried but of requests, so that who waits for a server waits in vain.
pub(crate) const LONG_DETECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an application may take for its first word that is to get an answer although its connection is not carried.
pub(crate) const LATE_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);
/// How often what may be half the line of a request is looked at again.
const PEEK_INTERVAL: Duration = Duration::from_millis(2);
/// When nothing was added to it for so many looks, which is half a second, it is none.
const MAX_PEEKS: u32 = 200;

/// What is spoken on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DetectedProtocol {
    /// Requests, each of which is carried on its own.
    Http,
    /// Something else, which is carried as it is.
    Opaque,
}

/// What is spoken to the port of `route`, if that is known without a word: it is declared opaque.
pub(crate) fn from_port(route: &OutboundRoute) -> Option<DetectedProtocol> {
    (declared_protocol(route)? == Protocol::Opaque).then_some(DetectedProtocol::Opaque)
}

/// What the application speaks on `tcp`; `None` if it says nothing, and perhaps waits for its server to begin.
///
/// # Errors
/// The service is not known, or has no endpoint; or the application is gone.
pub(crate) async fn detect(
    outbound: &OutboundProxy,
    tcp: &TcpStream,
    route: &mut OutboundRoute,
) -> Result<Option<DetectedProtocol>, OutboundError> {
    if declared_protocol(route).is_none() {
        let deadline = Instant::now() + outbound.admission.limits.connect_timeout.get();
        let unroutable = wait_for_unroutable_request(outbound, tcp, route.clone());
        tokio::select! {
            biased;
            known = outbound.wait_for_endpoints(route, deadline) => known?,
            () = unroutable => return Ok(Some(DetectedProtocol::Http)),
        }
    }
    let protocol = match declared_protocol(route) {
        Some(Protocol::Http | Protocol::Grpc) => {
            outbound.preconnect(route);
            let mut first = [0];
            tokio::select! {
                biased;
                peeked = tcp.peek(&mut first) => peeked
                    .map(|_| Some(if first[0].is_ascii_uppercase() { DetectedProtocol::Http } else { DetectedProtocol::Opaque })),
                // it ends as others do on which no request is open, unless its first one is on its way
                () = async {
                    outbound.admission.drain.started().await;
                    sleep(LATE_REQUEST_TIMEOUT).await;
                } => Ok(Some(DetectedProtocol::Http)),
            }
        }
        Some(Protocol::Tcp) => sniff_with_timeout(outbound, tcp, route).await,
        _ => Ok(Some(DetectedProtocol::Opaque)),
    };
    protocol.map_err(|_| OutboundError::ClientGone)
}

/// Resolves when the application makes a request for a service, or a port, that is offered nowhere: it is told so in a response, and at once.
async fn wait_for_unroutable_request(outbound: &OutboundProxy, tcp: &TcpStream, mut route: OutboundRoute) {
    if !matches!(sniff(tcp).await, Ok(DetectedProtocol::Http)) {
        return pending().await;
    }
    while outbound.unroutable(&route).is_none() {
        if route.view.changed().await.is_err() {
            return pending().await;
        }
    }
}

fn declared_protocol(route: &OutboundRoute) -> Option<Protocol> {
    let view = route.view.borrow();
    view.iter().flat_map(|view| &view.offers).find_map(|offer| offer.ports.protocol(route.port))
}

/// What is [`sniff`] at once or within the time that applications of this port are given. They get
/// none where servers speak first.
async fn sniff_with_timeout(
    outbound: &OutboundProxy,
    tcp: &TcpStream,
    route: &OutboundRoute,
) -> io::Result<Option<DetectedProtocol>> {
    let mut sniffing = pin!(sniff(tcp));
    tokio::select! {
        biased;
        protocol = &mut sniffing => return protocol.map(Some),
        () = async {} => {}
    }
    let limit = outbound.balancers.for_port(&route.service, route.port).detection_timeout();
    if limit.is_zero() {
        return Ok(None);
    }
    timeout(limit, sniffing).await.ok().transpose()
}

/// What the application speaks on `tcp`, once it has said enough to tell. Cancel safe.
///
/// # Errors
/// The connection failed. The system says so only once: whoever reads it next would take that for its end.
pub(crate) async fn sniff(tcp: &TcpStream) -> io::Result<DetectedProtocol> {
    let (mut before, mut peeks) = (0, 0);
    loop {
        let ready = tcp.ready(Interest::READABLE).await?;
        let Poll::Ready(result) = poll_fn(|cx| Poll::Ready(poll_classify(tcp, cx))).await else { continue };
        let (protocol, count) = result?;
        if let Some(protocol) = protocol {
            return Ok(protocol);
        }
        peeks = if count > before { 0 } else { peeks + 1 };
        before = count;
        if ready.is_read_closed() || peeks >= MAX_PEEKS {
            return Ok(DetectedProtocol::Opaque);
        }
        // as long as there is something to read, no event tells that there is more
        sleep(PEEK_INTERVAL).await;
    }
}

/// What the bytes mean that wait in `tcp`, and how many were looked at.
fn poll_classify(
    tcp: &TcpStream,
    cx: &mut Context<'_>,
) -> Poll<io::Result<(Option<DetectedProtocol>, usize)>> {
    let mut buffer = [0; PEEK_BYTES];
    let mut peeked = ReadBuf::new(&mut buffer);
    let count = ready!(tcp.poll_peek(cx, &mut peeked))?;
    // nothing at all is the end
    let protocol = if count == 0 { Some(DetectedProtocol::Opaque) } else { classify(peeked.filled()) };
    Poll::Ready(Ok((protocol, count)))
}

/// What begins with `said`, if that is enough to tell. HTTP begins with method, target and version (RFC 9112 section 3), also version 2
/// (RFC 9113 section 3.4).
///
/// The version is waited for because others begin alike: `SET /a 1` is one of Redis, `OPTIONS * RTSP/1.0` one of a camera.
fn classify(peeked: &[u8]) -> Option<DetectedProtocol> {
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
        return if may_be { all.then_some(DetectedProtocol::Http) } else { Some(DetectedProtocol::Opaque) };
    };
    let (target, rest) = rest.split_at(target);
    let is_target = if connects { Authority::try_from(target).is_ok() } else { is_path(target) };
    match rest.strip_prefix(b" ").filter(|_| is_target) {
        Some(version) if version.starts_with(VERSION) => Some(DetectedProtocol::Http),
        Some(version) if VERSION.starts_with(version) => None,
        _ => Some(DetectedProtocol::Opaque),
    }
}

/// Whether requests may be for `target`. A whole URI is for a forward proxy, which has to get it as it is (RFC 9112 section 3.2.2).
fn is_path(target: &[u8]) -> bool {
    match target {
        b"*" => true,
        [b'/', ..] => str::from_utf8(target).is_ok(),
        _ => false,
    }
}

/// Whether what begins with `said`, which may end in half a character, can be such a target.
fn is_path_prefix(peeked: &[u8]) -> bool {
    let whole = peeked.iter().rposition(u8::is_ascii).map_or(0, |last| last + 1);
    peeked.is_empty() || is_path(&peeked[..whole])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_told_from_what_begins_alike() {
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
            assert_eq!(classify(peeked), Some(DetectedProtocol::Http), "{}", peeked.escape_ascii());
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
            assert_eq!(classify(peeked), Some(DetectedProtocol::Opaque), "{}", peeked.escape_ascii());
        }
    }

    #[test]
    fn a_beginning_is_judged_as_the_whole_or_not_yet() {
        for (whole, protocol) in [
            ("POST /a?b=c HTTP/1.1\r\nhost: a\r\n", DetectedProtocol::Http),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", DetectedProtocol::Http),
            ("GET /ä?ö#ü HTTP/1.1\r\n", DetectedProtocol::Http),
            ("CONNECT [::1]:443 HTTP/1.1\r\n", DetectedProtocol::Http),
            ("GET /a?b=<c> HTTP/1.1\r\n", DetectedProtocol::Http),
            ("DESCRIBE rtsp://a/ RTSP/1.0\r\n", DetectedProtocol::Opaque),
            ("HELLO\r\n", DetectedProtocol::Opaque),
        ] {
            let judged: Vec<_> = (0..=whole.len()).map(|end| classify(&whole.as_bytes()[..end])).collect();
            let told = judged.iter().position(Option::is_some).unwrap();
            assert!(judged[told..].iter().all(|judged| *judged == Some(protocol)), "{whole}: {judged:?}");
        }
    }
}
