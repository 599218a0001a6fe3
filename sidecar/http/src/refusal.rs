//! Error responses that the mesh generates: a status, a documented reason, the hop and a
//! human-readable text.

use crate::headers::{HOP, REASON};
use bytes::Bytes;
use causeway_model::ReasonCode;
use causeway_wire::CloseCode;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::fmt::Write;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
/// The gRPC status on which clients retry.
const UNAVAILABLE: u16 = 14;
/// The challenge for an invalid token (RFC 6750 section 3).
const INVALID_TOKEN: HeaderValue = HeaderValue::from_static("Bearer error=\"invalid_token\"");

/// The reason in a response that the mesh generated, if this release knows it.
pub fn refusal_reason(headers: &HeaderMap) -> Option<ReasonCode> {
    ReasonCode::from_text(headers.get(REASON)?.to_str().ok()?)
}

/// Whether a response with `headers` reports a rate limit.
pub fn is_rate_limited(headers: &HeaderMap) -> bool {
    refusal_reason(headers) == Some(ReasonCode::RateLimited)
}

/// Whether a response with `headers` reports a denial by access policies.
pub fn is_denied(headers: &HeaderMap) -> bool {
    refusal_reason(headers) == Some(ReasonCode::Denied)
}

/// Response extension: close the HTTP/1.1 connection or reset the HTTP/2 stream instead of
/// responding. The client decides whether to repeat its request (RFC 9112 section 9.3.1).
#[derive(Clone, Copy, Debug)]
pub struct WithholdResponse;

/// The part of the mesh that generates a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusingHop {
    /// The client's sidecar.
    Client,
    /// The server's sidecar.
    Server,
}

impl RefusingHop {
    /// The header value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client-sidecar",
            Self::Server => "server-sidecar",
        }
    }
}

/// Why the mesh responded instead of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRefusal {
    /// The machine-readable reason.
    pub reason: ReasonCode,
    /// The human-readable text. It omits details meant only for the other side's operator.
    pub text: String,
}

impl HttpRefusal {
    /// The HTTP status for the reason.
    pub fn status(&self) -> StatusCode {
        let status = match CloseCode::from_reason(self.reason) {
            Some(
                CloseCode::Denied
                | CloseCode::NotExported
                | CloseCode::NotAWorkload
                | CloseCode::Revoked,
            ) => 403,
            Some(CloseCode::DeadlineExceeded | CloseCode::UpstreamTimeout) => 504,
            Some(
                CloseCode::Overloaded
                | CloseCode::Draining
                | CloseCode::GoingAway
                | CloseCode::InstanceGone
                | CloseCode::ServiceUnknown
                | CloseCode::PortUnknown
                | CloseCode::UpstreamRefused
                | CloseCode::UpstreamUnreachable,
            ) => 503,
            Some(_) => 502,
            None => match self.reason {
                ReasonCode::BadRequest | ReasonCode::BadPath => 400,
                ReasonCode::InvalidToken => 401,
                ReasonCode::AuthDenied | ReasonCode::EgressDenied => 403,
                ReasonCode::NoRoute => 404,
                ReasonCode::BodyTooLarge => 413,
                ReasonCode::Misdirected => 421,
                ReasonCode::RateLimited => 429,
                ReasonCode::HeaderTimeout => 408,
                ReasonCode::HeadTooLarge => 431,
                ReasonCode::UnknownCoding => 501,
                ReasonCode::ConnectTimeout | ReasonCode::TimedOut | ReasonCode::RequestTimeout => {
                    504
                }
                ReasonCode::UpstreamClosed
                | ReasonCode::UpstreamInvalid
                | ReasonCode::StreamClosed
                | ReasonCode::StreamReset
                | ReasonCode::RewriteFailed => 502,
                _ => 503,
            },
        };
        StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY)
    }

    /// The gRPC status. A call that never reached an application is retryable, even after a
    /// timeout.
    pub fn grpc_status(&self) -> u16 {
        let unreached =
            [ReasonCode::ConnectTimeout, ReasonCode::TimedOut, ReasonCode::UpstreamTimeout];
        if unreached.contains(&self.reason) { UNAVAILABLE } else { grpc_status(self.status()) }
    }

    /// Builds the response that `hop` sends. A gRPC response always has HTTP status 200.
    pub fn to_response(&self, hop: RefusingHop, grpc: bool) -> (StatusCode, HeaderMap, Bytes) {
        let status = self.status();
        let mut headers = HeaderMap::with_capacity(8);
        headers.insert(REASON, HeaderValue::from_static(self.reason.as_str()));
        headers.insert(HOP, HeaderValue::from_static(hop.as_str()));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, INVALID_TOKEN);
        }
        if grpc {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            self.write_grpc_status(&mut headers);
            return (StatusCode::OK, headers, Bytes::new());
        }
        let text = Bytes::from(format!("{}: {}\n", self.reason, self.text));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert(CONTENT_LENGTH, text.len().into());
        (status, headers, text)
    }

    /// Adds the fields that end a gRPC call to a head or to trailers.
    pub(crate) fn write_grpc_status(&self, fields: &mut HeaderMap) {
        fields.insert(GRPC_STATUS, self.grpc_status().into());
        if let Ok(message) = HeaderValue::from_str(&percent_encoded(&self.text)) {
            fields.insert(GRPC_MESSAGE, message);
        }
    }
}

/// Maps an HTTP status to a gRPC status, following the gRPC project's table for intermediaries. 429
/// becomes `RESOURCE_EXHAUSTED`, because clients retry `UNAVAILABLE` immediately, and 504 becomes
/// `DEADLINE_EXCEEDED`.
fn grpc_status(status: StatusCode) -> u16 {
    match status.as_u16() {
        400 | 431 => 13,
        401 => 16,
        403 => 7,
        404 => 12,
        413 | 429 => 8,
        504 => 4,
        _ => UNAVAILABLE,
    }
}

/// Percent-encodes a text for `grpc-message`: the percent sign and everything but printable ASCII.
fn percent_encoded(text: &str) -> String {
    text.bytes().fold(String::with_capacity(text.len()), |mut out, byte| {
        match byte {
            b'%' => out.push_str("%25"),
            b' '..=b'~' => out.push(byte.into()),
            // Writing to a string cannot fail.
            _ => drop(write!(out, "%{byte:02X}")),
        }
        out
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(reason: &'static str) -> HttpRefusal {
        HttpRefusal {
            reason: ReasonCode::from_text(reason).unwrap(),
            text: "100 % gone, \u{e9}".to_owned(),
        }
    }

    #[test]
    fn the_status_identifies_the_side_at_fault() {
        for (reason, status, grpc) in [
            ("denied", 403, "7"),
            ("not-exported", 403, "7"),
            ("deadline-exceeded", 504, "4"),
            ("connect-timeout", 504, "14"),
            ("upstream-timeout", 504, "14"),
            ("no-endpoint", 503, "14"),
            ("overloaded", 503, "14"),
            ("protocol-violation", 502, "14"),
            ("upstream-closed", 502, "14"),
            ("bad-request", 400, "13"),
            ("invalid-token", 401, "16"),
            ("no-route", 404, "12"),
            ("rate-limited", 429, "8"),
            ("request-timeout", 504, "4"),
        ] {
            let (got, headers, text) = refusal(reason).to_response(RefusingHop::Server, false);
            assert_eq!(
                (got.as_u16(), &headers[REASON], &headers[HOP]),
                (status, &reason.parse().unwrap(), &"server-sidecar".parse().unwrap())
            );
            assert_eq!(headers[CONTENT_LENGTH], text.len().to_string());
            assert_eq!(headers.contains_key(WWW_AUTHENTICATE), status == 401);
            let (got, headers, _) = refusal(reason).to_response(RefusingHop::Client, true);
            assert_eq!(
                (got.as_u16(), headers[GRPC_STATUS].to_str().unwrap()),
                (200, grpc),
                "{reason}"
            );
            assert_eq!(headers[GRPC_MESSAGE], "100 %25 gone, %C3%A9");
        }
    }
}
