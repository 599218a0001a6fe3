//! Header filtering: hop-by-hop headers (RFC 9110 section 7.6.1) and headers reserved for the mesh.

use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, TE, TRANSFER_ENCODING, UPGRADE,
};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};

/// The reason in a response that the mesh generated: one word from the documented list.
pub const REASON: HeaderName = HeaderName::from_static("causeway-reason");
/// The hop that generated a response.
pub const HOP: HeaderName = HeaderName::from_static("causeway-hop");
/// The client's identity for the application, in Envoy's format: `By=SPIFFE-ID;URI=SPIFFE-ID`.
/// Values sent by clients are dropped.
pub const IDENTITY: HeaderName = HeaderName::from_static("x-forwarded-client-cert");
/// The prefix of the mesh's own headers.
const MESH_PREFIX: &str = "causeway-";
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
const HTTP2_SETTINGS: HeaderName = HeaderName::from_static("http2-settings");
const TRAILERS: HeaderValue = HeaderValue::from_static("trailers");
/// Transfer codings allowed besides chunked (RFC 9112 section 7). They are not decoded, so they are
/// forwarded with the body.
const CODINGS: [&str; 5] = ["gzip", "x-gzip", "deflate", "compress", "x-compress"];
const INVALID_HOST: &str = "invalid Host header";

/// Whether `upgrade` lists HTTP or TLS. Requests inside those would bypass the sidecar, so the
/// upgrade is ignored, as RFC 9110 section 7.8 allows.
pub(crate) fn hides_requests(upgrade: &HeaderValue) -> bool {
    let mut names = upgrade.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii_start);
    let begins = |name: &[u8], with: &[u8]| {
        name.get(..with.len()).is_some_and(|head| head.eq_ignore_ascii_case(with))
    };
    names.any(|name| [&b"h2"[..], b"h3", b"http", b"tls"].iter().any(|with| begins(name, with)))
}

/// Removes hop-by-hop and mesh headers from an application's message. Returns the requested upgrade
/// protocol, if any.
pub(crate) fn sanitize_from_app(headers: &mut HeaderMap) -> Option<HeaderValue> {
    let upgrade =
        if has_token(headers, &CONNECTION, "upgrade") { headers.remove(UPGRADE) } else { None };
    let trailers = has_token(headers, &TE, "trailers");
    let named: Vec<HeaderName> = tokens(headers, &CONNECTION)
        // These define the message, so `Connection` must not remove them.
        .filter(|name| {
            ![HOST.as_str(), CONTENT_LENGTH.as_str(), "close", "keep-alive"].contains(name)
        })
        .filter_map(|name| HeaderName::from_bytes(name.as_bytes()).ok())
        .collect();
    named.iter().for_each(|name| drop(headers.remove(name)));
    strip_chunked(headers);
    for name in [CONNECTION, KEEP_ALIVE, PROXY_CONNECTION, HTTP2_SETTINGS, UPGRADE, TE, IDENTITY] {
        headers.remove(name);
    }
    if trailers {
        headers.insert(TE, TRAILERS);
    }
    strip_mesh_headers(headers);
    upgrade
}

/// Keeps only the forwarded codings in `Transfer-Encoding`. Each connection has its own framing.
fn strip_chunked(headers: &mut HeaderMap) {
    let all: Vec<&str> = tokens(headers, &TRANSFER_ENCODING).collect();
    let codings: Vec<&str> = all.iter().copied().filter(|coding| is_coding(coding)).collect();
    let codings =
        HeaderValue::try_from(codings.join(", ")).ok().filter(|codings| !codings.is_empty());
    if headers.remove(TRANSFER_ENCODING).is_some() {
        // RFC 9112 section 6.3: an overridden length must not be forwarded.
        headers.remove(CONTENT_LENGTH);
    }
    headers.extend(codings.map(|codings| (TRANSFER_ENCODING, codings)));
}

/// Whether `coding` is allowed besides chunked.
pub(crate) fn is_coding(coding: &str) -> bool {
    CODINGS.iter().any(|known| coding.eq_ignore_ascii_case(known))
}

/// Joins cookie headers into one, as HTTP/1.1 requires (RFC 9113 section 8.2.3).
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}

/// Parses a length of only digits, as a message that enters the mesh must have.
pub(crate) fn parse_length(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok().filter(|_| text.iter().all(u8::is_ascii_digit))?.parse().ok()
}

/// The Content-Length of a message, without validating it.
pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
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

/// Removes hop-by-hop headers and those that only this sidecar may set from a peer's message.
pub fn sanitize_from_peer(headers: &mut HeaderMap) {
    strip_hop_by_hop(headers);
    for name in [HOST, IDENTITY] {
        headers.remove(name);
    }
    strip_mesh_headers(headers);
}

/// Removes hop-by-hop headers from a peer's message.
pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    strip_chunked(headers);
    for name in [CONNECTION, KEEP_ALIVE, PROXY_CONNECTION, UPGRADE] {
        headers.remove(name);
    }
}

/// Removes the mesh's own headers. Treats `_` as `-`, as CGI and many applications do (RFC 3875
/// section 4.1.18).
fn strip_mesh_headers(headers: &mut HeaderMap) {
    let begins = |name: &str, with: &str| {
        let mut pairs = name.bytes().zip(with.bytes());
        name.len() >= with.len()
            && pairs.all(|(has, wanted)| has == wanted || (has == b'_' && wanted == b'-'))
    };
    let identity = IDENTITY;
    let is_identity =
        |name: &str| name.len() == identity.as_str().len() && begins(name, identity.as_str());
    let is_own = |name: &str| begins(name, MESH_PREFIX) || is_identity(name);
    let own: Vec<HeaderName> =
        headers.keys().filter(|name| is_own(name.as_str())).cloned().collect();
    own.iter().for_each(|name| drop(headers.remove(name)));
}

/// Returns the authority from the request target or from `Host`, and removes that header.
///
/// # Errors
/// The host is repeated, invalid or has userinfo, so the mesh and the application might read it
/// differently.
pub(crate) fn authority(
    uri: &Uri,
    headers: &mut HeaderMap,
) -> Result<Option<Authority>, &'static str> {
    let mut hosts = headers.get_all(HOST).iter();
    let (host, more) = (hosts.next().cloned(), hosts.next().is_some());
    if more {
        return Err("more than one Host header");
    }
    headers.remove(HOST);
    let authority = match (uri.authority(), host) {
        // RFC 9112 section 3.2.2: an absolute target takes precedence.
        (Some(authority), _) => Some(authority.clone()),
        (None, Some(host)) if !host.is_empty() => {
            Authority::try_from(host.as_bytes()).map(Some).map_err(|_| INVALID_HOST)?
        }
        _ => None,
    };
    if authority.as_ref().is_some_and(has_userinfo) { Err(INVALID_HOST) } else { Ok(authority) }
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

    fn headers(list: &[(&str, &str)]) -> HeaderMap {
        let parsed = list
            .iter()
            .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()));
        let mut headers = HeaderMap::new();
        for (name, value) in parsed {
            headers.append::<HeaderName>(name, value);
        }
        headers
    }

    fn left(list: &[(&str, &str)]) -> (String, Option<HeaderValue>) {
        let mut fields = headers(list);
        let upgrade = sanitize_from_app(&mut fields);
        let left =
            fields.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
        (left.collect::<Vec<_>>().join("\n"), upgrade)
    }

    #[test]
    fn only_end_to_end_headers_pass() {
        let rows: &[(&[(&str, &str)], &str)] = &[
            (
                &[("accept", "*/*"), ("connection", "keep-alive"), ("keep-alive", "timeout=5")],
                "accept: */*",
            ),
            (&[("connection", "x-hop, close"), ("x-hop", "1"), ("x-end", "2")], "x-end: 2"),
            (&[("connection", "content-length"), ("content-length", "5")], "content-length: 5"),
            (&[("transfer-encoding", "chunked"), ("content-length", "5")], ""),
            (&[("transfer-encoding", "GZIP, chunked")], "transfer-encoding: GZIP"),
            (&[("transfer-encoding", "xchunked")], ""),
            (&[("te", "gzip, trailers;q=0.5")], "te: trailers"),
            (&[("te", "gzip")], ""),
            (&[("proxy-connection", "close"), ("http2-settings", "AAAA")], ""),
            (&[("x-forwarded-client-cert", "URI=spiffe://td/ns/a/sa/b")], ""),
            // CGI treats underscores and hyphens in names as the same.
            (
                &[
                    ("X_Forwarded-Client_Cert", "URI=spiffe://td/ns/a/sa/b"),
                    ("causeway_reason", "x"),
                    ("x_a", "y"),
                ],
                "x_a: y",
            ),
            (
                &[("causeway-reason", "denied"), ("Causeway-Anything", "x"), ("causewayed", "y")],
                "causewayed: y",
            ),
        ];
        for (list, expected) in rows {
            assert_eq!(left(list).0, *expected, "{list:?}");
        }
    }

    #[test]
    fn cookies_are_joined_into_one_header() {
        let mut fields = headers(&[("cookie", "a=1"), ("cookie", "b=2; c=3")]);
        join_cookies(&mut fields);
        assert_eq!(
            (fields.len(), &fields[COOKIE]),
            (1, &HeaderValue::from_static("a=1; b=2; c=3"))
        );
    }

    #[test]
    fn an_upgrade_requires_the_connection_token() {
        let websocket = Some(HeaderValue::from_static("websocket"));
        assert_eq!(
            left(&[("connection", "keep-alive, Upgrade"), ("upgrade", "websocket")]),
            (String::new(), websocket)
        );
        assert_eq!(left(&[("upgrade", "websocket")]), (String::new(), None));
    }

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
    fn a_request_has_at_most_one_valid_host() {
        let rows = [
            ("/x", vec![("host", "a.shop")], Ok(Some("a.shop"))),
            ("/x", vec![], Ok(None)),
            ("/x", vec![("host", "")], Ok(None)),
            ("http://b.shop/x", vec![("host", "a.shop")], Ok(Some("b.shop"))),
            ("/x", vec![("host", "a.shop"), ("host", "b.shop")], Err(())),
            ("http://b.shop/x", vec![("host", "a.shop"), ("host", "b.shop")], Err(())),
            ("/x", vec![("host", "a shop")], Err(())),
            ("/x", vec![("host", "a.shop/y")], Err(())),
            ("/x", vec![("host", "b.shop@a.shop")], Err(())),
            ("http://b.shop@a.shop/x", vec![], Err(())),
        ];
        for (target, list, expected) in rows {
            let mut fields = headers(&list);
            let got = authority(&target.parse().unwrap(), &mut fields);
            let got =
                got.as_ref().map(|found| found.as_ref().map(Authority::as_str)).map_err(|_| ());
            assert_eq!(got, expected, "{target} {list:?}");
        }
    }

    #[test]
    fn grpc_is_known_by_its_content_type() {
        for (kind, expected) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("application/grpc; charset=utf-8", true),
            ("application/grpc-web", false),
            ("application/json", false),
        ] {
            assert_eq!(is_grpc(&headers(&[("content-type", kind)])), expected, "{kind}");
        }
    }
}
