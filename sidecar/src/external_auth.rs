//! The messages of external authorization. `outbound::http::auth_client` sends them.

mod client_headers;
mod grpc;
mod query_edits;

pub(crate) use client_headers::ClientHeaderEdits;

use crate::local_response::LocalResponse;
use bytes::Bytes;
use causeway_http::{REASON, join_cookies};
use causeway_model::route::{AuthProtocol, EditableHeader, ExternalAuth, HeaderKey, HttpAuth};
use causeway_model::{Defaults, ReasonCode, RequestPath, ServiceName, SpiffeId};
use client_headers::HeaderAction;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, HOST, SET_COOKIE};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderName, Request, Response, StatusCode, Uri, request};
use query_edits::QueryEdits;
use std::fmt::Display;
use std::net::SocketAddr;

/// In an HTTP server's consent: headers that the application must not get. Envoy defines it.
const HEADERS_TO_REMOVE: &str = "x-envoy-auth-headers-to-remove";
/// Tells an HTTP server the path and query, if it is listed.
const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");

/// The request in question.
pub(crate) struct AuthSubject<'a> {
    pub(crate) parts: &'a request::Parts,
    /// Its identity, or only its address.
    pub(crate) caller: &'a SpiffeId,
    pub(crate) source: Option<SocketAddr>,
    /// The address that it is for, if that is known.
    pub(crate) destination: Option<SocketAddr>,
    pub(crate) service: Option<&'a ServiceName>,
    pub(crate) body: Bytes,
    /// The number of checks that have led to it; 0 for the request of an application.
    pub(crate) depth: u64,
}

impl AuthSubject<'_> {
    fn host(&self) -> &str {
        let header = || self.parts.headers.get(HOST)?.to_str().ok();
        self.parts.uri.authority().map(Authority::as_str).or_else(header).unwrap_or_default()
    }

    /// The request for the server, from the workload `own`. It has the normal form of the path.
    pub(crate) fn into_request(
        self,
        spec: &ExternalAuth,
        path: &RequestPath,
        own: &SpiffeId,
        defaults: Defaults,
    ) -> http::Result<Request<Bytes>> {
        let query = self.parts.uri.query().map(|query| format!("?{query}"));
        let target = format!("{path}{}", query.unwrap_or_default());
        if spec.protocol == AuthProtocol::Grpc {
            return grpc::request(spec, &self, target, own);
        }
        let HttpAuth { path, allowed_headers, .. } = spec.http.clone().unwrap_or_default();
        let path = path.as_ref().map_or("/", |path| path.as_str());
        let mut request = Request::builder()
            .method(&self.parts.method)
            .header(HOST, self.host())
            .header(CONTENT_LENGTH, self.body.len());
        for (name, value) in &self.parts.headers {
            if name == AUTHORIZATION || is_listed(&allowed_headers, name) && is_editable(name) {
                request = request.header(name, value);
            }
        }
        // an HTTP/2 client may send each cookie in a header of its own
        request.headers_mut().into_iter().for_each(join_cookies);
        if defaults < Defaults::V0_3 || !is_listed(&allowed_headers, &FORWARDED_URI) {
            return request.uri(format!("{}{target}", path.trim_end_matches('/'))).body(self.body);
        }
        // The server cannot take it for one of its own paths, such as that of its health check.
        let mut request = request.uri(path).body(self.body)?;
        request.headers_mut().insert(FORWARDED_URI, target.try_into()?);
        Ok(request)
    }
}

/// What the server changes in a request that it allows.
#[derive(Default)]
pub(crate) struct AuthEdits {
    remove: Vec<String>,
    add: HeaderMap,
    query: QueryEdits,
    /// For the response, whoever sends it.
    pub(crate) for_client: ClientHeaderEdits,
}

impl AuthEdits {
    /// Reads the server's `response`, with its trailers among its headers.
    ///
    /// # Errors
    /// The response for the client.
    pub(crate) fn read(
        spec: &ExternalAuth,
        response: Response<Bytes>,
    ) -> Result<Self, LocalResponse> {
        let (http::response::Parts { status, headers, .. }, body) = response.into_parts();
        let service = &spec.backend_ref.name;
        tracing::debug!(%service, status = status.as_u16(), "the authorization server responded");
        if let Some(reason) = headers.get(REASON) {
            return Err(unavailable(spec, &String::from_utf8_lossy(reason.as_bytes())));
        }
        match spec.protocol {
            _ if status.is_server_error() => Err(unavailable(spec, &format!("status {status}"))),
            AuthProtocol::Grpc => grpc::read(spec, &headers, &body),
            AuthProtocol::Http if status == StatusCode::OK => Ok(Self::of_http(spec, &headers)),
            AuthProtocol::Http => Err(denied(spec, status, &headers, body)),
        }
    }

    /// For a request that passes without a check: removes the headers that only the server may set.
    pub(crate) fn unchecked(spec: &ExternalAuth) -> Self {
        let listed = spec.http.iter().flat_map(|http| &http.allowed_response_headers);
        let remove = listed.map(|name| name.as_str().to_ascii_lowercase()).collect();
        Self { remove, ..Self::default() }
    }

    fn of_http(spec: &ExternalAuth, headers: &HeaderMap) -> Self {
        let mut remove = Self::unchecked(spec).remove;
        if remove.is_empty() {
            let names = headers.keys().map(ToString::to_string);
            remove.extend(names.filter(|name| {
                !name.starts_with("content-")
                    && !["date", "server", "set-cookie", HEADERS_TO_REMOVE].contains(&name.as_str())
            }));
        }
        let add = headers
            .iter()
            .filter(|(name, _)| remove.iter().any(|removed| removed == name.as_str()));
        let add = add.map(|(name, value)| (name.clone(), value.clone())).collect();
        let lists = headers.get_all(HEADERS_TO_REMOVE).iter().filter_map(|list| list.to_str().ok());
        remove.extend(lists.flat_map(|list| list.split(',')).map(|name| name.trim().to_owned()));
        // a renewed session is lost unless the client gets it
        let mut for_client = ClientHeaderEdits::default();
        for cookie in headers.get_all(SET_COOKIE) {
            for_client.push(SET_COOKIE, cookie.clone(), HeaderAction::Append);
        }
        Self { remove, add, query: QueryEdits::default(), for_client }
    }

    /// The new path and query, if the server changes those of `uri`.
    pub(crate) fn target(&self, uri: &Uri) -> Option<PathAndQuery> {
        self.query.apply(uri)
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        tracing::debug!(names = ?self.remove, "replacing the authorization server's headers");
        // applications may read `_` as `-`
        let canonical = |name: &str| name.to_ascii_lowercase().replace('_', "-");
        let removed: Vec<_> = self.remove.iter().map(|name| canonical(name)).collect();
        let names = headers.keys().filter(|name| removed.contains(&canonical(name.as_str())));
        for name in names.filter(|name| is_editable(name)).cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
        for (name, value) in self.add.iter().filter(|(name, _)| is_editable(name)) {
            headers.append(name, value.clone());
        }
    }
}

fn is_listed(list: &[HeaderKey], name: &HeaderName) -> bool {
    list.iter().any(|listed| listed.as_str().eq_ignore_ascii_case(name.as_str()))
}

/// The others frame the message, or belong to the mesh.
fn is_editable(name: &HeaderName) -> bool {
    name.as_str().parse::<EditableHeader>().is_ok()
}

/// The server's own response, such as a redirect to a login page. It never looks like a success.
fn denied(
    spec: &ExternalAuth,
    status: StatusCode,
    headers: &HeaderMap,
    body: Bytes,
) -> LocalResponse {
    let server = &spec.backend_ref.name;
    let mut text = format!("the authorization server {server} responded with {status}");
    if spec.protocol == AuthProtocol::Http && status.is_success() {
        text.push_str(", but only 200 allows a request");
    }
    let headers = headers.iter().filter(|(name, _)| is_editable(name));
    LocalResponse {
        status: Some(status).filter(|status| status.as_u16() >= 300),
        headers: headers.map(|(name, value)| (name.clone(), value.clone())).collect(),
        body: Some(body),
        ..LocalResponse::new(ReasonCode::AuthDenied, &text)
    }
}

/// The response if the server has made no decision.
pub(crate) fn unavailable(spec: &ExternalAuth, cause: &dyn Display) -> LocalResponse {
    let text = format!("the authorization server {} failed: {cause}", spec.backend_ref.name);
    LocalResponse::new(ReasonCode::AuthUnavailable, &text)
}
