//! The body of an application's message, for both HTTP versions.

use crate::app_error::AppError;
use crate::{http1, http2};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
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
