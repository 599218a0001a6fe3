//! Extracts the parts of a request that routes match on.

use super::compiler::ValueMatcher;
use http::header::{CONTENT_TYPE, HOST};
use http::request::Parts;
use http::{HeaderMap, HeaderName};
use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// A request being matched.
pub(super) struct MatchInput<'a> {
    pub(super) parts: &'a Parts,
    /// The first decoded value of each query parameter, parsed on first use.
    query: OnceCell<BTreeMap<Cow<'a, str>, Cow<'a, str>>>,
}

impl<'a> MatchInput<'a> {
    pub(super) fn new(parts: &'a Parts) -> Self {
        Self { parts, query: OnceCell::new() }
    }

    /// Whether the query parameter `name` exists and matches `test`.
    pub(super) fn has_query(&self, name: &str, test: &ValueMatcher) -> bool {
        let query = self.query.get_or_init(|| {
            let mut query = BTreeMap::new();
            for (name, value) in
                form_urlencoded::parse(self.parts.uri.query().unwrap_or_default().as_bytes())
            {
                query.entry(name).or_insert(value);
            }
            query
        });
        query.get(name).is_some_and(|value| test.matches(value.as_bytes()))
    }
}

/// Whether the header `name` exists and matches `test`. Repeated headers are joined with commas.
pub(super) fn has_header(headers: &HeaderMap, name: &HeaderName, test: &ValueMatcher) -> bool {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => false,
        (Some(value), None) => test.matches(value.as_bytes()),
        (Some(_), Some(_)) if matches!(test, ValueMatcher::Present) => true,
        (Some(_), Some(_)) => {
            let all: Vec<&[u8]> =
                headers.get_all(name).iter().map(|value| value.as_bytes()).collect();
            test.matches(&all.join(&b", "[..]))
        }
    }
}

/// Whether the request is a gRPC call (gRPC over HTTP/2, `Content-Type`).
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    kind.and_then(|kind| kind.strip_prefix(b"application/grpc"))
        .is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// The request's host and port.
pub(super) fn host(parts: &Parts) -> (&str, Option<&str>) {
    let header = || parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let named = parts
        .uri
        .authority()
        .map(|authority| authority.as_str())
        .or_else(header)
        .unwrap_or_default();
    let named = named.rsplit_once('@').map_or(named, |(_, host)| host);
    match named.rsplit_once(':') {
        // The colons of an IPv6 address are inside brackets.
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => {
            (host, Some(port).filter(|port| !port.is_empty()))
        }
        _ => (named, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_found_with_and_without_a_port() {
        let rows = [
            ("/", Some("a.b:80"), ("a.b", Some("80"))),
            ("/", Some("a.b"), ("a.b", None)),
            ("/", Some("a.b:"), ("a.b", None)),
            ("/", Some("[::1]:80"), ("[::1]", Some("80"))),
            ("/", Some("[::1]"), ("[::1]", None)),
            ("/", None, ("", None)),
            ("http://c.d:8080/x", Some("a.b"), ("c.d", Some("8080"))),
            ("http://u:p@c.d/x", None, ("c.d", None)),
        ];
        for (uri, header, expected) in rows {
            let mut request = http::Request::builder().uri(uri);
            if let Some(header) = header {
                request = request.header(HOST, header);
            }
            let (parts, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(host(&parts), expected, "{uri} {header:?}");
        }
    }

    #[test]
    fn grpc_is_known_by_its_content_type() {
        let rows = [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("application/grpc;x=1", true),
            ("application/grpc-web", false),
            ("application/json", false),
        ];
        for (kind, expected) in rows {
            assert_eq!(
                is_grpc(&HeaderMap::from_iter([(CONTENT_TYPE, kind.parse().unwrap())])),
                expected,
                "{kind}"
            );
        }
    }
}
