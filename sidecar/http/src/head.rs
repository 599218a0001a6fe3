//! Request and response heads as they travel through the mesh: taken from an application's message,
//! without hop-by-hop headers (RFC 9110 section 7.6.1) and those reserved for the mesh.

use crate::headers::{
    IDENTITY_NAME, has_token, has_userinfo, hides_requests, is_coding, is_valid_length, tokens,
};
use crate::request_target::{RawTarget, forwarded_target, with_path};
use crate::stream_error::HeadError;
use bytes::Bytes;
use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HOST, HeaderName, HeaderValue, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::uri::{Authority, Parts, PathAndQuery, Scheme};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use hyper::body::Body;

/// Maximum number of headers or trailers.
pub(crate) const MAX_HEADER_COUNT: usize = 256;
/// The prefix of the mesh's own headers.
const MESH_PREFIX: &str = "causeway-";
const TRAILERS: HeaderValue = HeaderValue::from_static("trailers");
const INVALID_HOST: &str = "invalid Host header";
pub(crate) const INVALID_PATH: HeadError = HeadError("missing or invalid path");

/// Response extension: the reason phrase, if it is not the standard one.
#[derive(Clone, Debug)]
pub struct ReasonPhrase(pub HeaderValue);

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
    pub(crate) raw_target: Option<Bytes>,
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
    /// The accepted upgrade protocol, or those that a 426 response requires.
    pub upgrade: Option<HeaderValue>,
    /// There is no body and there are no trailers.
    pub empty: bool,
    /// The load report of the server's sidecar. It has a frame of its own, so applications can
    /// neither read nor set it.
    pub load: Option<EncodedLoad>,
}

/// A load report, as `causeway-balance` encodes it.
pub type EncodedLoad = [u8; 21];

impl RequestHead {
    /// Takes the head from an application's `request`.
    ///
    /// # Errors
    /// Its host, path or length is invalid or ambiguous.
    pub fn of<B: Body>(request: &mut Request<B>) -> Result<Self, HeadError> {
        let mut headers = std::mem::take(request.headers_mut());
        let authority = authority(request.uri(), &mut headers).map_err(HeadError)?;
        if authority.is_none() && request.version() == Version::HTTP_11 {
            return Err(HeadError("missing Host header"));
        }
        let connects = request.method() == Method::CONNECT;
        let upgrade = sanitize_from_app(&mut headers).filter(|upgrade| !hides_requests(upgrade));
        // Servers may upgrade without reading a GET or HEAD body, which has no defined meaning (RFC
        // 9110 section 9.3.1).
        let no_body = request.body().is_end_stream();
        let may_upgrade = no_body || !matches!(*request.method(), Method::GET | Method::HEAD);
        let upgrade = if may_upgrade { upgrade } else { None };
        if connects {
            headers.remove(CONTENT_LENGTH);
        }
        if request.version() == Version::HTTP_2 {
            join_cookies(&mut headers);
        }
        if request.version() == Version::HTTP_10 || request.body().is_end_stream() {
            // The client is not waiting to send a body.
            headers.remove(EXPECT);
        }
        let path = if connects { None } else { request.uri().path_and_query() };
        let path = path.map(rooted).transpose()?;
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

    /// Like [`crate::encode_fragment`].
    pub fn encode_fragment(&mut self) {
        self.raw_target.take_if(|raw| raw.contains(&b'#'));
    }

    /// Checks that Content-Length is consistent with the body.
    pub(crate) fn validated(self) -> Result<Self, HeadError> {
        let empty = self.empty || (self.may_tunnel() && !self.body_first);
        if is_valid_length(&self.headers, empty) {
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

    /// Replaces the path and the query.
    pub fn set_target(&mut self, target: PathAndQuery) {
        self.path = Some(target);
        self.raw_target = None;
    }

    /// Adds a header for the server's sidecar, unless the head has as many as it may.
    pub fn add_mesh_header(&mut self, name: HeaderName, value: u64) {
        if self.headers.len() < MAX_HEADER_COUNT {
            self.headers.insert(name, value.into());
        }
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

/// Adds the leading slash that a target like `http://host?query` omits.
fn rooted(path: &PathAndQuery) -> Result<PathAndQuery, HeadError> {
    if path.as_str().starts_with('?') {
        // `Display` adds the slash.
        return PathAndQuery::try_from(path.to_string()).map_err(|_| INVALID_PATH);
    }
    Ok(path.clone())
}

impl ResponseHead {
    /// Creates a head. No body follows if `empty`.
    pub fn new(status: StatusCode, headers: HeaderMap, empty: bool) -> Self {
        Self { status, phrase: None, headers, upgrade: None, empty, load: None }
    }

    /// Takes the head from an application's `response`.
    pub fn of<B: Body>(response: &mut Response<B>) -> Self {
        let mut headers = std::mem::take(response.headers_mut());
        // RFC 9110 section 15.5.22
        let is_required = response.status() == StatusCode::UPGRADE_REQUIRED;
        let required =
            is_required.then(|| tokens(&headers, &UPGRADE).collect::<Vec<_>>().join(", "));
        let upgrade = sanitize_from_app(&mut headers);
        let upgrade =
            if response.status() == StatusCode::SWITCHING_PROTOCOLS { upgrade } else { None };
        let empty = response.body().is_end_stream() && upgrade.is_none();
        let upgrade = upgrade.or_else(|| required.filter(|all| !all.is_empty())?.try_into().ok());
        let phrase = response.extensions_mut().remove().map(|ReasonPhrase(phrase)| phrase);
        Self { status: response.status(), phrase, headers, upgrade, empty, load: None }
    }

    /// Moves `upgrade` back into the headers, for a client that uses HTTP/1.1.
    pub fn restore_upgrade(&mut self) {
        if let Some(protocol) = self.upgrade.take() {
            let connection = HeaderValue::from_static("upgrade");
            self.headers.extend([(UPGRADE, protocol), (CONNECTION, connection)]);
        }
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
    remove_headers(headers, |name| {
        is_hop_by_hop(name) || matches!(name, "http2-settings" | "te") || is_mesh_header(name)
    });
    if trailers {
        headers.insert(TE, TRAILERS);
    }
    upgrade
}

/// Prepares a request from outside the mesh for routing. It loses the mesh's headers, and its
/// `Connection` can no longer remove the headers that are added next.
pub fn sanitize_from_outside(headers: &mut HeaderMap) {
    if let Some(upgrade) = sanitize_from_app(headers) {
        headers.insert(UPGRADE, upgrade);
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

/// Removes hop-by-hop headers and those that only this sidecar may set from a peer's message.
pub fn sanitize_from_peer(headers: &mut HeaderMap) {
    strip_chunked(headers);
    remove_headers(headers, |name| is_hop_by_hop(name) || name == "host" || is_mesh_header(name));
}

/// Removes hop-by-hop headers from a peer's message.
pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    strip_chunked(headers);
    remove_headers(headers, is_hop_by_hop);
}

/// Removes the headers with unwanted names. One pass is cheaper than a lookup of each such name.
fn remove_headers(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let mut unwanted = headers.keys().filter(|name| is_unwanted(name.as_str())).cloned();
    // most messages have at most one, which needs no allocation
    let first = unwanted.next();
    let rest: Vec<_> = unwanted.collect();
    first.into_iter().chain(rest).for_each(|name| drop(headers.remove(name)));
}

fn is_hop_by_hop(name: &str) -> bool {
    matches!(name, "connection" | "keep-alive" | "proxy-connection" | "upgrade")
}

/// Keeps only the forwarded codings in `Transfer-Encoding`. Each connection has its own framing.
fn strip_chunked(headers: &mut HeaderMap) {
    if !headers.contains_key(TRANSFER_ENCODING) {
        return;
    }
    let all: Vec<&str> = tokens(headers, &TRANSFER_ENCODING).collect();
    let codings: Vec<&str> = all.iter().copied().filter(|coding| is_coding(coding)).collect();
    let codings =
        HeaderValue::try_from(codings.join(", ")).ok().filter(|codings| !codings.is_empty());
    headers.remove(TRANSFER_ENCODING);
    // RFC 9112 section 6.3: an overridden length must not be forwarded.
    headers.remove(CONTENT_LENGTH);
    headers.extend(codings.map(|codings| (TRANSFER_ENCODING, codings)));
}

/// Whether `name` is one of the mesh's own headers. Treats `_` as `-`, as CGI and many applications
/// do (RFC 3875 section 4.1.18).
fn is_mesh_header(name: &str) -> bool {
    let begins = |with: &str| {
        let mut pairs = name.bytes().zip(with.bytes());
        name.len() >= with.len()
            && pairs.all(|(has, wanted)| has == wanted || (has == b'_' && wanted == b'-'))
    };
    begins(MESH_PREFIX) || (name.len() == IDENTITY_NAME.len() && begins(IDENTITY_NAME))
}

/// Joins cookie headers into one, as HTTP/1.1 requires (RFC 9113 section 8.2.3).
pub fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}

/// Returns the authority from the request target or from `Host`, and removes that header.
///
/// # Errors
/// The host is repeated, invalid or has userinfo, so the mesh and the application might read it
/// differently.
fn authority(uri: &Uri, headers: &mut HeaderMap) -> Result<Option<Authority>, &'static str> {
    let mut hosts = headers.get_all(HOST).iter();
    let host = hosts.next().cloned();
    let more = hosts.next().is_some();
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

#[cfg(test)]
mod tests;
