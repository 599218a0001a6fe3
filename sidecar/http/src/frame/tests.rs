//! Tests of the encoding of heads and bodies.

use super::*;
use crate::head::ReasonPhrase;
use http::header::CONTENT_LENGTH;
use http::{Request, Response};
use http_body_util::{Empty, Full};
use proptest::prelude::*;

fn round_trip<H: HeadCodec>(head: &H) -> H {
    let mut out = BytesMut::new();
    head.write(&mut out).unwrap();
    H::read(out.freeze()).unwrap()
}

#[test]
fn request_heads_round_trip() {
    let rows = [
        ("GET", "/a?b=c", Some("web.shop"), Version::HTTP_11, "GET web.shop /a?b=c"),
        ("OPTIONS", "*", Some("web.shop"), Version::HTTP_11, "OPTIONS web.shop *"),
        ("CONNECT", "db.shop:5432", Some("web.shop"), Version::HTTP_11, "CONNECT db.shop:5432 -"),
        ("BREW", "http://pot.shop/tea", None, Version::HTTP_2, "BREW pot.shop /tea"),
        ("GET", "/", None, Version::HTTP_10, "GET - /"),
        ("GET", "http://web.shop?x", None, Version::HTTP_11, "GET web.shop /?x"),
    ];
    for (method, target, host, version, expected) in rows {
        let mut request =
            Request::builder().method(method).uri(target).version(version).header("x-a", "1");
        if let Some(host) = host {
            request = request.header("host", host);
        }
        let mut request = request.header("x-a", "2").body(Empty::<Bytes>::new()).unwrap();
        let head = round_trip(&RequestHead::of(&mut request).unwrap());
        let authority = head.authority.as_ref().map_or("-", Authority::as_str);
        let path = head.path.as_ref().map_or("-", PathAndQuery::as_str);
        assert_eq!(format!("{} {authority} {path}", head.method), expected);
        assert_eq!((head.version, head.empty), (version, method != "CONNECT"), "{expected}");
        assert_eq!(head.headers.get_all("x-a").iter().count(), 2);
    }
}

/// Invalid authorities and paths that an untrusted peer might send.
#[test]
fn a_peer_cannot_put_a_host_in_the_path() {
    let is_accepted = |method: &str, authority: &str, path: &str| {
        let mut out = BytesMut::from(&[EMPTY, 11][..]);
        [method, authority, path].iter().for_each(|part| text(&mut out, part.as_bytes()).unwrap());
        RequestHead::read(out.freeze()).is_ok()
    };
    assert!(
        is_accepted("GET", "a.shop", "/x")
            && is_accepted("OPTIONS", "a.shop", "*")
            && is_accepted("CONNECT", "a.shop:1", "")
    );
    for (method, authority, path) in [
        ("GET", "a.shop", "http://b.shop/x"),
        ("GET", "a.shop", "x"),
        ("GET", "a.shop", "?x"),
        ("GET", "a.shop", ""),
        ("CONNECT", "a.shop:1", "/x"),
        ("GET", "b.shop@a.shop", "/x"),
    ] {
        assert!(!is_accepted(method, authority, path), "{method} {authority} {path}");
    }
}

#[test]
fn content_length_must_be_valid_and_consistent_with_the_body() {
    let is_accepted = |flags: u8, lengths: &[&str]| {
        let mut out = BytesMut::from(&[flags, 11][..]);
        ["GET", "a.shop", "/x"].iter().for_each(|part| text(&mut out, part.as_bytes()).unwrap());
        let upgrade = (flags & TUNNEL != 0).then(|| HeaderValue::from_static("websocket"));
        let mut headers = HeaderMap::new();
        for length in lengths {
            headers.append(CONTENT_LENGTH, length.parse().unwrap());
        }
        write_headers(&mut out, upgrade.as_ref(), &headers).unwrap();
        RequestHead::read(out.freeze()).is_ok()
    };
    assert!(
        is_accepted(0, &["34"])
            && is_accepted(EMPTY, &["0"])
            && is_accepted(TUNNEL, &["0"])
            && is_accepted(EMPTY, &[])
    );
    for (flags, lengths) in [
        (EMPTY, &["34"][..]),
        (TUNNEL, &["34"]),
        (0, &["0", "34"]),
        (0, &["34", "34"]),
        (0, &["0, 34"]),
        (0, &["+34"]),
        (0, &["99999999999999999999"]),
    ] {
        assert!(!is_accepted(flags, lengths), "{flags} {lengths:?}");
    }
}

#[test]
fn trailers_cannot_carry_identity_or_mesh_headers() {
    let mut headers = HeaderMap::new();
    for name in ["x-forwarded-client-cert", "causeway-reason", "grpc-status"] {
        headers.insert(name, "1".parse().unwrap());
    }
    let mut out = BytesMut::new();
    write_headers(&mut out, None, &headers).unwrap();
    let read = read_trailers(out.freeze()).unwrap();
    assert_eq!(read.keys().map(HeaderName::as_str).collect::<Vec<_>>(), ["grpc-status"]);
}

#[test]
fn response_heads_round_trip() {
    let build =
        || Response::builder().header("connection", "upgrade").header("upgrade", "websocket");
    let moved = Response::builder().extension(ReasonPhrase("Moved Temporarily".parse().unwrap()));
    let head =
        round_trip(&ResponseHead::of(&mut moved.status(302).body(Empty::<Bytes>::new()).unwrap()));
    assert_eq!(
        (head.phrase.unwrap(), head.headers.len()),
        ("Moved Temporarily".parse().unwrap(), 0)
    );
    let mut switching = build().status(101).body(Empty::<Bytes>::new()).unwrap();
    let head = round_trip(&ResponseHead::of(&mut switching));
    assert_eq!(
        (head.upgrade.unwrap(), head.empty, head.headers.len()),
        ("websocket".parse().unwrap(), false, 0)
    );
    let mut plain = build().status(404).body(Full::new(Bytes::from("no"))).unwrap();
    let head = round_trip(&ResponseHead::of(&mut plain));
    assert_eq!((head.status.as_u16(), head.upgrade, head.empty), (404, None, false));
}

#[test]
fn a_head_with_too_many_headers_is_refused() {
    let mut request =
        Request::builder().uri("/").header("host", "a").body(Empty::<Bytes>::new()).unwrap();
    for n in 0..257 {
        request.headers_mut().append("x", n.into());
    }
    let head = RequestHead::of(&mut request).unwrap();
    assert!(head.write(&mut BytesMut::new()).is_err());
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..100)
    ) {
        let _ = RequestHead::read(bytes.clone().into());
        let _ = ResponseHead::read(bytes.clone().into());
        let _ = read_trailers(bytes.into());
    }
}

#[test]
fn long_bodies_are_split_into_frames() {
    let parts = data(vec![7; MAX_DATA_FRAME + 5].into());
    assert_eq!(parts.iter().map(Bytes::len).collect::<Vec<_>>(), [4, MAX_DATA_FRAME, 4, 5]);
    assert_eq!(parts[2], [2, 0, 0, 5][..]);
}

#[test]
fn a_load_report_precedes_an_unchanged_head_and_may_grow() {
    let mut head = ResponseHead::new(StatusCode::OK, HeaderMap::new(), true);
    let plain = frame(&head).unwrap();
    let with_report =
        |length: u8| [vec![5, 0, 0, length], vec![7; length.into()], plain.to_vec()].concat();
    head.load = Some([7; 21]);
    assert_eq!(frame(&head).unwrap(), with_report(21));
    for (length, expected) in [(0, None), (20, None), (21, head.load), (200, head.load)] {
        let mut decoder = HttpFrameDecoder::default();
        let mut pieces = Vec::new();
        for chunk in with_report(length).chunks(3) {
            decoder.push(Bytes::copy_from_slice(chunk));
            pieces.extend(decoder.next().unwrap());
        }
        assert_eq!(pieces, [MessagePiece::Head(plain.slice(HEADER..))]);
        assert_eq!(decoder.load, expected);
    }
}
