//! Body and error types for application messages, for both HTTP versions.

use crate::http1::{self, Http1ParseError};
use crate::http2::{self, ResetCode};
use bytes::Bytes;
use h2::Reason;
use hyper::body::{Body, Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The body of a message that an application sends.
#[derive(Debug)]
pub enum AppBody {
    /// Over HTTP/1.1.
    Http1(http1::Http1Body),
    /// Over HTTP/2.
    Http2(http2::Http2Body),
}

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

impl From<http1::Http1Body> for AppBody {
    fn from(body: http1::Http1Body) -> Self {
        Self::Http1(body)
    }
}

impl From<http2::Http2Body> for AppBody {
    fn from(body: http2::Http2Body) -> Self {
        Self::Http2(body)
    }
}

impl Body for AppBody {
    type Data = Bytes;
    type Error = AppError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AppError>>> {
        match &mut *self {
            Self::Http1(body) => Pin::new(body).poll_frame(cx).map_err(AppError::Http1),
            Self::Http2(body) => Pin::new(body).poll_frame(cx).map_err(AppError::Http2),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Http1(body) => body.size_hint(),
            Self::Http2(body) => body.size_hint(),
        }
    }
}
