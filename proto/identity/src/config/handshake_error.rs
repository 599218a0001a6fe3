//! Wraps a [`VerifyError`] in a rustls error and extracts it again.
//!
//! QUIC sends the text of a handshake error to the unauthenticated peer. That text therefore covers
//! only what the peer presented and why it was refused. [`explain_handshake_error`] recovers the
//! full cause.

use crate::VerifyError;
use crate::timestamp::{from_tls, to_tls as tls_time};
use crate::verify::{expired_text, not_yet_valid_text};
use rustls::{CertificateError, Error, OtherError};
use std::fmt;
use std::sync::Arc;

/// The cause inside a rustls error. `Debug` is redacted like `Display`, because rustls prints the
/// `Debug` form.
#[derive(thiserror::Error)]
#[error("{}: {}", .0.reason(), .0.peer_message())]
struct HandshakeRefusal(VerifyError);

impl fmt::Debug for HandshakeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Converts to the rustls error with the best matching alert. Where that error cannot hold the
/// cause, keeping the cause takes priority.
pub(super) fn to_tls(error: VerifyError) -> Error {
    let error = match error {
        VerifyError::Expired { not_after, now, .. } => {
            CertificateError::ExpiredContext { time: tls_time(now), not_after: tls_time(not_after) }
        }
        VerifyError::NotYetValid { not_before, now, .. } => CertificateError::NotValidYetContext {
            time: tls_time(now),
            not_before: tls_time(not_before),
        },
        other => CertificateError::Other(OtherError(Arc::new(HandshakeRefusal(other)))),
    };
    Error::InvalidCertificate(error)
}

/// Extracts the cause of a failed mesh handshake. Expired and not-yet-valid certificates yield
/// `None`, because their rustls errors keep only the times.
pub fn verify_error(error: &Error) -> Option<&VerifyError> {
    match error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) => {
            cause.downcast_ref::<HandshakeRefusal>().map(|verify_error| &verify_error.0)
        }
        _ => None,
    }
}

/// The full [`VerifyError`] text of a failed mesh handshake, for the operator. Never send it to the
/// peer. `None` if the peer's certificate was not the cause.
pub fn explain_handshake_error(error: &Error) -> Option<String> {
    match error {
        Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            Some(expired_text("", from_tls(*not_after), from_tls(*time)))
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before }) => {
            Some(not_yet_valid_text("", from_tls(*not_before), from_tls(*time)))
        }
        Error::NoCertificatesPresented => Some(VerifyError::NoCertificate.to_string()),
        other => verify_error(other).map(ToString::to_string),
    }
}
