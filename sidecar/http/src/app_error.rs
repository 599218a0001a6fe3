//! Errors of messages from and to applications, for both HTTP versions.

use causeway_model::ReasonCode;
use std::io;

/// Why an application's message is missing or incomplete.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// The HTTP/1.1 connection failed.
    #[error(transparent)]
    Http1(#[from] io::Error),
    /// The response is not valid HTTP/1.1.
    #[error("invalid response: {0}")]
    Invalid(#[from] Http1ParseError),
    /// An HTTP/2 error.
    #[error(transparent)]
    Http2(#[from] h2::Error),
    /// The request body failed or had the wrong length.
    #[error("the request was truncated")]
    RequestTruncated,
}

/// A request that got no response from the application.
#[derive(Debug)]
pub struct SendRequestError<B> {
    /// The cause.
    pub error: AppError,
    /// What is known about the request's fate.
    pub delivery: Delivery,
    /// The request body, which may be partly read.
    pub body: B,
}

/// Whether the application has processed a request that it has not responded to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It certainly has not.
    Unprocessed,
    /// It has reset its HTTP/1.1 connection before the first byte of a response. Closing with the
    /// request unread does that, but so does aborting after processing it.
    ConnectionReset,
    /// It may have.
    Unknown,
}

impl AppError {
    /// Whether an HTTP/1.1 connection was closed normally, but before the end of the message.
    pub fn is_early_close(&self) -> bool {
        matches!(self, Self::Http1(error) if error.kind() == io::ErrorKind::UnexpectedEof)
    }

    /// The HTTP/2 error code, if the application reset the stream.
    pub fn reset(&self) -> Option<u32> {
        match self {
            Self::Http2(error) if error.is_reset() && error.is_remote() => {
                error.reason().map(u32::from)
            }
            _ => None,
        }
    }
}

impl ResponseBodyError for AppError {
    fn abort_cause(&self) -> ResponseAbortCause {
        match self.reset() {
            Some(code) => ResponseAbortCause::Reset(code),
            None => ResponseAbortCause::Interrupted(ReasonCode::UpstreamClosed),
        }
    }
}

/// An error of a response body that an HTTP/2 client must learn of.
pub trait ResponseBodyError {
    /// What to tell the client.
    fn abort_cause(&self) -> ResponseAbortCause;
}

/// Why a response ends after its head, but before the end of its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseAbortCause {
    /// The application reset it with this error code (RFC 9113 section 7).
    Reset(u32),
    /// A connection has ended, or the mesh has ended the call.
    Interrupted(ReasonCode),
}

/// Why a message cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Http1ParseError {
    /// It has too many headers.
    #[error("more than 256 headers")]
    TooManyHeaders,
    /// Its head is too long.
    #[error("the headers are longer than 64 KiB")]
    TooLong,
    /// It is not valid HTTP.
    #[error("{0}")]
    Syntax(&'static str),
    /// It has an unknown transfer coding.
    #[error("unknown transfer coding")]
    Coding,
    /// Its head did not arrive in time.
    #[error("timed out waiting for the headers")]
    Timeout,
}

impl Http1ParseError {
    /// The stable reason for logs, metrics and responses.
    pub fn reason(self) -> ReasonCode {
        match self {
            Self::TooManyHeaders | Self::TooLong => ReasonCode::HeadTooLarge,
            Self::Syntax(_) => ReasonCode::BadRequest,
            Self::Coding => ReasonCode::UnknownCoding,
            Self::Timeout => ReasonCode::HeaderTimeout,
        }
    }
}
