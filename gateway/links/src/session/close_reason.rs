//! Close reasons of link connections.

use causeway_gateway_state::link_health::LinkDialFault;
use causeway_model::ReasonCode;
use causeway_transport::{FrameError, TlsRefusal, TlsRefusalCause, tls_refusal};
use causeway_wire::CloseCode;

/// Why a connection between linked clusters ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkCloseReason {
    /// The peer removed the link.
    #[error("the peer removed the link")]
    RemovedByPeer,
    /// This cluster removed the link.
    #[error("this cluster removed the link")]
    RemovedLocally,
    /// The link was recreated with a new key. The next connection uses the new link.
    #[error("the link was recreated with a new key; reconnecting")]
    LinkReplaced,
    /// The connection uses transit, and a direct one is now open.
    #[error("a direct connection replaced this one through other clusters")]
    DirectAvailable,
    /// This gateway is shutting down.
    #[error("this gateway is shutting down")]
    Stopping,
    /// The peer finished the stream.
    #[error("the other gateway closed the link's control stream")]
    Finished,
    /// The peer's hello did not arrive.
    #[error("the peer's hello did not arrive in time")]
    HelloTimeout,
    /// The peer is not the expected gateway.
    #[error("unexpected peer: {0}")]
    WrongPeer(String),
    /// The peer is a restored copy of a cluster that still responds.
    #[error(
        "the gateway belongs to a restored copy of a linked cluster whose original still runs: \
         stop the gateways of one of them"
    )]
    SecondCopy,
    /// The peer's cluster has continued without it.
    #[error(
        "the gateway was removed from its cluster, or is older than the cluster's last restore: \
         stop it, or join it again with an empty data directory"
    )]
    ReplacedCopy,
    /// The peer violated the protocol.
    #[error("protocol violation by the peer: {0}")]
    Violation(String),
    /// Nothing was received for too long.
    #[error("timed out waiting for a message from the peer")]
    IdleTimeout,
    /// The peer read nothing for too long.
    #[error("write timeout: the other gateway stopped reading link messages")]
    WriteTimeout,
    /// The next connection announces the dropped statements again.
    #[error("the peer sends federation statements faster than they can be recorded; reconnecting")]
    StatementBacklog,
    /// The stream or the connection failed.
    #[error("{0}")]
    Lost(FrameError),
    /// This gateway has no session state for the link. Reconnecting fixes it.
    #[error("this gateway has no session state for the link; reconnecting")]
    Inconsistent,
}

impl LinkCloseReason {
    /// Maps a read error to a close reason.
    pub(super) fn from_frame(error: FrameError) -> Self {
        match error {
            // The `Unlink` message may have been lost. The close code is equally authenticated.
            FrameError::Connection(_) if error.reason() == ReasonCode::LinkRemoved => {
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
            Self::StatementBacklog => CloseCode::Overloaded,
            Self::HelloTimeout => CloseCode::HelloTimeout,
            Self::WrongPeer(_) => CloseCode::WrongIdentity,
            Self::SecondCopy | Self::ReplacedCopy => CloseCode::OtherCopy,
            Self::Violation(_) => CloseCode::ProtocolViolation,
            Self::Lost(_) | Self::Inconsistent => CloseCode::Internal,
        };
        (code, self.to_string())
    }

    /// Stable reason code for logs.
    pub(super) fn reason(&self) -> ReasonCode {
        match self {
            Self::RemovedByPeer => ReasonCode::LinkRemoved,
            Self::IdleTimeout => ReasonCode::Silent,
            Self::WriteTimeout => ReasonCode::WriteTimeout,
            Self::DirectAvailable => ReasonCode::DirectAgain,
            Self::Lost(error) => error.reason(),
            other => other.close_frame().0.reason(),
        }
    }

    /// Whether the peer refused the handshake because it does not know this cluster.
    pub(super) fn is_unknown_to_peer(&self) -> bool {
        let Self::Lost(FrameError::Connection(error)) = self else { return false };
        tls_refusal(error) == Some(TlsRefusal::ByPeer(TlsRefusalCause::UnknownTrustDomain))
    }

    /// What it shows if a dialed connection ends this way before the hello.
    pub(super) fn dial_fault(&self) -> LinkDialFault {
        match self {
            Self::Lost(FrameError::Connection(error)) => error.into(),
            _ => LinkDialFault::Unknown,
        }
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
            // During the handshake, QUIC replaces the peer's close code with a generic one.
            Self::Lost(error) => {
                ![ReasonCode::GoingAway, ReasonCode::ClosedByPeer].contains(&error.reason())
            }
            _ => true,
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
            (violation.reason().as_str(), violation.close_frame().0),
            ("protocol-violation", CloseCode::ProtocolViolation)
        );
        assert!(violation.to_string().contains("frame"), "{violation}");
        assert_eq!(LinkCloseReason::RemovedLocally.close_frame().0, CloseCode::LinkRemoved);
        assert_eq!(LinkCloseReason::IdleTimeout.reason().as_str(), "silent");
        assert_eq!(
            (
                LinkCloseReason::DirectAvailable.reason().as_str(),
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
        assert_eq!(lost.reason().as_str(), "truncated");
    }
}
