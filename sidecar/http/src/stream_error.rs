//! Errors of HTTP messages between sidecars.

use crate::app_error::{ResponseAbortCause, ResponseBodyError};
use causeway_model::ReasonCode;
use causeway_transport::{ReadError, WriteError, close_reason};
use causeway_wire::CloseCode;

/// A head that is invalid or cannot be encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HeadError(pub(crate) &'static str);

/// An invalid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpFrameError {
    /// A frame exceeds the limit for its kind.
    #[error("a frame of {length} bytes exceeds the limit of {max}")]
    Length {
        /// Its length.
        length: usize,
        /// The limit.
        max: usize,
    },
    /// The stream ended within a frame.
    #[error("truncated HTTP message from the other sidecar")]
    Truncated,
}

/// Why a message could not be read to its end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageReadError {
    /// The peer reset the stream with a [`CloseCode`], possibly from a newer release.
    #[error(
        "the peer reset the stream: {}",
        CloseCode::from_code(*.0).map_or("unknown code from a newer release", CloseCode::meaning)
    )]
    Reset(u64),
    /// The remote application reset the message with an HTTP/2 error code.
    #[error("the application reset the stream with HTTP/2 error code {0}")]
    ResetStream(u32),
    /// The connection was lost.
    #[error(
        "lost the connection to the other sidecar: {}",
        CloseCode::from_reason(*.0).map_or(ReasonCode::as_str(*.0), CloseCode::meaning)
    )]
    ConnectionLost(ReasonCode),
    /// A frame is invalid.
    #[error(transparent)]
    Frame(#[from] HttpFrameError),
    /// A head or the trailers are invalid.
    #[error("invalid HTTP message from the other sidecar: {0}")]
    Head(#[from] HeadError),
    /// A frame arrived out of order.
    #[error("invalid HTTP message from the other sidecar: {0}")]
    UnexpectedFrame(&'static str),
}

impl MessageReadError {
    /// The stable reason for logs, metrics and responses.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Reset(code) => {
                CloseCode::from_code(*code).map_or(ReasonCode::StreamReset, CloseCode::reason)
            }
            Self::ResetStream(_) => ReasonCode::UpstreamClosed,
            Self::ConnectionLost(reason) => *reason,
            Self::Frame(HttpFrameError::Truncated) => ReasonCode::StreamClosed,
            Self::Frame(_) | Self::Head(_) | Self::UnexpectedFrame(_) => {
                ReasonCode::ProtocolViolation
            }
        }
    }

    /// Whether the application certainly did not process the request (RFC 9113 section 8.7).
    pub fn is_unprocessed(&self) -> bool {
        *self == Self::ResetStream(h2::Reason::REFUSED_STREAM.into())
    }
}

impl ResponseBodyError for MessageReadError {
    fn abort_cause(&self) -> ResponseAbortCause {
        match self {
            Self::ResetStream(code) => ResponseAbortCause::Reset(*code),
            _ => ResponseAbortCause::Interrupted(self.reason()),
        }
    }
}

impl From<ReadError> for MessageReadError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Reset(code) => Self::Reset(code.into_inner()),
            ReadError::ConnectionLost(error) => Self::ConnectionLost(close_reason(&error)),
            _ => Self::ConnectionLost(ReasonCode::StreamClosed),
        }
    }
}

/// Why a message could not be written.
#[derive(Debug, thiserror::Error)]
pub enum MessageWriteError<E> {
    /// The peer stopped reading, with this code.
    #[error("the peer stopped reading")]
    Stopped(u64),
    /// The connection was lost.
    #[error("lost the connection to the other sidecar: {0}")]
    ConnectionLost(ReasonCode),
    /// The body returned an error.
    #[error("the application's message was truncated")]
    Body(E),
    /// The head or the trailers are too large.
    #[error(transparent)]
    Head(#[from] HeadError),
}

impl<E> MessageWriteError<E> {
    /// The stable reason for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Stopped(code) => {
                CloseCode::from_code(*code).map_or(ReasonCode::StreamReset, CloseCode::reason)
            }
            Self::ConnectionLost(reason) => *reason,
            Self::Body(_) => ReasonCode::TcpReset,
            Self::Head(_) => ReasonCode::ProtocolViolation,
        }
    }
}

impl<E> From<WriteError> for MessageWriteError<E> {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Stopped(code) => Self::Stopped(code.into_inner()),
            WriteError::ConnectionLost(error) => Self::ConnectionLost(close_reason(&error)),
            _ => Self::ConnectionLost(ReasonCode::StreamClosed),
        }
    }
}
