//! Errors when creating a link.

use causeway_catalog::CommandRefusal;
use causeway_gateway_state::REGISTRY_NOT_RECEIVED;
use causeway_identity::IdentityError;
use causeway_model::{ClusterName, MaybeKnown, ReasonCode};
use causeway_store::ProposeError;
use causeway_transport::tunnel::ProxyFailure;
use causeway_wire::CloseCode;
use causeway_wire::InviteError;

/// Why a link could not be created. The messages are for operators.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The proposal to the registry failed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The catalog's rules forbid it.
    #[error(transparent)]
    Refused(#[from] CommandRefusal),
    /// The TLS configuration could not be built.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The gateway's replica of the registry is empty.
    #[error("{REGISTRY_NOT_RECEIVED}")]
    NotReady,
    /// The invitation would contain no address.
    #[error(
        "no gateway of this cluster has an address for linked clusters: start one with --advertise \
         link=HOST:PORT"
    )]
    NoAddress,
    /// Forwarders cannot create links.
    #[error("this gateway is a forwarder and cannot create links: use a gateway of role gateway")]
    Forwarder,
    /// This cluster cannot accept the link token.
    #[error(transparent)]
    Invite(#[from] InviteError),
    /// None of the token's gateways responded.
    #[error(
        "no gateway of cluster {cluster} responds ({tried}): check that these addresses are \
         reachable over UDP from here, and that both clocks are correct"
    )]
    Unreachable {
        /// The issuing cluster.
        cluster: ClusterName,
        /// Each address and its error.
        tried: String,
    },
    /// None of the token's gateways responded, and the HTTP proxy failed too.
    #[error(
        "no gateway of cluster {cluster} responds directly ({tried}), and {failure}. If these \
         addresses need no proxy, check the firewalls on the way to them"
    )]
    Proxy {
        /// The issuing cluster.
        cluster: ClusterName,
        /// Each address and its error.
        tried: String,
        /// The proxy's failure for the first address.
        failure: Box<ProxyFailure>,
    },
    /// The token is unknown or its proof is invalid. Both share a message so that a client cannot
    /// distinguish them.
    #[error(
        "the token is not from this cluster, expired long ago, or has the wrong secret: create a \
         new one with `causeway link invite` and copy all of it"
    )]
    TokenRefused,
    /// Like [`LinkError::TokenRefused`], for an invitation to a federation.
    #[error(
        "the token is not from this cluster, expired long ago, or has the wrong secret: create a \
         new one with `causeway federation invite` and copy all of it"
    )]
    FederationTokenRefused,
    /// The admitter may have admitted this cluster, which has not recorded that.
    #[error(
        "cannot complete joining through cluster {cluster}: {cause}; repeat the command with the \
         same token"
    )]
    JoinIncomplete {
        /// The admitter.
        cluster: ClusterName,
        /// What happened.
        cause: String,
    },
    /// The federation has no such member.
    #[error("{cluster} is not a member of the federation: see `causeway federation list`")]
    MemberUnknown {
        /// The name.
        cluster: ClusterName,
    },
    /// The peer's introduction is invalid.
    #[error("invalid introduction from cluster {cluster}: {what}")]
    Introduction {
        /// The name that the peer claims.
        cluster: ClusterName,
        /// What is wrong.
        what: String,
    },
    /// The other side refused.
    #[error("cluster {cluster} refused: {message}")]
    PeerRefused {
        /// The refusing cluster.
        cluster: ClusterName,
        /// Stable reason code.
        reason: ReasonCode,
        /// The peer's message.
        message: String,
    },
    /// The peer's reply did not arrive.
    #[error(
        "cannot confirm that cluster {cluster} created the link: {cause}; create a new token there \
         and accept it, which replaces any partial link"
    )]
    Unconfirmed {
        /// The other cluster.
        cluster: ClusterName,
        /// What happened.
        cause: String,
    },
    /// The link exists on the other side only.
    #[error(
        "cluster {cluster} created the link, but this cluster could not: {cause}; then create a \
         new token there and accept it, or run `causeway link remove {own}` there"
    )]
    PartiallyEstablished {
        /// The other cluster.
        cluster: ClusterName,
        /// This cluster.
        own: ClusterName,
        /// Why it failed here.
        cause: ProposeError,
    },
}

impl LinkError {
    /// Stable reason code for logs, metrics and responses.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Propose(error) => error.reason(),
            Self::Refused(refusal) => refusal.reason(),
            Self::Identity(error) => error.reason(),
            Self::NotReady => ReasonCode::NotReady,
            Self::NoAddress => ReasonCode::LinkNoAddress,
            Self::Forwarder => ReasonCode::WrongRole,
            Self::Invite(error) => error.reason(),
            Self::Unreachable { .. } | Self::Proxy { .. } => ReasonCode::LinkUnreachable,
            Self::MemberUnknown { .. } => ReasonCode::MemberUnknown,
            Self::TokenRefused | Self::FederationTokenRefused => ReasonCode::TokenRefused,
            Self::Introduction { .. } => ReasonCode::LinkIntroduction,
            Self::PeerRefused { reason, .. } => *reason,
            Self::Unconfirmed { .. } | Self::JoinIncomplete { .. } => ReasonCode::LinkUnconfirmed,
            Self::PartiallyEstablished { .. } => ReasonCode::LinkHalfMade,
        }
    }

    /// Wraps a peer's refusal. Keeps the reason only if it is a known one, and sanitizes the
    /// message.
    pub(crate) fn refused_by(
        cluster: &ClusterName,
        reason: &MaybeKnown<ReasonCode>,
        message: &str,
    ) -> Self {
        const MAX_SHOWN: usize = 1024;
        let own = [
            ReasonCode::NoQuorum,
            ReasonCode::Timeout,
            ReasonCode::RegistryFailed,
            ReasonCode::NotReady,
            ReasonCode::LinkIntroduction,
        ];
        let reasons = CommandRefusal::REASONS.iter().chain(&own).copied();
        let codes = CloseCode::ALL.iter().map(|code| code.reason());
        let reason =
            reasons.chain(codes).find(|known| reason == known).unwrap_or(ReasonCode::LinkRefused);
        let shown = message.chars().take(MAX_SHOWN).map(|c| if c.is_control() { ' ' } else { c });
        Self::PeerRefused { cluster: cluster.clone(), reason, message: shown.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peers_refusal_keeps_a_known_reason_and_loses_control_characters() {
        let cluster: ClusterName = "phx".parse().unwrap();
        let known = LinkError::refused_by(&cluster, &"invite-used".into(), "used\x1b[2J up");
        assert_eq!(known.reason().as_str(), "invite-used");
        assert_eq!(known.to_string(), "cluster phx refused: used [2J up");
        let unknown = LinkError::refused_by(&cluster, &"made-up".into(), &"x".repeat(5000));
        assert_eq!(unknown.reason().as_str(), "link-refused");
        assert!(unknown.to_string().len() < 1100);
    }
}
