//! Peer verification errors, with messages for the operator.

use crate::timestamp::{distance, from_unix, to_date, to_rfc3339};
use causeway_model::{ReasonCode, SpiffeId, TrustDomain};
use std::time::SystemTime;

/// Why a peer is not trusted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// The peer presented no certificate.
    #[error("the peer presented no certificate; it must join the mesh first")]
    NoCertificate,
    /// The peer's certificate is not an X.509-SVID.
    #[error("the peer's certificate is not a SPIFFE X.509-SVID: {cause}")]
    NotSpiffe {
        /// The rule that it breaks.
        cause: String,
    },
    /// There is no bundle for the peer's trust domain.
    #[error(
        "{id} belongs to unknown trust domain {trust_domain} (this process trusts {}); link the \
         two clusters, or check that this is the intended peer",
        list(known)
    )]
    UnknownTrustDomain {
        /// The peer's claimed identity.
        id: SpiffeId,
        /// Its trust domain.
        trust_domain: TrustDomain,
        /// The trusted domains.
        known: Vec<TrustDomain>,
    },
    /// The certificate expired.
    #[error("{}", expired(&format!("of {id} "), *not_after, *now))]
    Expired {
        /// The peer's claimed identity.
        id: SpiffeId,
        /// When its certificate or an intermediate expired.
        not_after: SystemTime,
        /// The local time.
        now: SystemTime,
    },
    /// The certificate is not valid yet.
    #[error("{}", not_yet_valid(&format!("of {id} "), *not_before, *now))]
    NotYetValid {
        /// The peer's claimed identity.
        id: SpiffeId,
        /// When its certificate or an intermediate becomes valid.
        not_before: SystemTime,
        /// The local time.
        now: SystemTime,
    },
    /// No root of the peer's trust domain signed the certificate.
    #[error(
        "the certificate of {id} was not signed by a known root of its trust domain; either the \
         root was replaced and the new bundle has not arrived over the link yet, or someone is \
         impersonating {id}"
    )]
    BadSignature {
        /// The peer's claimed identity.
        id: SpiffeId,
    },
    /// The certificate was revoked.
    #[error("{}", revoked(id, *issued_before))]
    Revoked {
        /// The peer's identity.
        id: SpiffeId,
        /// The cutoff in Unix seconds. Certificates issued at or before it are refused.
        issued_before: u64,
    },
    /// An intermediate in the peer's chain was revoked.
    #[error(
        "a CA certificate in the chain of {id} was revoked; {id} needs a new certificate from a CA \
         that is not revoked"
    )]
    SignerRevoked {
        /// The peer's claimed identity.
        id: SpiffeId,
    },
    /// The chain breaks another rule.
    #[error("invalid certificate chain for {id}: {cause}")]
    Chain {
        /// The peer's claimed identity.
        id: SpiffeId,
        /// The rule that it breaks.
        cause: String,
    },
    /// The peer has a valid identity, but not the expected one.
    #[error(
        "the peer is {id}, but {expected} was expected; check the address and which identities may \
         serve it"
    )]
    WrongIdentity {
        /// The peer's identity.
        id: SpiffeId,
        /// The expected identity.
        expected: String,
    },
    /// The peer's identity has the wrong role.
    #[error("the peer is {id}, which is not {expected}; check the address")]
    WrongRole {
        /// The peer's identity.
        id: SpiffeId,
        /// The expected role.
        expected: &'static str,
    },
    /// The peer's chain lacks the root that the token pins.
    #[error(
        "{id} did not present the root certificate with fingerprint {expected} that the token \
         pins; the token is for another cluster, or the root was replaced: get a new token"
    )]
    WrongFingerprint {
        /// The peer's claimed identity.
        id: SpiffeId,
        /// The fingerprint in the token, hexadecimal.
        expected: String,
    },
}

impl VerifyError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::NoCertificate => ReasonCode::NoCertificate,
            Self::NotSpiffe { .. } => ReasonCode::NotSpiffe,
            Self::UnknownTrustDomain { .. } => ReasonCode::UnknownTrustDomain,
            Self::Expired { .. } => ReasonCode::CertificateExpired,
            Self::NotYetValid { .. } => ReasonCode::CertificateNotYetValid,
            Self::BadSignature { .. } => ReasonCode::BadSignature,
            Self::Revoked { .. } | Self::SignerRevoked { .. } => ReasonCode::Revoked,
            Self::Chain { .. } => ReasonCode::BadChain,
            Self::WrongIdentity { .. } => ReasonCode::WrongIdentity,
            Self::WrongRole { .. } => ReasonCode::WrongRole,
            Self::WrongFingerprint { .. } => ReasonCode::WrongFingerprint,
        }
    }

    /// The message for the refused peer. It omits the trusted domains and the expected identity.
    pub(crate) fn peer_message(&self) -> String {
        match self {
            Self::UnknownTrustDomain { id, .. } => {
                format!("{id} belongs to an unknown trust domain")
            }
            Self::WrongIdentity { id, .. } => format!("{id} is not the expected identity"),
            Self::WrongFingerprint { id, .. } => {
                format!("{id} did not present the root certificate that the token pins")
            }
            other => other.to_string(),
        }
    }
}

fn revoked(id: &SpiffeId, issued_before: u64) -> String {
    // A permanent revocation has a cutoff beyond the year 9999.
    let until =
        i64::try_from(issued_before).ok().map(from_unix).filter(|until| to_date(*until).is_some());
    match until {
        Some(until) => format!(
            "the certificate of {id} was revoked, along with all certificates issued to it or its \
             key until {}; to restore {id}, join again with a new token",
            to_rfc3339(until)
        ),
        None => format!(
            "the certificate of {id} was revoked, along with all past and future certificates \
             issued to it or its key; to restore {id}, remove the revocation, or join again if \
             only its key was revoked"
        ),
    }
}

/// The message for an expired certificate. `subject` is "of ID " or empty.
pub(crate) fn expired(subject: &str, not_after: SystemTime, now: SystemTime) -> String {
    let ago = distance(not_after, now);
    let end = to_rfc3339(not_after);
    let now = to_rfc3339(now);
    format!(
        "the certificate {subject}expired at {end}, {ago} ago by this machine's clock ({now}); \
         check the clocks of both machines, then find out why it was not renewed"
    )
}

/// The message for a certificate that is not valid yet.
pub(crate) fn not_yet_valid(subject: &str, not_before: SystemTime, now: SystemTime) -> String {
    let ahead = distance(now, not_before);
    let start = to_rfc3339(not_before);
    let now = to_rfc3339(now);
    format!(
        "the certificate {subject}is not valid before {start}, {ahead} from now by this machine's \
         clock ({now}); check the clocks of both machines"
    )
}

fn list(domains: &[TrustDomain]) -> String {
    const SHOWN: usize = 8;
    let mut names: Vec<String> = domains.iter().take(SHOWN).map(ToString::to_string).collect();
    match domains.len() {
        0 => return "none".into(),
        n if n > SHOWN => names.push(format!("{} more", n - SHOWN)),
        _ => {}
    }
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permanent_revocation_has_its_own_message() {
        let id: SpiffeId = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
        let limited = revoked(&id, 1_700_000_000);
        assert!(limited.contains("until 2023-11-14T22:13:20Z; to restore"), "{limited}");
        assert!(limited.ends_with("join again with a new token"), "{limited}");
        let permanent = revoked(&id, u64::MAX);
        assert!(permanent.contains("all past and future certificates"), "{permanent}");
        assert!(permanent.contains("remove the revocation"), "{permanent}");
    }
}
