//! The identity that a client requires of a server, in addition to a valid chain.

use super::VerifyError;
use causeway_model::{SpiffeId, SpiffeRole, TrustDomain};
use std::sync::Arc;

/// Which servers a client accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerRule {
    /// One of the identities that may serve the service.
    OneOf(Arc<[SpiffeId]>),
    /// Any gateway of this trust domain, but not a forwarder.
    GatewayOf(TrustDomain),
    /// Exactly this gateway or forwarder.
    GatewayNode(SpiffeId),
    /// Any gateway (not a forwarder) whose chain includes and leads to the root with this SHA-256.
    /// Needs no bundle; used for join and link tokens.
    Fingerprint([u8; 32]),
    /// Like `Fingerprint`, with an explicit trust domain, since operator-provided roots need not
    /// name one.
    Pinned {
        /// SHA-256 of each acceptable root. There are several during a rotation.
        roots: Vec<[u8; 32]>,
        /// The trust domain that the token is for.
        trust_domain: TrustDomain,
    },
}

impl ServerRule {
    /// Checks the ID of a server whose chain is already verified.
    pub(super) fn check(&self, id: &SpiffeId) -> Result<(), VerifyError> {
        let matches = match self {
            Self::OneOf(ids) => {
                return if ids.contains(id) { Ok(()) } else { Err(self.wrong_identity(id)) };
            }
            Self::GatewayOf(trust_domain) | Self::Pinned { trust_domain, .. } => {
                id.trust_domain() == trust_domain
            }
            Self::GatewayNode(gateway) => id == gateway,
            Self::Fingerprint(_) => true,
        };
        match id.role() {
            _ if !matches => Err(self.wrong_identity(id)),
            SpiffeRole::Gateway(_) => Ok(()),
            // An explicitly requested ID already includes its role.
            SpiffeRole::Forwarder(_) if matches!(self, Self::GatewayNode(_)) => Ok(()),
            SpiffeRole::Forwarder(_) => Err(VerifyError::WrongRole {
                id: id.clone(),
                expected: "a full gateway (a forwarder only forwards packets)",
            }),
            _ => Err(VerifyError::WrongRole { id: id.clone(), expected: "a gateway" }),
        }
    }

    fn wrong_identity(&self, id: &SpiffeId) -> VerifyError {
        VerifyError::WrongIdentity { id: id.clone(), expected: self.expected() }
    }

    fn expected(&self) -> String {
        const SHOWN: usize = 3;
        match self {
            Self::OneOf(ids) if ids.is_empty() => "nobody (no identity may serve it)".into(),
            Self::OneOf(ids) => {
                let names: Vec<String> = ids.iter().take(SHOWN).map(ToString::to_string).collect();
                let more = ids.len().saturating_sub(SHOWN);
                let rest = if more == 0 { String::new() } else { format!(" or {more} more") };
                names.join(" or ") + &rest
            }
            Self::GatewayOf(trust_domain) | Self::Pinned { trust_domain, .. } => {
                format!("a gateway of {trust_domain}")
            }
            Self::GatewayNode(id) => id.to_string(),
            Self::Fingerprint(_) => "a gateway".into(),
        }
    }
}
