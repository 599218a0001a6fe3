//! The responses that the client's sidecar generates for a request that failed or was denied.

use super::exchange::{ProxyResponseBody, ReceivedResponse, RequestRemainder};
use crate::access_log::{AccessLogEntry, grpc_status};
use crate::local_response::{ErrorFormat, LocalResponse, denial_prefix};
use crate::outbound::error::OutboundError;
use causeway_http::{HttpRefusal, RefusingHop, ResetStream};
use causeway_wire::CloseCode;
use http::Response;
use http_body_util::{BodyExt, Limited};
use std::time::Duration;
use tokio::time::timeout;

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

/// Logs that `hop` refused a request, and builds the response.
pub(super) fn refuse_request(
    reason: &'static str,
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
        access.record_refusal(&self.refusal, RefusingHop::Client);
        let mut response = refusal_response(&self.refusal, RefusingHop::Client, format);
        // gRPC responses always use status 200
        if let Some(status) =
            self.status.filter(|status| format == ErrorFormat::Http || status.is_redirection())
        {
            *response.status_mut() = status;
            access.set_status(status);
        }
        for (name, value) in self.headers {
            response.headers_mut().insert(name, value);
        }
        // an injected fault may have replaced the status
        access.record_trailer_status(grpc_status(response.headers()));
        response
    }
}

/// Reads the text of a denial response.
pub(super) async fn read_denial_text(received: ReceivedResponse) -> String {
    let ReceivedResponse { head, reader, lease: _lease, rest, .. } = received;
    drop(received.guards);
    if let RequestRemainder::Writer(mut writer) = rest {
        writer.finish();
    }
    let body = Limited::new(reader.body(&head.headers, head.empty), MAX_DENIAL_BYTES);
    let collected = timeout(DENIAL_TIMEOUT, body.collect()).await.ok().and_then(Result::ok);
    let text = collected.and_then(|collected| String::from_utf8(collected.to_bytes().into()).ok());
    let text = text.as_deref().and_then(|text| text.strip_prefix(&denial_prefix()));
    text.unwrap_or(CloseCode::Denied.meaning()).trim_end().to_owned()
}
