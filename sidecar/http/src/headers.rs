//! The names of the mesh's headers, and lookups of header values.

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue};

/// The reason in a response that the mesh generated: one word from the documented list.
pub const REASON: HeaderName = HeaderName::from_static("causeway-reason");
/// The hop that generated a response.
pub const HOP: HeaderName = HeaderName::from_static("causeway-hop");
/// Between sidecars: requests with the same number share a connection to the application.
pub const PINNED_CONNECTION: HeaderName = HeaderName::from_static("causeway-connection");
/// Between sidecars, in an error response: the request met a closing connection, and the client
/// should see that close instead.
pub const CLOSED: HeaderName = HeaderName::from_static("causeway-closed");
/// Between sidecars: the request may be cancelled because another endpoint has responded.
pub const HEDGED: HeaderName = HeaderName::from_static("causeway-hedged");
/// Between sidecars: the request is an authorization check, nested this deep in other checks.
pub const AUTH_DEPTH: HeaderName = HeaderName::from_static("causeway-auth-depth");
/// The session of a request, by which an ingress chooses among servers outside the mesh.
pub const SESSION: HeaderName = HeaderName::from_static("causeway-session");
/// The client's identity for the application, in Envoy's format: `By=SPIFFE-ID;URI=SPIFFE-ID`.
/// Values sent by clients are dropped.
pub const IDENTITY: HeaderName = HeaderName::from_static(IDENTITY_NAME);
pub(crate) const IDENTITY_NAME: &str = "x-forwarded-client-cert";
/// Transfer codings allowed besides chunked (RFC 9112 section 7). They are not decoded, so they are
/// forwarded with the body.
const CODINGS: [&str; 5] = ["gzip", "x-gzip", "deflate", "compress", "x-compress"];

/// Whether `upgrade` lists HTTP or TLS. Requests inside those would bypass the sidecar, so the
/// upgrade is ignored, as RFC 9110 section 7.8 allows.
pub(crate) fn hides_requests(upgrade: &HeaderValue) -> bool {
    let mut names = upgrade.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii_start);
    let begins = |name: &[u8], with: &[u8]| {
        name.get(..with.len()).is_some_and(|head| head.eq_ignore_ascii_case(with))
    };
    names.any(|name| [&b"h2"[..], b"h3", b"http", b"tls"].iter().any(|with| begins(name, with)))
}

/// Whether `coding` is allowed besides chunked.
pub(crate) fn is_coding(coding: &str) -> bool {
    CODINGS.iter().any(|known| coding.eq_ignore_ascii_case(known))
}

/// Parses a length of only digits, as a message that enters the mesh must have.
pub(crate) fn parse_length(text: &[u8]) -> Option<u64> {
    if !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The Content-Length of a message, without validating it.
pub fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Whether Content-Length is valid and consistent with `empty`. A wrong length would make the
/// application read the next request as part of this one.
pub(crate) fn is_valid_length(headers: &HeaderMap, empty: bool) -> bool {
    let mut lengths = headers.get_all(CONTENT_LENGTH).iter();
    let Some(length) = lengths.next() else { return true };
    let length = parse_length(length.as_bytes());
    lengths.next().is_none() && length.is_some_and(|length| length == 0 || !empty)
}

/// Whether the authority has userinfo (`user@host`), which requests must not have (RFC 9110 section
/// 4.2.4).
pub(crate) fn has_userinfo(authority: &Authority) -> bool {
    authority.as_str().contains('@')
}

/// Whether `headers` belong to a gRPC call.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    kind.strip_prefix(b"application/grpc")
        .is_some_and(|rest| matches!(rest, [] | [b'+' | b';', ..]))
}

pub(crate) fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|token| !token.is_empty())
}

pub(crate) fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    // TE values may have a weight.
    tokens(headers, name)
        .any(|one| one.split(';').next().is_some_and(|one| one.trim().eq_ignore_ascii_case(token)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrades_that_hide_requests_are_detected() {
        for (upgrade, expected) in [
            ("websocket", false),
            ("h2c", true),
            ("websocket, H2C", true),
            ("HTTP/2.0", true),
            ("TLS/1.2", true),
            ("", false),
        ] {
            assert_eq!(hides_requests(&HeaderValue::from_static(upgrade)), expected, "{upgrade}");
        }
    }

    #[test]
    fn grpc_is_detected_by_its_content_type() {
        for (kind, expected) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("application/grpc; charset=utf-8", true),
            ("application/grpc-web", false),
            ("application/json", false),
        ] {
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(kind))]);
            assert_eq!(is_grpc(&headers), expected, "{kind}");
        }
    }
}
