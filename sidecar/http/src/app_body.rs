//! What applications send, whichever version of HTTP they speak: the bodies of their messages, and why there is none.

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

/// Why an application's message ended early, or there is none.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// The connection of HTTP/1.1 failed.
    #[error(transparent)]
    Http1(#[from] io::Error),
    /// The message is none of HTTP/1.1.
    #[error("the response cannot be read: {0}")]
    Invalid(#[from] Http1ParseError),
    /// What h2 says of HTTP/2.
    #[error(transparent)]
    Http2(#[from] h2::Error),
    /// The request was cut short.
    #[error("the request was cut short")]
    RequestTruncated,
}

/// A request that an application did not answer.
#[derive(Debug)]
pub struct SendRequestError<B> {
    /// Why.
    pub error: AppError,
    /// The request's body, if the application certainly did nothing with the request.
    pub unprocessed: Option<B>,
}

impl AppError {
    /// The code by which the application reset the stream of HTTP/2, if it did.
    pub fn reset(&self) -> Option<u32> {
        match self {
            Self::Http2(error) if error.is_reset() && error.is_remote() => error.reason().map(u32::from),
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
