//! Why a connection was closed, as a stable reason code and as text for operators.

use causeway_model::ReasonCode;
use causeway_wire::CloseCode;
use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;

/// Maximum length of a peer's close reason in messages, in bytes.
const MAX_REASON_LEN: usize = 256;

/// A TLS handshake that one side refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsRefusal {
    /// This side refused the peer.
    Local(TlsRefusalCause),
    /// The peer refused this side.
    ByPeer(TlsRefusalCause),
}

/// Why a TLS handshake was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsRefusalCause {
    /// There is no bundle for the certificate's trust domain.
    UnknownTrustDomain,
    /// No root of its trust domain signed the certificate.
    BadSignature,
    /// The certificate has expired or is not valid yet.
    CertificateTime,
    /// The certificate or its signer is revoked.
    Revoked,
    /// Any other cause.
    Other,
}

/// The stable reason code for a closed connection. Uses the application close code if there is one.
pub fn close_reason(error: &ConnectionError) -> ReasonCode {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            CloseCode::from_code(close.error_code.into_inner())
                .map_or(ReasonCode::ClosedByPeer, CloseCode::reason)
        }
        ConnectionError::ConnectionClosed(close) => transport_reason(close.error_code),
        ConnectionError::TransportError(error) => transport_reason(error.code),
        ConnectionError::VersionMismatch => ReasonCode::VersionMismatch,
        ConnectionError::Reset => ReasonCode::Reset,
        ConnectionError::TimedOut => ReasonCode::TimedOut,
        ConnectionError::LocallyClosed => ReasonCode::LocallyClosed,
        ConnectionError::CidsExhausted => ReasonCode::CidsExhausted,
    }
}

fn transport_reason(code: TransportErrorCode) -> ReasonCode {
    match code {
        code if alert(code).is_some() => ReasonCode::TlsFailed,
        TransportErrorCode::CONNECTION_REFUSED => ReasonCode::ConnectionRefused,
        TransportErrorCode::NO_ERROR | TransportErrorCode::APPLICATION_ERROR => {
            ReasonCode::ClosedByPeer
        }
        _ => ReasonCode::QuicError,
    }
}

/// Whether the peer closed the connection because our certificate is revoked, by close code or by
/// TLS alert. A client receives that alert only after its own handshake has completed.
pub fn is_revoked_close(error: &ConnectionError) -> bool {
    close_reason(error) == ReasonCode::Revoked
        || tls_refusal(error) == Some(TlsRefusal::ByPeer(TlsRefusalCause::Revoked))
}

/// Whether the peer refused the connection before the handshake, as an overloaded gateway does.
pub fn is_refused_handshake(error: &ConnectionError) -> bool {
    let refused = TransportErrorCode::CONNECTION_REFUSED;
    matches!(error, ConnectionError::ConnectionClosed(close) if close.error_code == refused)
}

/// Which side refused the TLS handshake and why. `None` if `error` is not a TLS alert.
pub fn tls_refusal(error: &ConnectionError) -> Option<TlsRefusal> {
    match error {
        ConnectionError::ConnectionClosed(close) => {
            let phrase = String::from_utf8_lossy(&close.reason);
            refusal_cause(close.error_code, &phrase).map(TlsRefusal::ByPeer)
        }
        ConnectionError::TransportError(error) => {
            refusal_cause(error.code, &error.reason).map(TlsRefusal::Local)
        }
        _ => None,
    }
}

/// Decodes a TLS alert. Most causes share one alert, so every release starts the reason phrase with
/// the code of `VerifyError::reason`.
fn refusal_cause(code: TransportErrorCode, phrase: &str) -> Option<TlsRefusalCause> {
    let reason = strip_rustls_wrapper(phrase)
        .split_once(": ")
        .and_then(|(reason, _)| ReasonCode::from_text(reason));
    Some(match (AlertDescription::from(alert_number(code)?), reason) {
        (AlertDescription::CertificateExpired, _) => TlsRefusalCause::CertificateTime,
        (_, Some(ReasonCode::UnknownTrustDomain)) => TlsRefusalCause::UnknownTrustDomain,
        (_, Some(ReasonCode::BadSignature)) => TlsRefusalCause::BadSignature,
        (_, Some(ReasonCode::Revoked)) => TlsRefusalCause::Revoked,
        _ => TlsRefusalCause::Other,
    })
}

/// Whether a sidecar closed a connection before it read any of its streams.
pub fn is_admission_refusal(error: &ConnectionError) -> bool {
    matches!(
        close_reason(error),
        ReasonCode::TlsFailed
            | ReasonCode::Overloaded
            | ReasonCode::NotAWorkload
            | ReasonCode::HelloTimeout
    )
}

/// Describes for an operator which side closed a connection and why.
pub fn close_reason_text(error: &ConnectionError) -> String {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            let code = close.error_code.into_inner();
            let reason = match CloseCode::from_code(code) {
                None => format!("code {code}"),
                // without a message from the peer, explain the code
                Some(code) if close.reason.is_empty() => code.meaning().to_owned(),
                Some(code) => code.reason().to_string(),
            };
            format!("the peer closed the connection: {reason}{}", reason_suffix(&close.reason))
        }
        _ if is_refused_handshake(error) => {
            "the peer refused the connection: it is overloaded or shutting down".to_owned()
        }
        ConnectionError::ConnectionClosed(close) => match alert(close.error_code) {
            Some(alert) => {
                format!(
                    "the peer refused the TLS handshake with alert {alert}{}",
                    reason_suffix(&close.reason)
                )
            }
            None => {
                format!(
                    "the peer closed the connection with a QUIC error: {}{}",
                    close.error_code,
                    reason_suffix(&close.reason)
                )
            }
        },
        ConnectionError::TransportError(error) => match alert(error.code) {
            Some(alert) => {
                format!(
                    "the TLS handshake failed with alert {alert}{}",
                    reason_suffix(error.reason.as_bytes())
                )
            }
            None => format!(
                "the connection failed with a QUIC error: {}{}",
                error.code,
                reason_suffix(error.reason.as_bytes())
            ),
        },
        ConnectionError::VersionMismatch => "the peer supports no common QUIC version".to_owned(),
        ConnectionError::Reset => "the peer reset the connection, it may have restarted".to_owned(),
        ConnectionError::TimedOut => {
            "the peer did not answer in time: it is down or unreachable".to_owned()
        }
        ConnectionError::LocallyClosed => "the connection was closed locally".to_owned(),
        ConnectionError::CidsExhausted => "no connection id is available".to_owned(),
    }
}

/// The name (RFC 8446) of the TLS alert in a QUIC error code (RFC 9001 section 4.8).
fn alert(code: TransportErrorCode) -> Option<String> {
    let alert = alert_number(code)?;
    Some(match AlertDescription::from(alert) {
        AlertDescription::Unknown(number) => number.to_string(),
        known => format!("{known:?} ({alert})"),
    })
}

fn alert_number(code: TransportErrorCode) -> Option<u8> {
    u8::try_from(u64::from(code).checked_sub(0x100)?).ok()
}

/// Formats a peer's close reason as a log-safe suffix: truncated and without control characters.
fn reason_suffix(text: &[u8]) -> String {
    if text.is_empty() {
        return String::new();
    }
    let shown = String::from_utf8_lossy(&text[..text.len().min(MAX_REASON_LEN)]);
    let shown: String = strip_rustls_wrapper(&shown)
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    format!(": {shown}")
}

/// Strips the type names that rustls wraps around our own certificate errors.
fn strip_rustls_wrapper(text: &str) -> &str {
    let cause = text.strip_prefix("invalid peer certificate: Other(OtherError(");
    cause.map_or(text, |cause| cause.strip_suffix("))").unwrap_or(cause))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quinn::{ApplicationClose, ConnectionClose};

    fn application(code: u32, reason: &'static [u8]) -> ConnectionError {
        ConnectionError::ApplicationClosed(ApplicationClose {
            error_code: code.into(),
            reason: reason.into(),
        })
    }

    #[test]
    fn close_reasons_have_a_code_and_a_text() {
        let refused = |reason: &'static [u8]| {
            ConnectionError::ConnectionClosed(ConnectionClose {
                error_code: TransportErrorCode::crypto(42),
                frame_type: None,
                reason: reason.into(),
            })
        };
        for (error, reason, text) in [
            (
                application(CloseCode::NotLinked.code(), b"no link to phx"),
                "not-linked",
                "the peer closed the connection: not-linked: no link to phx",
            ),
            (
                application(10, b""),
                "superseded",
                "the peer closed the connection: a newer connection replaced this one",
            ),
            (application(999, b""), "closed-by-peer", "the peer closed the connection: code 999"),
            (
                application(0, b"a\nb\x1b[1m"),
                "done",
                "the peer closed the connection: done: a b \
                [1m",
            ),
            (
                refused(b"wrong-identity: not a gateway"),
                "tls-failed",
                "the peer refused the TLS handshake with alert BadCertificate (42): \
                 wrong-identity: not a gateway",
            ),
            (
                refused(
                    b"invalid peer certificate: \
                      Other(OtherError(unknown-trust-domain: phx.mesh (iad)))",
                ),
                "tls-failed",
                "the peer refused the TLS handshake with alert BadCertificate (42): \
                 unknown-trust-domain: phx.mesh (iad)",
            ),
            (
                ConnectionError::TimedOut,
                "timed-out",
                "the peer did not answer in time: it is down or unreachable",
            ),
        ] {
            assert_eq!(
                (close_reason(&error).as_str(), close_reason_text(&error).as_str()),
                (reason, text)
            );
        }
        assert!(close_reason_text(&application(1, &[b'x'; 5000])).len() < 400);
    }
}
