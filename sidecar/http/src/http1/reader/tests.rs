//! Tests of HTTP/1.1 parsing.

use super::*;
use proptest::prelude::*;

const GET: &str = "GET / HTTP/1.1\r\nhost: a\r\n";

fn read(text: &str) -> Result<Option<Http1Head<Request<()>>>, Http1ParseError> {
    parse_request(&mut text.into())
}

fn read_response(method: &Method, text: &str) -> Result<Http1Head<Response<()>>, Http1ParseError> {
    parse_response(&mut text.into(), method).map(Option::unwrap)
}

#[test]
fn an_unexpected_proxy_header_is_named_as_the_cause() {
    let error = read(&format!("PROXY TCP4 192.0.2.1 192.0.2.2 1 80\r\n{GET}\r\n")).err().unwrap();
    assert!(error.to_string().contains("proxy-protocol-from"), "{error}");
    assert!(read("PROXY / HTTP/1.1\r\nhost: a\r\n\r\n").is_ok());
}

#[test]
fn request_framing_follows_the_headers() {
    use BodyFraming::{Chunked, Empty, Length};
    for (fields, expected) in [
        ("", Ok((Empty, true))),
        ("connection: close\r\n", Ok((Empty, false))),
        ("content-length: 5\r\n", Ok((Length(5), true))),
        ("content-length: 5\r\ncontent-length: 5\r\n", Ok((Length(5), true))),
        ("transfer-encoding: chunked\r\n", Ok((Chunked, true))),
        ("transfer-encoding: gzip, chunked\r\n", Ok((Chunked, true))),
        // With both headers, chunked wins and the connection is not reused, to prevent request
        // smuggling.
        ("content-length: 5\r\ntransfer-encoding: chunked\r\n", Ok((Chunked, false))),
        ("transfer-encoding: unheard-of, chunked\r\n", Err("unknown-coding")),
        ("transfer-encoding: chunked, gzip\r\n", Err("bad-request")),
        ("transfer-encoding: chunked, chunked\r\n", Err("unknown-coding")),
        ("transfer-encoding: identity\r\n", Err("bad-request")),
        ("content-length: 5\r\ncontent-length: 6\r\n", Err("bad-request")),
        ("content-length: 5, 5\r\n", Ok((Length(5), true))),
        ("content-length: 5, 6\r\n", Err("bad-request")),
        ("content-length: 5,\r\n", Err("bad-request")),
        ("content-length:\r\n", Err("bad-request")),
        ("content-length: +5\r\n", Err("bad-request")),
        ("content-length : 5\r\n", Err("bad-request")),
        ("x: y\r\n content-length: 5\r\n", Err("bad-request")),
    ] {
        let head = read(&format!("{GET}{fields}\r\n")).map(Option::unwrap);
        let head = head
            .map(|head| (head.framing, head.keep_alive))
            .map_err(|error| error.reason().as_str());
        assert_eq!(head, expected, "{fields}");
    }
}

#[test]
fn transfer_codings_other_than_chunked_are_forwarded() {
    let head = read(&format!("{GET}transfer-encoding: gzip, chunked\r\ncontent-length: 5\r\n\r\n"));
    let fields = head.unwrap().unwrap().message.into_parts().0.headers;
    assert_eq!((fields.len(), &fields[TRANSFER_ENCODING]), (2, &HeaderValue::from_static("gzip")));
}

#[test]
fn the_raw_request_target_is_preserved() {
    for (target, seen, written) in [
        ("/a?b=c", "/a?b=c", None),
        ("/a?b>0", "/a?b%3E0", Some("/a?b>0")),
        ("*", "*", None),
        ("http://b/c", "http://b/c", None),
    ] {
        let head = read(&format!("OPTIONS {target} HTTP/1.1\r\n\r\n")).unwrap().unwrap();
        let said = head.message.extensions().get::<RawTarget>().map(|RawTarget(text)| text.clone());
        assert_eq!(
            (head.message.uri().to_string().as_str(), said.as_deref()),
            (seen, written.map(str::as_bytes))
        );
    }
    assert!(read("GET a HTTP/1.1 \r\n\r\n").is_err() && read("GET /a b HTTP/1.1\r\n\r\n").is_err());
}

#[test]
fn a_target_that_is_not_utf8_is_percent_encoded() {
    let forwarded = |target: &[u8]| {
        let text = [b"GET ", target, b" HTTP/1.1\r\nx: \xe9\r\n\r\n"].concat();
        let request = parse_request(&mut text[..].into()).ok()?.unwrap().message;
        assert_eq!(request.headers()["x"].as_bytes(), b"\xe9");
        let raw = request.extensions().get().map(|RawTarget(raw)| raw.to_vec());
        Some(raw.map_or(request.uri().to_string(), |raw| String::from_utf8(raw).unwrap()))
    };
    for (target, expected) in [
        (&b"/caf\xe9"[..], Some("/caf%E9")),
        (b"/?q=\xd6\xd0\xce\xc4&a>0", Some("/?q=%D6%D0%CE%C4&a>0")),
        (b"/admin\xa0", Some("/admin%A0")),
        ("/café".as_bytes(), Some("/café")),
        (b"/\xe9\t", None),
        (b"/\xe9 b", None),
    ] {
        assert_eq!(forwarded(target).as_deref(), expected, "{}", target.escape_ascii());
    }
}

#[test]
fn a_head_is_parsed_only_when_complete() {
    let text = format!("\r\n\r\n{GET}x: y\r\n\r\nrest");
    for end in 0..text.len() - 4 {
        assert!(read(&text[..end]).unwrap().is_none(), "{end}");
    }
    let mut buffer = text[..].into();
    assert!(parse_request(&mut buffer).unwrap().is_some());
    assert_eq!(buffer, "rest");
}

#[test]
fn header_count_and_head_size_are_limited() {
    let fields = |count: usize| format!("{GET}{}\r\n", "x: y\r\n".repeat(count - 1));
    assert_eq!(
        read(&fields(MAX_HEADER_COUNT)).unwrap().unwrap().message.headers().len(),
        MAX_HEADER_COUNT
    );
    assert_eq!(read(&fields(MAX_HEADER_COUNT + 1)).unwrap_err(), Http1ParseError::TooManyHeaders);
    assert_eq!(
        read(&format!("{GET}x: {}", "y".repeat(MAX_HEAD))).unwrap_err(),
        Http1ParseError::TooLong
    );
}

#[test]
fn response_framing_follows_status_and_headers() {
    use BodyFraming::{Chunked, Empty, Length, UntilClose};
    for (method, status, fields, expected) in [
        (Method::GET, "200 OK", "content-length: 5\r\n", (Length(5), true)),
        (Method::HEAD, "200 OK", "content-length: 5\r\n", (Empty, true)),
        (Method::GET, "304 Not Modified", "content-length: 5\r\n", (Empty, true)),
        (Method::GET, "204 No Content", "transfer-encoding: chunked\r\n", (Empty, true)),
        (Method::CONNECT, "200 OK", "", (Empty, true)),
        (Method::GET, "101 Switching Protocols", "", (Empty, true)),
        (Method::GET, "200 OK", "", (UntilClose, false)),
        (Method::GET, "200 OK", "transfer-encoding: gzip\r\n", (UntilClose, false)),
        (Method::GET, "200 OK", "transfer-encoding: gzip, Chunked\r\n", (Chunked, true)),
        (
            Method::GET,
            "200 OK",
            "transfer-encoding: identity\r\ncontent-length: 5\r\n",
            (Length(5), true),
        ),
    ] {
        let head = read_response(&method, &format!("HTTP/1.1 {status}\r\n{fields}\r\n")).unwrap();
        assert_eq!((head.framing, head.keep_alive), expected, "{method} {status} {fields}");
    }
}

#[test]
fn legacy_responses_are_normalized() {
    let text = "HTTP/1.0  200\r\nX-Kind : odd\r\nno field\r\nX (none): 1\r\nX-Long: one\r\n  \
        two\r\n\tthree\r\n\r\n";
    let fields = read_response(&Method::GET, text).unwrap().message.into_parts().0.headers;
    assert_eq!(
        (fields.len(), &fields["x-kind"], &fields["x-long"]),
        (2, &"odd".parse().unwrap(), &"one two three".parse().unwrap())
    );
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..200), method in prop::bool::ANY
    ) {
        let start = if method { &b"GET / HTTP/1.1\r\n"[..] } else { b"HTTP/1.1 200 OK\r\n" };
        let text = [start, &bytes, b"\r\n\r\n"].concat();
        let _ = parse_request(&mut text[..].into());
        let _ = parse_response(&mut text[..].into(), &Method::GET);
    }
}

#[test]
fn chunk_size_lines_are_parsed_strictly() {
    for (line, expected) in [
        ("5\r\nhello", Ok(Some(5))),
        ("0A ;a=\"b\"\r\n", Ok(Some(10))),
        ("ffffffffffffffff\r\n", Ok(Some(u64::MAX))),
        ("5", Ok(None)),
        ("5\r", Ok(None)),
        ("\r\n", Err(())),
        ("0x5\r\n", Err(())),
        ("+5\r\n", Err(())),
        ("5\n", Err(())),
        ("5 5\r\n", Err(())),
        ("5;a\rb\r\n", Err(())),
        ("10000000000000000\r\n", Err(())),
    ] {
        assert_eq!(take_chunk_size(&mut line.into()).map_err(|_| ()), expected, "{line:?}");
    }
    assert!(take_chunk_size(&mut "1".repeat(MAX_CHUNK_LINE)[..].into()).is_err());
}

#[test]
fn trailers_end_in_an_empty_line() {
    let mut buffer = BytesMut::from("x-sum: 7\r\nx-b: 1\r\n\r\nGET");
    assert_eq!(take_trailers(&mut buffer).unwrap().unwrap()["x-sum"], "7");
    assert_eq!(buffer, "GET");
    assert_eq!(take_trailers(&mut "\r\n".into()).unwrap(), Some(HeaderMap::new()));
    assert_eq!(take_trailers(&mut "x-sum: 7\r\n".into()).unwrap(), None);
    assert!(take_trailers(&mut "x sum: 7\r\n\r\n".into()).is_err());
}
