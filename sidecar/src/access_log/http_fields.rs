//! What is recorded of an HTTP request and its response.

use super::request_wait::RequestWait;
use crate::load_balancing::{refusal_outcome, status_outcome};
use causeway_balance::{CallOutcome, OperationKey};
use causeway_http::{HttpRefusal, REASON, RefusingHop, RequestHead, content_length, is_grpc};
use causeway_model::{MaybeKnown, ReasonCode, ServiceName};
use http::header::{HOST, REFERER, UPGRADE, USER_AGENT};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Version};
use std::time::Duration;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The recorded fields of an HTTP request.
#[derive(Clone, Debug, Default)]
pub(crate) struct HttpLogFields {
    pub(super) method: Method,
    pub(super) version: Version,
    pub(super) host: Option<String>,
    /// Excludes the query, which may contain secrets.
    pub(super) path: String,
    pub(super) is_grpc: bool,
    /// Whether it asks for a WebSocket or another connection.
    pub(crate) is_tunnel: bool,
    /// `Referer` and `User-Agent`, if the log format has them.
    pub(super) origin: Option<Box<[Option<HeaderValue>; 2]>>,
    pub(super) status: Option<StatusCode>,
    pub(super) grpc_status: Option<u8>,
    /// The hop that generated the response, if the mesh did.
    pub(super) hop: Option<RefusingHop>,
    /// The reason in a response that the server's sidecar generated (outbound only).
    pub(super) peer_refusal: Option<MaybeKnown<ReasonCode>>,
    /// Time until the last attempt was sent to the peer or the application.
    pub(super) sent_after: Option<Duration>,
    /// Time until the response head.
    pub(super) response_time: Option<Duration>,
    /// Whether the server broke off its response.
    pub(super) is_aborted_by_server: bool,
    /// The service that the caller named, if it has routes.
    pub(crate) routed_service: Option<ServiceName>,
    pub(crate) wait: RequestWait,
}

impl HttpLogFields {
    /// Fields of a request from the application.
    pub(crate) fn from_request<B>(request: &Request<B>) -> Self {
        let host = request.uri().authority().map(Authority::as_str);
        let host = host.or_else(|| request.headers().get(HOST)?.to_str().ok()).map(str::to_owned);
        let method = request.method().clone();
        let version = request.version();
        Self { method, version, host, path: request.uri().path().to_owned(), ..Self::default() }
    }

    /// Fields of a request head from a peer.
    pub(crate) fn from_head(head: &RequestHead) -> Self {
        let host = head.authority.as_ref().map(|authority| authority.as_str().to_owned());
        let path = head.path.as_ref().map_or("", PathAndQuery::path).to_owned();
        Self { method: head.method.clone(), version: head.version, host, path, ..Self::default() }
    }

    /// Reads the request's headers.
    pub(super) fn read_request(&mut self, headers: &HeaderMap, with_origin: bool) {
        self.is_grpc = is_grpc(headers);
        self.is_tunnel = self.method == Method::CONNECT || headers.contains_key(UPGRADE);
        let origin = || Box::new([REFERER, USER_AGENT].map(|name| headers.get(name).cloned()));
        self.origin = with_origin.then(origin);
    }

    /// Reads a response head, which replaces that of an earlier attempt.
    pub(super) fn read_response(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.status = Some(status);
        self.wait.end(self.is_grpc);
        self.wait.length = if self.method == Method::HEAD { None } else { content_length(headers) };
        self.grpc_status = if self.is_grpc { grpc_status(headers) } else { None };
        let may_be_refusal = !status.is_success() || self.grpc_status.is_some();
        let reason = if may_be_refusal { headers.get(REASON) } else { None };
        self.peer_refusal = reason.map(|reason| reason.to_str().unwrap_or_default().into());
    }

    /// Records a response that the mesh generated.
    pub(super) fn read_refusal(&mut self, refusal: &HttpRefusal, hop: RefusingHop) {
        self.wait.end(self.is_grpc);
        self.status = Some(refusal.status());
        self.hop = Some(hop);
        self.peer_refusal = None;
        self.grpc_status =
            if self.is_grpc { u8::try_from(refusal.grpc_status()).ok() } else { None };
    }

    /// Sets the gRPC status from the trailers, if they have one.
    pub(super) fn set_trailer_status(&mut self, status: Option<u8>) {
        if self.is_grpc && status.is_some() {
            self.grpc_status = status;
        }
    }

    pub(crate) fn operation(&self) -> OperationKey {
        OperationKey::of_request(self.method.as_str(), &self.path)
    }

    /// What the response so far says about the endpoint.
    pub(crate) fn outcome(&self) -> CallOutcome {
        match &self.peer_refusal {
            Some(reason) => refusal_outcome(reason.known()),
            None => status_outcome(self.status_code(), self.grpc_status),
        }
    }

    /// The status as a number.
    pub(super) fn status_code(&self) -> Option<u16> {
        self.status.map(|status| status.as_u16())
    }
}

/// The `grpc-status` in a head or in trailers.
pub(crate) fn grpc_status(headers: &HeaderMap) -> Option<u8> {
    headers.get(GRPC_STATUS)?.to_str().ok()?.parse().ok()
}
