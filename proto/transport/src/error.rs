//! Errors of endpoints, connections and frames.

use crate::close_reason::{close_reason, close_reason_text};
use causeway_identity::VerifyError;
use causeway_model::ReasonCode;
use causeway_wire::{CloseCode, CodecError};
use std::io;

/// A failure to create an endpoint or start a connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The TLS configuration lacks the cipher suite for QUIC Initial packets (RFC 9001 section
    /// 5.2).
    #[error("the TLS configuration does not offer TLS 1.3 with AES-128-GCM, which QUIC requires")]
    Tls,
    /// The socket could not be bound or driven.
    #[error("cannot start the QUIC endpoint: {0}")]
    Endpoint(#[source] io::Error),
    /// The overlay has no keys yet: the sidecar has not attached.
    #[error("the overlay has no connection id key: attach to a gateway before connecting")]
    NotAttached,
    /// Key export failed because the TLS handshake is incomplete.
    #[error("cannot export a key before the TLS handshake is complete")]
    Export,
    /// quinn refused the connection: the endpoint is closed, or the server name is malformed.
    #[error("cannot start the connection: {0}")]
    Connect(#[from] quinn::ConnectError),
}

impl ConnectError {
    /// The stable reason code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Tls => ReasonCode::TlsConfig,
            Self::Endpoint(_) => ReasonCode::EndpointIo,
            Self::NotAttached => ReasonCode::NotAttached,
            Self::Export => ReasonCode::TlsExport,
            Self::Connect(quinn::ConnectError::EndpointStopping) => ReasonCode::GoingAway,
            Self::Connect(_) => ReasonCode::ConnectRefused,
        }
    }
}

/// Why a connection for large packets could not be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LargePacketError {
    #[error("cannot configure TLS: {0}")]
    Tls(#[from] causeway_identity::IdentityError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("the handshake failed: {}", close_reason_text(.0))]
    Handshake(#[from] quinn::ConnectionError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("the peer did not send its {0}")]
    Missing(&'static str),
    #[error("the other end is not the peer of the main connection")]
    WrongPeer,
    #[error("the setup did not finish within {0:?}")]
    Timeout(std::time::Duration),
}

/// Why a peer's identity is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The peer presented no certificate, or the handshake is incomplete.
    #[error("the peer presented no certificate")]
    NoCertificate,
    /// The certificate is not an X.509-SVID.
    #[error("the peer's certificate has no valid identity: {0}")]
    Identity(#[from] VerifyError),
}

/// A failure to read or write a message on a stream.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The frame or its message is malformed.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The stream ended inside a frame.
    #[error("the peer closed the stream in the middle of a message")]
    Truncated,
    /// The peer reset the stream, or stopped reading it.
    #[error("the peer aborted the stream: {}", code_text(*.0))]
    Refused(u64),
    /// The connection was lost.
    #[error("connection lost: {}", close_reason_text(.0))]
    Connection(quinn::ConnectionError),
    /// The stream was finished or reset on this side.
    #[error("the stream was closed locally")]
    Closed,
    /// The stream was opened in 0-RTT data that the server discarded.
    #[error("the peer did not resume the session")]
    EarlyDataRejected,
}

fn code_text(code: u64) -> String {
    CloseCode::from_code(code)
        .map_or_else(|| format!("code {code}"), |code| code.meaning().to_owned())
}

impl FrameError {
    /// The stable reason code for logs and metrics. Uses the peer's close code if there is one.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Codec(error) => error.reason(),
            Self::Truncated => ReasonCode::Truncated,
            Self::Refused(code) => {
                CloseCode::from_code(*code).map_or(ReasonCode::StreamRefused, CloseCode::reason)
            }
            Self::Connection(error) => close_reason(error),
            Self::Closed | Self::EarlyDataRejected => ReasonCode::StreamClosed,
        }
    }
}

impl From<quinn::ReadError> for FrameError {
    fn from(error: quinn::ReadError) -> Self {
        match error {
            quinn::ReadError::Reset(code) => Self::Refused(code.into_inner()),
            quinn::ReadError::ConnectionLost(error) => Self::Connection(error),
            quinn::ReadError::ZeroRttRejected => Self::EarlyDataRejected,
            _ => Self::Closed,
        }
    }
}

impl From<quinn::WriteError> for FrameError {
    fn from(error: quinn::WriteError) -> Self {
        match error {
            quinn::WriteError::Stopped(code) => Self::Refused(code.into_inner()),
            quinn::WriteError::ConnectionLost(error) => Self::Connection(error),
            _ => Self::Closed,
        }
    }
}

impl From<quinn::ClosedStream> for FrameError {
    fn from(_: quinn::ClosedStream) -> Self {
        Self::Closed
    }
}
