//! The responses that the client's sidecar generates for a request that failed or was denied.

use super::exchange::{ReceivedResponse, RequestRemainder};
use super::response_body::ProxyResponseBody;
use crate::access_log::AccessLogEntry;
use crate::first_bytes::{DetectedProtocol, is_http2, sniff};
use crate::local_response::{ErrorFormat, LocalResponse, denial_prefix};
use crate::outbound::AcceptedConnection;
use crate::outbound::error::OutboundError;
use crate::outbound::protocol_detection::LATE_REQUEST_TIMEOUT;
use causeway_http::{
    AppBody, Http2Limits, HttpRefusal, RefusingHop, ResetStream, serve_http1, serve_http2,
};
use causeway_model::ReasonCode;
use causeway_runtime::memory::unread_bytes;
use causeway_wire::CloseCode;
use http::header::{CONNECTION, SET_COOKIE};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Limited};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Maximum size of a denial's text, in bytes.
const MAX_DENIAL_BYTES: usize = 8 * 1024;
/// Time allowed for that text after the response head.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to a request that no endpoint responded to.
pub(super) fn failure_response(
    failure: &OutboundError,
    format: ErrorFormat,
    access: AccessLogEntry,
) -> Response<ProxyResponseBody> {
    let hop = match failure {
        OutboundError::Refused { .. }
        | OutboundError::Undelivered { .. }
        | OutboundError::ResetStream { .. } => RefusingHop::Server,
        _ => RefusingHop::Client,
    };
    let mut response = refuse_request(failure.reason(), failure.to_string(), hop, format, access);
    if let OutboundError::ResetStream { code, .. } = failure {
        response.extensions_mut().insert(ResetStream(*code));
    }
    response
}

/// The response to an HTTP/1.1 request whose body is malformed or incomplete.
pub(super) fn invalid_body_response(
    error: &str,
    format: ErrorFormat,
    access: AccessLogEntry,
) -> Response<ProxyResponseBody> {
    let text = format!("invalid request body: {error}");
    let mut response =
        refuse_request(ReasonCode::BadRequest, text, RefusingHop::Client, format, access);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The response if the server's sidecar has denied the request. It keeps the cookies that an
/// authorization server has renewed before that.
pub(super) async fn denial_response(
    received: ReceivedResponse,
    format: ErrorFormat,
    mut access: AccessLogEntry,
) -> Response<ProxyResponseBody> {
    access.record_peer_response(&received.head);
    let cookies: Vec<_> = received.head.headers.get_all(SET_COOKIE).iter().cloned().collect();
    let text = read_denial_text(received).await;
    let mut response =
        refuse_request(ReasonCode::Denied, text, RefusingHop::Server, format, access);
    response.headers_mut().extend(cookies.into_iter().map(|cookie| (SET_COOKIE, cookie)));
    response
}

/// Logs that `hop` refused a request, and builds the response.
pub(super) fn refuse_request(
    reason: ReasonCode,
    text: String,
    hop: RefusingHop,
    format: ErrorFormat,
    mut access: AccessLogEntry,
) -> Response<ProxyResponseBody> {
    let refusal = HttpRefusal { reason, text };
    access.record_refusal(&refusal, hop);
    refusal_response(&refusal, hop, format)
}

/// Builds the local response for `refusal`.
fn refusal_response(
    refusal: &HttpRefusal,
    hop: RefusingHop,
    format: ErrorFormat,
) -> Response<ProxyResponseBody> {
    let (status, headers, text) = refusal.to_response(hop, format == ErrorFormat::Grpc);
    let mut response = Response::new(ProxyResponseBody::local(text));
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    response
}

impl LocalResponse {
    /// Builds the response and records it in `access`.
    pub(super) fn into_response(
        self,
        format: ErrorFormat,
        access: &mut AccessLogEntry,
    ) -> Response<ProxyResponseBody> {
        let (status, headers, text) = self.into_parts(RefusingHop::Client, format, access);
        let mut response = Response::new(ProxyResponseBody::local(text));
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        response
    }
}

/// Reads the text of a denial response.
async fn read_denial_text(received: ReceivedResponse) -> String {
    let ReceivedResponse { head, reader, lease: _lease, rest, .. } = received;
    drop(received.guards);
    if let RequestRemainder::Writer(mut writer) = rest {
        writer.finish();
    }
    let body = Limited::new(reader.body(&head.headers, head.empty), MAX_DENIAL_BYTES);
    let collected = timeout(DENIAL_TIMEOUT, body.collect())
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .inspect_err(|error| {
            tracing::debug!(%error, "cannot read why the server refused");
        })
        .ok();
    let text = collected.and_then(|collected| String::from_utf8(collected.to_bytes().into()).ok());
    let text = text.as_deref().and_then(|text| text.strip_prefix(&denial_prefix()));
    text.unwrap_or(CloseCode::Denied.meaning()).trim_end().to_owned()
}

/// Refuses a connection that has no route. An HTTP client gets the reason in a response.
pub(in crate::outbound) async fn refuse_with_response(
    mut accepted: AcceptedConnection,
    failure: &OutboundError,
) {
    let protocol = timeout(LATE_REQUEST_TIMEOUT, sniff(&accepted.tcp)).await;
    if !matches!(protocol, Ok(Ok(DetectedProtocol::Http))) {
        return accepted.refuse(failure);
    }
    accepted.access.record_failure(failure.reason(), failure);
    let refusal = HttpRefusal { reason: failure.reason(), text: failure.to_string() };
    let responded = CancellationToken::new();
    let respond = |request: Request<AppBody>| {
        responded.cancel();
        let format = ErrorFormat::for_request(request.headers());
        std::future::ready(refusal_response(&refusal, RefusingHop::Client, format))
    };
    let tcp = accepted.tcp;
    let stop = pin!(responded.cancelled());
    let served = async {
        if is_http2(&tcp).await {
            drop(
                serve_http2(tcp, unread_bytes, Http2Limits::APPLICATION, stop, |request, _| {
                    respond(request)
                })
                .await,
            );
        } else {
            serve_http1(Arc::new(tcp).into(), stop, |request, _| respond(request)).await;
        }
    };
    // the failure is logged, whether or not the client reads it
    let _ = timeout(DENIAL_TIMEOUT, served).await;
}
