//! Interprets the collector's responses, as the OTLP specification defines them for HTTP and gRPC.

use crate::config::OtlpProtocol;
use bytes::Bytes;
use data_encoding::BASE64_NOPAD;
use http::Response;
use percent_encoding::percent_decode;
use prost::Message;
use std::time::{Duration, SystemTime};

/// CANCELLED, DEADLINE_EXCEEDED, ABORTED, OUT_OF_RANGE, UNAVAILABLE and DATA_LOSS.
const TEMPORARY_GRPC_CODES: [u32; 6] = [1, 4, 10, 11, 14, 15];
/// Only temporary if the collector says when to retry.
const RESOURCE_EXHAUSTED: u32 = 8;
const TEMPORARY_HTTP_CODES: [u16; 4] = [429, 502, 503, 504];

/// Why a request failed as a whole.
#[derive(Debug)]
pub(crate) struct CollectorFailure {
    pub(crate) cause: String,
    /// The minimum delay before a retry. `None` if the request must not be repeated.
    pub(crate) retry_after: Option<Duration>,
}

/// What the collector rejected of a request. Spans and metrics use the same field numbers.
#[derive(Message)]
pub(crate) struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub(crate) rejected: i64,
    /// The reason, or a warning if nothing was rejected.
    #[prost(string, tag = "2")]
    pub(crate) message: String,
}

#[derive(Message)]
struct OtlpResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

/// `google.rpc.Status`
#[derive(Message)]
struct RpcStatus {
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<RpcDetail>,
}

/// `google.protobuf.Any`
#[derive(Message)]
struct RpcDetail {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// `google.rpc.RetryInfo`
#[derive(Message)]
struct RpcRetryInfo {
    #[prost(message, required, tag = "1")]
    delay: RpcDuration,
}

/// `google.protobuf.Duration`
#[derive(Message)]
struct RpcDuration {
    #[prost(uint64, tag = "1")]
    seconds: u64,
    #[prost(uint64, tag = "2")]
    nanos: u64,
}

/// Interprets a `response` whose headers include its trailers.
pub(crate) fn interpret(
    protocol: OtlpProtocol,
    response: &Response<Bytes>,
) -> Result<PartialSuccess, CollectorFailure> {
    let message = match protocol {
        _ if !response.status().is_success() => return Err(http_failure(response)),
        OtlpProtocol::Http => &response.body()[..],
        OtlpProtocol::Grpc => grpc_message(response)?,
    };
    // some receivers confirm with a body that is not OTLP
    Ok(OtlpResponse::decode(message).unwrap_or_default().partial_success.unwrap_or_default())
}

fn http_failure(response: &Response<Bytes>) -> CollectorFailure {
    let status = response.status();
    let message = RpcStatus::decode(&response.body()[..]).unwrap_or_default().message;
    let delay = header(response, "retry-after").and_then(|text| match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok(),
    });
    let is_temporary = TEMPORARY_HTTP_CODES.contains(&status.as_u16());
    CollectorFailure {
        cause: with_message(format!("status {status}"), &message),
        retry_after: is_temporary.then_some(delay.unwrap_or_default()),
    }
}

fn grpc_message(response: &Response<Bytes>) -> Result<&[u8], CollectorFailure> {
    let Some(code) = header(response, "grpc-status").and_then(|code| code.parse().ok()) else {
        let cause = "the response has no gRPC status".to_owned();
        return Err(CollectorFailure { cause, retry_after: None });
    };
    let retry_after = match code {
        // the message follows a compression flag and its length
        0 => return Ok(response.body().get(5..).unwrap_or_default()),
        RESOURCE_EXHAUSTED => grpc_delay(response),
        _ => TEMPORARY_GRPC_CODES.contains(&code).then(|| grpc_delay(response).unwrap_or_default()),
    };
    let message = percent_decode(header(response, "grpc-message").unwrap_or_default().as_bytes());
    let cause = with_message(format!("gRPC status {code}"), &message.decode_utf8_lossy());
    Err(CollectorFailure { cause, retry_after })
}

fn grpc_delay(response: &Response<Bytes>) -> Option<Duration> {
    let encoded = header(response, "grpc-status-details-bin")?.trim_end_matches('=');
    let status = RpcStatus::decode(&BASE64_NOPAD.decode(encoded.as_bytes()).ok()?[..]).ok()?;
    let info = status.details.iter().find(|any| any.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let RpcDuration { seconds, nanos } = RpcRetryInfo::decode(&info.value[..]).ok()?.delay;
    Some(Duration::from_secs(seconds).saturating_add(Duration::from_nanos(nanos)))
}

fn header<'a>(response: &'a Response<Bytes>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

fn with_message(status: String, message: &str) -> String {
    if message.is_empty() { status } else { format!("{status}: {message}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_temporary_failures_are_retried_and_after_the_collectors_delay() {
        let details = b"\x1a\x30\x0a\x28type.googleapis.com/google.rpc.RetryInfo\
            \x12\x04\x0a\x02\x08\x03";
        let details = ("grpc-status-details-bin", &*data_encoding::BASE64.encode(details));
        for (status, headers, seconds) in [
            (429, &[("retry-after", "2")][..], Some(2)),
            (503, &[("retry-after", "Sun, 06 Nov 1994 08:49:37 GMT")], Some(0)),
            (500, &[("retry-after", "2")], None),
            (307, &[], None),
            (200, &[], None),
            (200, &[("grpc-status", "14")], Some(0)),
            (200, &[("grpc-status", "8")], None),
            (200, &[("grpc-status", "8"), details], Some(3)),
            (200, &[("grpc-status", "3"), details], None),
        ] {
            let head = Response::builder().status(status);
            let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
            let outcome = interpret(OtlpProtocol::Grpc, &head.body(Bytes::new()).unwrap());
            let expected = seconds.map(Duration::from_secs);
            assert_eq!(outcome.unwrap_err().retry_after, expected, "{status} {headers:?}");
        }
    }
}
