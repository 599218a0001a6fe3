//! Peer verification: the chain, the identity, then the client's rule.
//!
//! A chain is checked only against the bundle of the trust domain that its leaf names, so a linked
//! cluster's CA can only issue its own identities. The bundle also lists revocations.
//!
//! Clusters may share a root. An intermediate that names a trust domain can sign only for that one,
//! and a bundle that revokes the trust domain's own ID refuses the CAs that name none.

mod error;
mod peer_trust;
mod server_rule;

pub use error::VerifyError;
pub(crate) use error::{expired as expired_text, not_yet_valid as not_yet_valid_text};
pub use peer_trust::PeerTrust;
pub use server_rule::ServerRule;

use crate::bundle::RevocationIndex;
use crate::cert::{CertInfo, MAX_CHAIN_LEN, MAX_CLOCK_SKEW};
use crate::{BundleStore, bundle, fingerprint, timestamp, tls};
use causeway_model::{SpiffeId, TrustDomain};
use data_encoding::HEXLOWER;
use rustls_pki_types::{CertificateDer, TrustAnchor};
use std::time::SystemTime;
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyUsage, VerifiedPath};

/// Stands for a CA that may not sign for the leaf's trust domain.
const FOREIGN_SIGNER: webpki::Error = webpki::Error::NameConstraintViolation;

/// What the peer's certificate is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertUsage {
    /// The peer is the TLS client.
    Client,
    /// The peer is the TLS server.
    Server,
}

impl CertUsage {
    fn key_usage(self) -> KeyUsage {
        match self {
            Self::Client => KeyUsage::client_auth(),
            Self::Server => KeyUsage::server_auth(),
        }
    }
}

/// A verified path: the index of its root, and its intermediates (DER).
struct CertPath {
    anchor: usize,
    signers: Vec<CertificateDer<'static>>,
}

/// A presented chain: the leaf, its identity, and the rest.
struct PresentedChain<'a> {
    id: SpiffeId,
    facts: CertInfo,
    leaf: &'a CertificateDer<'a>,
    rest: &'a [CertificateDer<'a>],
}

impl<'a> PresentedChain<'a> {
    fn parse(chain: &'a [CertificateDer<'a>]) -> Result<Self, VerifyError> {
        let (leaf, rest) = chain.split_first().ok_or(VerifyError::NoCertificate)?;
        let not_spiffe = |cause| VerifyError::NotSpiffe { cause };
        if chain.len() > MAX_CHAIN_LEN {
            return Err(not_spiffe(format!(
                "the chain has {} certificates, the limit is {MAX_CHAIN_LEN}",
                chain.len()
            )));
        }
        let facts = CertInfo::parse(leaf).map_err(not_spiffe)?;
        let id = facts.svid_id().map_err(not_spiffe)?;
        Ok(Self { id, facts, leaf, rest })
    }

    /// Verifies the path from the leaf to one of `anchors` at time `at`. The caller must already
    /// have checked the leaf's dates.
    fn verify_path(
        &self,
        anchors: &[TrustAnchor<'_>],
        usage: impl ExtendedKeyUsageValidator + Copy,
        revoked: &RevocationIndex,
        at: SystemTime,
    ) -> Result<CertPath, VerifyError> {
        let failed = |e| self.path_error(e, at);
        let algorithms = tls::provider().signature_verification_algorithms.all;
        let leaf = EndEntityCert::try_from(self.leaf).map_err(failed)?;
        let index = |path: &VerifiedPath<'_>| {
            let found = anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
            found.unwrap_or(usize::MAX)
        };
        let check_signers = |path: &VerifiedPath<'_>| {
            let mut is_allowed = !revoked.needs_named_signer(index(path));
            for signer in path.intermediate_certificates() {
                let signer = CertInfo::parse(&signer.der()).or(Err(webpki::Error::BadDer))?;
                let not_before = timestamp::to_unix(signer.not_before);
                if revoked.has_keys() && revoked.is_signer_revoked(&signer.key_hash(), not_before) {
                    return Err(webpki::Error::CertRevoked);
                }
                match signer.ca_trust_domain() {
                    Ok(None) => {}
                    Ok(Some(named)) if named == *self.id.trust_domain() => is_allowed = true,
                    _ => return Err(FOREIGN_SIGNER),
                }
            }
            is_allowed.then_some(()).ok_or(FOREIGN_SIGNER)
        };
        let verify = |at| {
            let time = timestamp::to_tls(at);
            leaf.verify_for_usage(
                algorithms,
                anchors,
                self.rest,
                time,
                usage,
                None,
                Some(&check_signers),
            )
        };
        let path = verify(at).or_else(|error| match error {
            // not every issuer backdates an intermediate
            webpki::Error::CertNotValidYet { .. } => {
                verify((at + MAX_CLOCK_SKEW).min(self.facts.not_after))
            }
            error => Err(error),
        });
        let path = path.map_err(failed)?;
        let signers =
            path.intermediate_certificates().map(|signer| signer.der().into_owned()).collect();
        Ok(CertPath { anchor: index(&path), signers })
    }

    fn check_revocation(&self, revoked: &RevocationIndex) -> Result<(), VerifyError> {
        let issued = timestamp::to_unix(self.facts.issued());
        match revoked.leaf_cutoff(&self.id, issued, || self.facts.key_hash()) {
            Some(issued_before) => Err(VerifyError::Revoked { id: self.id.clone(), issued_before }),
            None => Ok(()),
        }
    }

    fn unknown_domain_error(self, bundles: &BundleStore) -> VerifyError {
        let trust_domain = self.id.trust_domain().clone();
        let known = bundles.domains();
        VerifyError::UnknownTrustDomain { id: self.id, trust_domain, known }
    }

    /// The time at which to verify the chain: `now`, or the nearest time within the allowed clock
    /// skew at which the leaf is valid.
    fn verification_time(&self, now: SystemTime) -> Result<SystemTime, VerifyError> {
        let id = &self.id;
        let not_before = self.facts.not_before;
        let not_after = self.facts.not_after;
        if self.facts.is_expired(now) {
            return Err(VerifyError::Expired { id: id.clone(), not_after, now });
        }
        if self.facts.is_not_yet_valid(now) {
            return Err(VerifyError::NotYetValid { id: id.clone(), not_before, now });
        }
        Ok(now.min(not_after).max(not_before))
    }

    fn path_error(&self, error: webpki::Error, now: SystemTime) -> VerifyError {
        use webpki::Error as E;
        let id = self.id.clone();
        match error {
            // The leaf's dates were already checked, so this concerns an intermediate.
            E::CertExpired { not_after, .. } => {
                VerifyError::Expired { id, not_after: timestamp::from_tls(not_after), now }
            }
            E::CertNotValidYet { not_before, .. } => {
                VerifyError::NotYetValid { id, not_before: timestamp::from_tls(not_before), now }
            }
            E::CertRevoked => VerifyError::SignerRevoked { id },
            E::InvalidSignatureForPublicKey | E::UnknownIssuer => VerifyError::BadSignature { id },
            E::NameConstraintViolation => {
                let cause = format!("its CA may not sign for trust domain {}", id.trust_domain());
                VerifyError::Chain { id, cause }
            }
            other => VerifyError::Chain { id, cause: format!("{other:?}") },
        }
    }
}

/// Verifies `chain` (leaf first) and returns its SPIFFE ID. The chain must lead to a root of its
/// own trust domain in `bundles`, allow `usage`, be valid at `now` within
/// [`crate::MAX_CLOCK_SKEW`], and not be revoked.
///
/// # Errors
/// The first check that fails.
pub fn verify_chain(
    bundles: &BundleStore,
    chain: &[CertificateDer<'_>],
    usage: CertUsage,
    now: SystemTime,
) -> Result<SpiffeId, VerifyError> {
    let presented = PresentedChain::parse(chain)?;
    let Some(entry) = bundles.entry(presented.id.trust_domain()) else {
        return Err(presented.unknown_domain_error(bundles));
    };
    let at = presented.verification_time(now)?;
    presented.verify_path(&entry.anchors, usage.key_usage(), &entry.revoked, at)?;
    // Check this last, so that unauthenticated peers cannot find out who is revoked.
    presented.check_revocation(&entry.revoked)?;
    Ok(presented.id)
}

/// Like [`verify_chain`] for a server, which must also match `rule`.
///
/// # Errors
/// The first check that fails.
pub fn verify_server(
    rule: &ServerRule,
    bundles: &BundleStore,
    chain: &[CertificateDer<'_>],
    now: SystemTime,
) -> Result<SpiffeId, VerifyError> {
    let id = match rule {
        ServerRule::Fingerprint(pin) => verify_pinned(std::slice::from_ref(pin), None, chain, now)?,
        ServerRule::Pinned { roots, trust_domain } => {
            verify_pinned(roots, Some(trust_domain), chain, now)?
        }
        _ => verify_chain(bundles, chain, CertUsage::Server, now)?,
    };
    rule.check(&id)?;
    Ok(id)
}

/// Verifies a chain against pinned root fingerprints, when there is no bundle yet. The chain must
/// include the root. `expected` is the trust domain from the token or pin, if known.
fn verify_pinned(
    pins: &[[u8; 32]],
    expected: Option<&TrustDomain>,
    chain: &[CertificateDer<'_>],
    now: SystemTime,
) -> Result<SpiffeId, VerifyError> {
    let presented = PresentedChain::parse(chain)?;
    let id = &presented.id;
    let wrong = || VerifyError::WrongFingerprint { id: id.clone(), expected: hex(pins) };
    let root =
        presented.rest.iter().find(|cert| pins.contains(&fingerprint(cert))).ok_or_else(wrong)?;
    let refused =
        |cause| VerifyError::Chain { id: id.clone(), cause: format!("its root: {cause}") };
    let (anchor, named) = bundle::anchor(root).map_err(refused)?;
    // An operator-provided root may not name a trust domain. The token must name it then.
    if named.as_ref().or(expected) != Some(id.trust_domain()) {
        let named = named.map_or_else(|| "no trust domain".into(), |named| named.to_string());
        return Err(refused(format!("it names {named}")));
    }
    let at = presented.verification_time(now)?;
    presented.verify_path(
        &[anchor],
        CertUsage::Server.key_usage(),
        &RevocationIndex::default(),
        at,
    )?;
    Ok(presented.id)
}

fn hex(pins: &[[u8; 32]]) -> String {
    pins.iter().map(|pin| HEXLOWER.encode(pin)).collect::<Vec<_>>().join(" or ")
}

/// The SPIFFE ID of a chain that a handshake or [`verify_chain`] has already verified.
///
/// # Errors
/// [`VerifyError::NoCertificate`] or [`VerifyError::NotSpiffe`].
pub fn peer_id(chain: &[CertificateDer<'_>]) -> Result<SpiffeId, VerifyError> {
    Ok(PresentedChain::parse(chain)?.id)
}

/// When the first certificate of `chain` expires, which may be a root.
///
/// # Errors
/// There is none, or it is malformed.
pub fn not_after(chain: &[CertificateDer<'_>]) -> Result<SystemTime, VerifyError> {
    let first = chain.first().ok_or(VerifyError::NoCertificate)?;
    Ok(CertInfo::parse(first).map_err(|cause| VerifyError::NotSpiffe { cause })?.not_after)
}

/// When the leaf of a verified chain was issued, by the signing gateway's clock. Revocations
/// compare against this time.
///
/// # Errors
/// Same as [`peer_id`].
pub fn issued_at(chain: &[CertificateDer<'_>]) -> Result<SystemTime, VerifyError> {
    Ok(PresentedChain::parse(chain)?.facts.issued())
}

#[cfg(test)]
mod tests;
