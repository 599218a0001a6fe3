//! Close reasons of link connections.

use causeway_transport::FrameError;
use causeway_wire::CloseCode;
use std::fmt;

/// Why a connection between linked clusters ended.
#[derive(Debug)]
pub(super) enum LinkCloseReason {
    /// The peer removed the link.
    RemovedByPeer,
    /// This cluster removed the link.
    RemovedLocally,
    /// The link was recreated with a new key. The next connection uses the new link.
    LinkReplaced,
    /// The connection uses transit, and a direct one is now open.
    DirectAvailable,
    /// This gateway is shutting down.
    Stopping,
    /// The peer finished the stream.
    Finished,
    /// The peer's hello did not arrive.
    HelloTimeout,
    /// The peer is not the expected gateway.
    WrongPeer(String),
    /// The peer violated the protocol.
    Violation(String),
    /// Nothing was received for too long.
    IdleTimeout,
    /// The peer read nothing for too long.
    WriteTimeout,
    /// The stream or the connection failed.
    Lost(FrameError),
    /// This gateway's state lost track of the connection. Reconnecting fixes it.
    Inconsistent,
}

impl LinkCloseReason {
    /// Maps a read error to a close reason.
    pub(super) fn from_frame(error: FrameError) -> Self {
        match error {
            // The `Unlink` message may have been lost. The close code is equally authenticated.
            FrameError::Connection(_) if error.reason() == CloseCode::LinkRemoved.reason() => {
                Self::RemovedByPeer
            }
            FrameError::Codec(error) => Self::Violation(error.to_string()),
            error => Self::Lost(error),
        }
    }

    /// Maps a write error to a close reason. Encoding errors are not the peer's fault.
    pub(super) fn from_write(error: FrameError) -> Self {
        match error {
            FrameError::Codec(_) => Self::Lost(error),
            error => Self::from_frame(error),
        }
    }

    /// The close code and message.
    pub(super) fn close_frame(&self) -> (CloseCode, String) {
        let code = match self {
            Self::RemovedByPeer | Self::Finished => CloseCode::Done,
            Self::RemovedLocally => CloseCode::LinkRemoved,
            Self::LinkReplaced => CloseCode::Superseded,
            Self::Stopping | Self::DirectAvailable | Self::IdleTimeout | Self::WriteTimeout => {
                CloseCode::GoingAway
            }
            Self::HelloTimeout => CloseCode::HelloTimeout,
            Self::WrongPeer(_) => CloseCode::WrongIdentity,
            Self::Violation(_) => CloseCode::ProtocolViolation,
            Self::Lost(_) | Self::Inconsistent => CloseCode::Internal,
        };
        (code, self.to_string())
    }

    /// Stable reason code for logs.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::RemovedByPeer => CloseCode::LinkRemoved.reason(),
            Self::IdleTimeout => "silent",
            Self::WriteTimeout => "write-timeout",
            Self::DirectAvailable => "direct-again",
            Self::Lost(error) => error.reason(),
            other => other.close_frame().0.reason(),
        }
    }

    /// Whether the peer refused the handshake because it does not know this cluster.
    pub(super) fn is_unknown_to_peer(&self) -> bool {
        matches!(self, Self::Lost(error) if error.to_string().contains("unknown-trust-domain: "))
    }

    /// Whether an operator should investigate.
    pub(super) fn is_fault(&self) -> bool {
        match self {
            Self::RemovedByPeer
            | Self::RemovedLocally
            | Self::LinkReplaced
            | Self::DirectAvailable
            | Self::Stopping
            | Self::Finished => false,
            Self::Lost(error) => error.reason() != CloseCode::GoingAway.reason(),
            _ => true,
        }
    }
}

impl fmt::Display for LinkCloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RemovedByPeer => f.write_str("the peer removed the link"),
            Self::RemovedLocally => f.write_str("this cluster removed the link"),
            Self::LinkReplaced => f.write_str("the link was recreated"),
            Self::DirectAvailable => {
                f.write_str("a direct connection replaced this one through other clusters")
            }
            Self::Stopping => f.write_str("this gateway is shutting down"),
            Self::Finished => f.write_str("the peer ended the stream"),
            Self::HelloTimeout => f.write_str("the peer's hello did not arrive in time"),
            Self::WrongPeer(what) => write!(f, "unexpected peer: {what}"),
            Self::Violation(what) => write!(f, "protocol violation by the peer: {what}"),
            Self::IdleTimeout => f.write_str("timed out waiting for a message from the peer"),
            Self::WriteTimeout => f.write_str("timed out writing to the peer"),
            Self::Lost(error) => error.fmt(f),
            Self::Inconsistent => f.write_str("this gateway lost track of the connection"),
        }
    }
}

/// Checks that a message has at most `limit` entries.
pub(super) fn check_limit(what: &str, count: usize, limit: usize) -> Result<(), LinkCloseReason> {
    if count > limit {
        return Err(LinkCloseReason::Violation(format!(
            "it sent {count} {what}, at most {limit} are allowed"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::CodecError;

    #[test]
    fn every_close_reason_matches_its_code() {
        let violation = LinkCloseReason::from_frame(FrameError::Codec(CodecError::Length(9)));
        assert_eq!(
            (violation.reason(), violation.close_frame().0),
            ("protocol-violation", CloseCode::ProtocolViolation)
        );
        assert!(violation.to_string().contains("frame"), "{violation}");
        assert_eq!(LinkCloseReason::RemovedLocally.close_frame().0, CloseCode::LinkRemoved);
        assert_eq!(LinkCloseReason::IdleTimeout.reason(), "silent");
        assert_eq!(
            (
                LinkCloseReason::DirectAvailable.reason(),
                LinkCloseReason::DirectAvailable.close_frame().0
            ),
            ("direct-again", CloseCode::GoingAway)
        );
        assert!(
            LinkCloseReason::IdleTimeout.is_fault()
                && !LinkCloseReason::Stopping.is_fault()
                && !LinkCloseReason::DirectAvailable.is_fault()
        );
        let lost = LinkCloseReason::from_frame(FrameError::Truncated);
        assert!(matches!(lost, LinkCloseReason::Lost(_)));
        assert_eq!(lost.reason(), "truncated");
    }
}
