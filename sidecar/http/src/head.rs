//! Encodes message heads in frames: fixed fields, then length-prefixed strings. Header names are
//! lower case.

use crate::headers;
use crate::request_target::{RawTarget, forwarded_target, normalize_target, with_path};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::header::{
    CONNECTION, CONTENT_LENGTH, EXPECT, HOST, HeaderName, HeaderValue, TRANSFER_ENCODING, UPGRADE,
};
use http::uri::{Authority, Parts, PathAndQuery, Scheme};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use hyper::body::Body;

/// Holds the raw path and query. Older releases drop it, and the application gets them
/// percent-encoded.
const TARGET: HeaderName = HeaderName::from_static("causeway-target");
/// Holds the reason phrase. Older releases would forward it as a header, so it is not sent to them.
const PHRASE: HeaderName = HeaderName::from_static("causeway-phrase");
/// Maximum number of headers or trailers.
pub(crate) const MAX_HEADER_COUNT: usize = 256;
/// Flag: nothing follows the head.
const EMPTY: u8 = 1;
/// Flag: a protocol upgrade, after which raw bytes follow in both directions.
const TUNNEL: u8 = 2;
/// Flag: an upgrade after the body, which ends with trailers. The protocol is then sent as a
/// header, which older releases drop.
const TUNNEL_AFTER_BODY: u8 = 4;

/// A head that is invalid or cannot be encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HeadError(pub(crate) &'static str);

/// Response extension: the reason phrase, if it is not the standard one.
#[derive(Clone, Debug)]
pub struct ReasonPhrase(pub HeaderValue);

/// Encoding and decoding of request and response heads.
pub trait HeadCodec: Sized {
    /// Appends the encoded head to `out`.
    ///
    /// # Errors
    /// It is too large.
    fn write(&self, out: &mut BytesMut) -> Result<(), HeadError>;

    /// Decodes a head.
    ///
    /// # Errors
    /// It is invalid.
    fn read(bytes: Bytes) -> Result<Self, HeadError>;
}

/// The head of a request.
#[derive(Clone, Debug)]
pub struct RequestHead {
    /// The method.
    pub method: Method,
    /// The client's HTTP version, which is also used toward the application.
    pub version: Version,
    /// The authority that the client sent.
    pub authority: Option<Authority>,
    /// The path and query; `None` for `CONNECT`.
    pub path: Option<PathAndQuery>,
    /// The raw target for the application, if `path` cannot represent it.
    raw_target: Option<Bytes>,
    /// The headers, without `Host` and hop-by-hop headers.
    pub headers: HeaderMap,
    /// The requested upgrade protocol.
    pub upgrade: Option<HeaderValue>,
    /// There is no body and there are no trailers.
    pub empty: bool,
    /// A body precedes the upgraded protocol's bytes.
    pub body_first: bool,
}

/// The head of a response.
#[derive(Clone, Debug)]
pub struct ResponseHead {
    /// The status.
    pub status: StatusCode,
    /// The reason phrase, if it is not the standard one.
    pub phrase: Option<HeaderValue>,
    /// The headers, without hop-by-hop headers.
    pub headers: HeaderMap,
    /// The accepted upgrade protocol.
    pub upgrade: Option<HeaderValue>,
    /// There is no body and there are no trailers.
    pub empty: bool,
}

impl RequestHead {
    /// Takes the head from an application's `request`.
    ///
    /// # Errors
    /// Its host, path or length is invalid or ambiguous.
    pub fn of<B: Body>(request: &mut Request<B>) -> Result<Self, HeadError> {
        let mut headers = std::mem::take(request.headers_mut());
        let authority = headers::authority(request.uri(), &mut headers).map_err(HeadError)?;
        if authority.is_none() && request.version() == Version::HTTP_11 {
            return Err(HeadError("missing Host header"));
        }
        let connects = request.method() == Method::CONNECT;
        let upgrade = headers::sanitize_from_app(&mut headers)
            .filter(|upgrade| !headers::hides_requests(upgrade));
        // Servers may upgrade without reading a GET or HEAD body, which has no defined meaning (RFC
        // 9110 section 9.3.1).
        let no_body = request.body().is_end_stream();
        let upgrade =
            upgrade.filter(|_| no_body || !matches!(*request.method(), Method::GET | Method::HEAD));
        if connects {
            headers.remove(CONTENT_LENGTH);
        }
        if request.version() == Version::HTTP_2 {
            headers::join_cookies(&mut headers);
        }
        if request.version() == Version::HTTP_10 || request.body().is_end_stream() {
            // The client is not waiting to send a body.
            headers.remove(EXPECT);
        }
        let path = request.uri().path_and_query().filter(|_| !connects).map(rooted).transpose()?;
        if path.is_none() && !connects {
            return Err(INVALID_PATH);
        }
        let raw_target = request.extensions_mut().remove::<RawTarget>();
        Self {
            method: request.method().clone(),
            version: request.version(),
            authority,
            raw_target: raw_target
                .zip(path.as_ref())
                .and_then(|(RawTarget(text), path)| forwarded_target(&text, path)),
            path,
            headers,
            empty: no_body && upgrade.is_none() && !connects,
            body_first: !no_body && upgrade.is_some(),
            upgrade,
        }
        .validated()
    }

    /// Checks that Content-Length is consistent with the body.
    fn validated(self) -> Result<Self, HeadError> {
        let empty = self.empty || (self.may_tunnel() && !self.body_first);
        if headers::is_valid_length(&self.headers, empty) {
            Ok(self)
        } else {
            Err(HeadError("Content-Length does not match the body"))
        }
    }

    /// Builds the request for the application, in the client's HTTP version.
    ///
    /// # Errors
    /// The target is invalid.
    pub fn request<B>(&self, body: B) -> Result<Request<B>, HeadError> {
        self.request_in(self.version, body)
    }

    /// Builds the request for the application, in HTTP `version`.
    ///
    /// # Errors
    /// The target is invalid.
    pub fn request_in<B>(&self, version: Version, body: B) -> Result<Request<B>, HeadError> {
        let mut request = Request::new(body);
        let mut target = Parts::default();
        target.path_and_query.clone_from(&self.path);
        *request.headers_mut() = self.headers.clone();
        if version == Version::HTTP_2 {
            // HTTP/2 forbids this hop-by-hop header.
            request.headers_mut().remove(TRANSFER_ENCODING);
            *request.version_mut() = Version::HTTP_2;
            let default_host = || Authority::from_static("localhost");
            target.authority = Some(self.authority.clone().unwrap_or_else(default_host));
            target.scheme = self.path.as_ref().map(|_| Scheme::HTTP);
        } else {
            if let Some(host) = &self.authority {
                let host =
                    HeaderValue::from_str(host.as_str()).map_err(|_| HeadError("invalid host"))?;
                request.headers_mut().insert(HOST, host);
            }
            if self.method == Method::CONNECT {
                target.authority.clone_from(&self.authority);
            }
            if let Some(raw_target) = &self.raw_target {
                request.extensions_mut().insert(RawTarget(raw_target.clone()));
            }
            if let Some(protocol) = &self.upgrade {
                request.headers_mut().insert(UPGRADE, protocol.clone());
                request.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
            }
        }
        *request.uri_mut() =
            Uri::from_parts(target).map_err(|_| HeadError("invalid request target"))?;
        request.method_mut().clone_from(&self.method);
        Ok(request)
    }

    /// The target URI that rules match against.
    ///
    /// # Errors
    /// The target is invalid.
    pub fn target(&self) -> Result<Uri, HeadError> {
        let mut target = Parts::default();
        target.authority.clone_from(&self.authority);
        target.path_and_query.clone_from(&self.path);
        target.scheme = self.authority.as_ref().and(self.path.as_ref()).map(|_| Scheme::HTTP);
        Uri::from_parts(target).map_err(|_| HeadError("invalid request target"))
    }

    /// Replaces the path and keeps the query.
    ///
    /// # Errors
    /// The path is invalid.
    pub fn set_path(&mut self, path: &str) -> Result<(), HeadError> {
        let Some(current) = &mut self.path else { return Ok(()) };
        if current.path() != path {
            let query = current.query().map(|query| format!("?{query}")).unwrap_or_default();
            *current =
                PathAndQuery::try_from(format!("{path}{query}")).map_err(|_| INVALID_PATH)?;
        }
        // The application must get the path that the rules matched.
        self.raw_target =
            self.raw_target.take().and_then(|raw_target| with_path(&raw_target, current));
        Ok(())
    }

    /// Whether the request may be repeated (RFC 9110 section 9.2.2).
    pub fn is_idempotent(&self) -> bool {
        self.method.is_idempotent() && !self.may_tunnel()
    }

    /// Whether bytes of another protocol may follow.
    pub fn may_tunnel(&self) -> bool {
        self.upgrade.is_some() || self.method == Method::CONNECT
    }
}

const INVALID_PATH: HeadError = HeadError("missing or invalid path");

/// Adds the leading slash that a target like `http://host?query` omits.
fn rooted(path: &PathAndQuery) -> Result<PathAndQuery, HeadError> {
    if path.as_str().starts_with('?') {
        // `Display` adds the slash.
        return PathAndQuery::try_from(path.to_string()).map_err(|_| INVALID_PATH);
    }
    Ok(path.clone())
}

/// Parses the path that a peer sent. Other target forms are rejected, because the application would
/// read a host from them.
fn parse_path(text: Bytes, method: &Method) -> Result<Option<PathAndQuery>, HeadError> {
    match &*text {
        [] if method == Method::CONNECT => Ok(None),
        [b'/', ..] | b"*" if method != Method::CONNECT => {
            PathAndQuery::from_maybe_shared(text).map(Some).map_err(|_| INVALID_PATH)
        }
        _ => Err(INVALID_PATH),
    }
}

fn parse_authority(text: Bytes) -> Result<Option<Authority>, HeadError> {
    const INVALID_AUTHORITY: HeadError = HeadError("invalid authority");
    if text.is_empty() {
        return Ok(None);
    }
    let authority = Authority::from_maybe_shared(text).map_err(|_| INVALID_AUTHORITY)?;
    if headers::has_userinfo(&authority) { Err(INVALID_AUTHORITY) } else { Ok(Some(authority)) }
}

impl ResponseHead {
    /// Creates a head. No body follows if `empty`.
    pub fn new(status: StatusCode, headers: HeaderMap, empty: bool) -> Self {
        Self { status, phrase: None, headers, upgrade: None, empty }
    }

    /// Takes the head from an application's `response`.
    pub fn of<B: Body>(response: &mut Response<B>) -> Self {
        let mut headers = std::mem::take(response.headers_mut());
        let upgrade = headers::sanitize_from_app(&mut headers);
        let upgrade = upgrade.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS);
        let empty = response.body().is_end_stream() && upgrade.is_none();
        let phrase = response.extensions_mut().remove().map(|ReasonPhrase(phrase)| phrase);
        Self { status: response.status(), phrase, headers, upgrade, empty }
    }

    /// Whether this is an interim response, so that another head follows.
    pub fn is_interim(&self) -> bool {
        self.status.is_informational() && self.status != StatusCode::SWITCHING_PROTOCOLS
    }

    /// Whether this response to a `method` request starts a tunnel.
    pub fn is_tunnel(&self, method: &Method) -> bool {
        is_tunnel(self.status, method)
    }

    /// Whether an application's `response` to a `method` request starts a tunnel.
    pub fn is_tunnel_of<B>(response: &Response<B>, method: &Method) -> bool {
        is_tunnel(response.status(), method)
    }
}

/// Whether a response with `status` to a `method` request starts a tunnel.
pub(crate) fn is_tunnel(status: StatusCode, method: &Method) -> bool {
    status == StatusCode::SWITCHING_PROTOCOLS || (method == Method::CONNECT && status.is_success())
}

/// Whether a response with `status` to a `method` request never has a body, whatever its headers
/// declare (RFC 9112 section 6.3).
pub(crate) fn is_bodyless(status: StatusCode, method: &Method) -> bool {
    status.is_informational()
        || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
        || method == Method::HEAD
        || is_tunnel(status, method)
}

impl HeadCodec for RequestHead {
    fn write(&self, out: &mut BytesMut) -> Result<(), HeadError> {
        let (immediate, later) =
            if self.body_first { (None, &self.upgrade) } else { (self.upgrade.as_ref(), &None) };
        out.put_u8(
            flags(self.empty, immediate) | if later.is_some() { TUNNEL_AFTER_BODY } else { 0 },
        );
        out.put_u8(match self.version {
            Version::HTTP_10 => 10,
            Version::HTTP_2 => 20,
            _ => 11,
        });
        text(out, self.method.as_str().as_bytes())?;
        text(out, self.authority.as_ref().map_or("", Authority::as_str).as_bytes())?;
        text(out, self.path.as_ref().map_or("", PathAndQuery::as_str).as_bytes())?;
        write_headers(out, immediate, &self.headers)?;
        if let Some(upgrade) = later {
            text(out, UPGRADE.as_str().as_bytes())?;
            text(out, upgrade.as_bytes())?;
        }
        if let Some(raw_target) = &self.raw_target {
            text(out, TARGET.as_str().as_bytes())?;
            text(out, raw_target)?;
        }
        Ok(())
    }

    fn read(mut bytes: Bytes) -> Result<Self, HeadError> {
        let (flags, version) = (read_u8(&mut bytes)?, read_u8(&mut bytes)?);
        let method =
            Method::from_bytes(&read_text(&mut bytes)?).map_err(|_| HeadError("invalid method"))?;
        let authority = parse_authority(read_text(&mut bytes)?)?;
        let path = parse_path(read_text(&mut bytes)?, &method)?;
        let (upgrade, mut headers) = read_headers(&mut bytes, flags)?;
        let raw_target =
            headers.remove(TARGET).map(|raw_target| Bytes::copy_from_slice(raw_target.as_bytes()));
        if raw_target.as_ref().is_some_and(|raw_target| normalize_target(raw_target) != path) {
            return Err(HeadError("the raw request target does not match the path"));
        }
        let body_first = flags & TUNNEL_AFTER_BODY != 0 && headers.contains_key(UPGRADE);
        let upgrade = if body_first { headers.remove(UPGRADE) } else { upgrade };
        Self {
            method,
            raw_target,
            body_first,
            version: match version {
                10 => Version::HTTP_10,
                20 => Version::HTTP_2,
                _ => Version::HTTP_11,
            },
            authority,
            path,
            headers,
            upgrade: upgrade.filter(|upgrade| !headers::hides_requests(upgrade)),
            empty: flags & EMPTY != 0,
        }
        .validated()
    }
}

impl HeadCodec for ResponseHead {
    fn write(&self, out: &mut BytesMut) -> Result<(), HeadError> {
        out.put_u8(flags(self.empty, self.upgrade.as_ref()));
        out.put_u16(self.status.as_u16());
        write_headers(out, self.upgrade.as_ref(), &self.headers)?;
        if let Some(phrase) = &self.phrase {
            text(out, PHRASE.as_str().as_bytes())?;
            text(out, phrase.as_bytes())?;
        }
        Ok(())
    }

    fn read(mut bytes: Bytes) -> Result<Self, HeadError> {
        let flags = read_u8(&mut bytes)?;
        let status = StatusCode::from_u16(read_u16(&mut bytes)?)
            .map_err(|_| HeadError("invalid status code"))?;
        let (upgrade, mut headers) = read_headers(&mut bytes, flags)?;
        headers::strip_hop_by_hop(&mut headers);
        let phrase = headers.remove(PHRASE);
        Ok(Self { status, phrase, headers, upgrade, empty: flags & EMPTY != 0 })
    }
}

/// Appends `headers` to `out` as trailers.
pub(crate) fn write_trailers(out: &mut BytesMut, headers: &HeaderMap) -> Result<(), HeadError> {
    write_headers(out, None, headers)
}

/// Decodes the output of [`write_trailers`]. Some applications merge trailers into the headers, so
/// they are sanitized in the same way.
pub(crate) fn read_trailers(mut bytes: Bytes) -> Result<HeaderMap, HeadError> {
    let mut headers = read_headers(&mut bytes, 0)?.1;
    headers::sanitize_from_peer(&mut headers);
    Ok(headers)
}

fn flags(empty: bool, upgrade: Option<&HeaderValue>) -> u8 {
    (if empty { EMPTY } else { 0 }) | (if upgrade.is_some() { TUNNEL } else { 0 })
}

fn write_headers(
    out: &mut BytesMut,
    upgrade: Option<&HeaderValue>,
    headers: &HeaderMap,
) -> Result<(), HeadError> {
    if headers.len() > MAX_HEADER_COUNT {
        return Err(HeadError("more than 256 headers"));
    }
    if let Some(upgrade) = upgrade {
        text(out, upgrade.as_bytes())?;
    }
    for (name, value) in headers {
        text(out, name.as_str().as_bytes())?;
        text(out, value.as_bytes())?;
    }
    Ok(())
}

fn read_headers(
    bytes: &mut Bytes,
    flags: u8,
) -> Result<(Option<HeaderValue>, HeaderMap), HeadError> {
    let upgrade = if flags & TUNNEL == 0 { None } else { Some(read_value(bytes)?) };
    let mut headers = HeaderMap::with_capacity(16);
    for count in 0.. {
        if bytes.is_empty() {
            break;
        }
        // The mesh may add two headers.
        if count >= MAX_HEADER_COUNT + 2 {
            return Err(HeadError("more than 256 headers"));
        }
        let name = HeaderName::from_bytes(&read_text(bytes)?)
            .map_err(|_| HeadError("invalid header name"))?;
        let value = read_value(bytes)?;
        headers.try_append(name, value).map_err(|_| HeadError("too many headers"))?;
    }
    Ok((upgrade, headers))
}

fn text(out: &mut BytesMut, text: &[u8]) -> Result<(), HeadError> {
    out.put_u16(
        u16::try_from(text.len()).map_err(|_| HeadError("a header or target of 64 KiB or more"))?,
    );
    out.put_slice(text);
    Ok(())
}

const TRUNCATED: HeadError = HeadError("truncated head");

fn read_u8(bytes: &mut Bytes) -> Result<u8, HeadError> {
    bytes.try_get_u8().map_err(|_| TRUNCATED)
}

fn read_u16(bytes: &mut Bytes) -> Result<u16, HeadError> {
    bytes.try_get_u16().map_err(|_| TRUNCATED)
}

fn read_text(bytes: &mut Bytes) -> Result<Bytes, HeadError> {
    let length = usize::from(read_u16(bytes)?);
    if length > bytes.len() {
        return Err(TRUNCATED);
    }
    Ok(bytes.split_to(length))
}

fn read_value(bytes: &mut Bytes) -> Result<HeaderValue, HeadError> {
    HeaderValue::from_maybe_shared(read_text(bytes)?).map_err(|_| HeadError("invalid header value"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{Empty, Full};
    use proptest::prelude::*;

    fn again<H: HeadCodec>(head: &H) -> H {
        let mut out = BytesMut::new();
        head.write(&mut out).unwrap();
        H::read(out.freeze()).unwrap()
    }

    #[test]
    fn request_heads_round_trip() {
        let rows = [
            ("GET", "/a?b=c", Some("web.shop"), Version::HTTP_11, "GET web.shop /a?b=c"),
            ("OPTIONS", "*", Some("web.shop"), Version::HTTP_11, "OPTIONS web.shop *"),
            (
                "CONNECT",
                "db.shop:5432",
                Some("web.shop"),
                Version::HTTP_11,
                "CONNECT db.shop:5432 -",
            ),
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
            let head = again(&RequestHead::of(&mut request).unwrap());
            let authority = head.authority.as_ref().map_or("-", Authority::as_str);
            let path = head.path.as_ref().map_or("-", PathAndQuery::as_str);
            assert_eq!(format!("{} {authority} {path}", head.method), expected);
            assert_eq!((head.version, head.empty), (version, method != "CONNECT"), "{expected}");
            assert_eq!(head.headers.get_all("x-a").iter().count(), 2);
        }
    }

    #[test]
    fn a_request_without_a_host_is_refused() {
        let mut request = Request::builder().uri("/").body(Empty::<Bytes>::new()).unwrap();
        assert_eq!(RequestHead::of(&mut request).unwrap_err().to_string(), "missing Host header");
    }

    /// Invalid authorities and paths that an untrusted peer might send.
    #[test]
    fn a_peer_cannot_put_a_host_in_the_path() {
        let said = |method: &str, authority: &str, path: &str| {
            let mut out = BytesMut::from(&[EMPTY, 11][..]);
            [method, authority, path]
                .iter()
                .for_each(|part| text(&mut out, part.as_bytes()).unwrap());
            RequestHead::read(out.freeze()).is_ok()
        };
        assert!(
            said("GET", "a.shop", "/x")
                && said("OPTIONS", "a.shop", "*")
                && said("CONNECT", "a.shop:1", "")
        );
        for (method, authority, path) in [
            ("GET", "a.shop", "http://b.shop/x"),
            ("GET", "a.shop", "x"),
            ("GET", "a.shop", "?x"),
            ("GET", "a.shop", ""),
            ("CONNECT", "a.shop:1", "/x"),
            ("GET", "b.shop@a.shop", "/x"),
        ] {
            assert!(!said(method, authority, path), "{method} {authority} {path}");
        }
    }

    #[test]
    fn content_length_must_be_valid_and_consistent_with_the_body() {
        let said = |flags: u8, lengths: &[&str]| {
            let mut out = BytesMut::from(&[flags, 11][..]);
            ["GET", "a.shop", "/x"]
                .iter()
                .for_each(|part| text(&mut out, part.as_bytes()).unwrap());
            let upgrade = (flags & TUNNEL != 0).then(|| HeaderValue::from_static("websocket"));
            let mut headers = HeaderMap::new();
            for length in lengths {
                headers.append(CONTENT_LENGTH, length.parse().unwrap());
            }
            write_headers(&mut out, upgrade.as_ref(), &headers).unwrap();
            RequestHead::read(out.freeze()).is_ok()
        };
        assert!(
            said(0, &["34"]) && said(EMPTY, &["0"]) && said(TUNNEL, &["0"]) && said(EMPTY, &[])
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
            assert!(!said(flags, lengths), "{flags} {lengths:?}");
        }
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

    #[test]
    fn trailers_cannot_carry_identity_or_mesh_headers() {
        let mut headers = HeaderMap::new();
        for name in ["x-forwarded-client-cert", "causeway-reason", "grpc-status"] {
            headers.insert(name, "1".parse().unwrap());
        }
        let mut out = BytesMut::new();
        write_trailers(&mut out, &headers).unwrap();
        let read = read_trailers(out.freeze()).unwrap();
        assert_eq!(read.keys().map(HeaderName::as_str).collect::<Vec<_>>(), ["grpc-status"]);
    }

    #[test]
    fn response_heads_round_trip() {
        let build =
            || Response::builder().header("connection", "upgrade").header("upgrade", "websocket");
        let moved =
            Response::builder().extension(ReasonPhrase("Moved Temporarily".parse().unwrap()));
        let head =
            again(&ResponseHead::of(&mut moved.status(302).body(Empty::<Bytes>::new()).unwrap()));
        assert_eq!(
            (head.phrase.unwrap(), head.headers.len()),
            ("Moved Temporarily".parse().unwrap(), 0)
        );
        let mut switching = build().status(101).body(Empty::<Bytes>::new()).unwrap();
        let head = again(&ResponseHead::of(&mut switching));
        assert_eq!(
            (head.upgrade.unwrap(), head.empty, head.headers.len()),
            ("websocket".parse().unwrap(), false, 0)
        );
        let mut plain = build().status(404).body(Full::new(Bytes::from("no"))).unwrap();
        let head = again(&ResponseHead::of(&mut plain));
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
}
