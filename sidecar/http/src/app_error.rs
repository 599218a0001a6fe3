//! Errors of messages from and to applications, for both HTTP versions.

use h2::Reason;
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
    /// The request body, if the application certainly did not process the request.
    pub unprocessed: Option<B>,
}

impl AppError {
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

impl ResetCode for AppError {
    fn reset_code(&self) -> u32 {
        self.reset().unwrap_or(Reason::INTERNAL_ERROR.into())
    }
}

/// A body error that maps to an HTTP/2 reset code.
pub trait ResetCode {
    /// The error code (RFC 9113 section 7).
    fn reset_code(&self) -> u32 {
        Reason::INTERNAL_ERROR.into()
    }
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
    pub fn reason(self) -> &'static str {
        match self {
            Self::TooManyHeaders | Self::TooLong => "head-too-large",
            Self::Syntax(_) => "bad-request",
            Self::Coding => "unknown-coding",
            Self::Timeout => "header-timeout",
        }
    }
}
