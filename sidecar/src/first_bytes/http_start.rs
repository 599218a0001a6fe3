//! Tells HTTP from other protocols, and HTTP/2 from HTTP/1.1.

use super::{Patience, PeekError, peek};
use http::uri::Authority;
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;

/// Maximum bytes inspected. A request target may be longer.
const PEEK_BYTES: usize = 1024;
/// Maximum method length. The longest registered method is `UPDATEREDIRECTREF`.
const MAX_METHOD_LEN: usize = 20;
/// After this long without the rest of a request line, the connection is opaque.
const REQUEST_LINE_PATIENCE: Patience = Patience::Pause(Duration::from_millis(600));
/// Enough of the HTTP/2 preface (RFC 9113 section 3.4) to distinguish it from any method.
const PREFACE: &[u8] = b"PRI ";
/// After this long without the rest of that, the HTTP/1.1 server applies its header timeout.
const PREFACE_PATIENCE: Patience = Patience::Pause(Duration::from_millis(1500));

/// The protocol detected on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DetectedProtocol {
    /// HTTP; each request is proxied individually.
    Http,
    /// Anything else; relayed unchanged.
    Opaque,
}

/// Peeks at `tcp` until the protocol is clear. Cancel safe.
///
/// # Errors
/// The connection failed.
pub(crate) async fn sniff(tcp: &TcpStream) -> io::Result<DetectedProtocol> {
    sniff_with(tcp, REQUEST_LINE_PATIENCE).await
}

/// Like [`sniff`], however long the client pauses. Close the connection if this is cancelled.
pub(crate) async fn sniff_without_limit(tcp: &TcpStream) -> io::Result<DetectedProtocol> {
    sniff_with(tcp, Patience::Unlimited).await
}

async fn sniff_with(tcp: &TcpStream, patience: Patience) -> io::Result<DetectedProtocol> {
    let classify = |bytes: &[u8]| classify_bytes(&bytes[..bytes.len().min(PEEK_BYTES)]);
    match peek(tcp, patience, classify).await {
        Ok(protocol) => Ok(protocol),
        Err(PeekError::Io(error)) => Err(error),
        Err(error) => {
            tracing::debug!(%error, "treating the connection as opaque");
            Ok(DetectedProtocol::Opaque)
        }
    }
}

/// Peeks at whether an HTTP client uses HTTP/2. Cancel safe.
pub(crate) async fn is_http2(tcp: &TcpStream) -> bool {
    let has_preface = |bytes: &[u8]| {
        let is_partial = bytes.len() < PREFACE.len() && PREFACE.starts_with(bytes);
        (!is_partial).then(|| bytes.starts_with(PREFACE))
    };
    peek(tcp, PREFACE_PATIENCE, has_preface).await.unwrap_or_else(|error| {
        tracing::debug!(%error, "assuming HTTP/1.1");
        false
    })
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
