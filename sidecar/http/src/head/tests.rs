//! Tests of header filtering and of heads taken from an application's message.

use super::*;
use http_body_util::Empty;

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
    let left = fields.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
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
    assert_eq!((fields.len(), &fields[COOKIE]), (1, &HeaderValue::from_static("a=1; b=2; c=3")));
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
        let got = got.as_ref().map(|found| found.as_ref().map(Authority::as_str)).map_err(|_| ());
        assert_eq!(got, expected, "{target} {list:?}");
    }
}

#[test]
fn a_request_without_a_host_is_refused() {
    let mut request = Request::builder().uri("/").body(Empty::<Bytes>::new()).unwrap();
    assert_eq!(RequestHead::of(&mut request).unwrap_err().to_string(), "missing Host header");
}

#[test]
fn a_path_is_replaced_and_its_query_stays() {
    let mut request =
        Request::get("http://a.shop/x/../y?z=/../1").body(Empty::<Bytes>::new()).unwrap();
    let mut head = RequestHead::of(&mut request).unwrap();
    head.set_path("/y").unwrap();
    assert_eq!(head.target().unwrap(), "http://a.shop/y?z=/../1");
    assert!(head.set_path("/a b").is_err());
}
