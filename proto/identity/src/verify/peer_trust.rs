//! Re-evaluates the peers of established connections when trust bundles change.

use super::{PresentedChain, VerifyError};
use crate::bundle::{CompiledBundle, RevocationIndex};
use crate::cert::CertInfo;
use crate::{BundleStore, TrustBundle, fingerprint, timestamp};
use causeway_model::{SpiffeId, TrustDomain};
use rustls_pki_types::{CertificateDer, TrustAnchor};
use webpki::{ExtendedKeyUsageValidator, KeyPurposeIdIter};

/// The basis for trusting a verified peer: its identity, its root, and everything a revocation
/// could match. Stored with a connection, it lets [`BundleStore::check_trust`] re-evaluate the peer
/// without cryptography.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTrust {
    id: SpiffeId,
    root: [u8; 32],
    issued: u64,
    key: [u8; 32],
    /// The key hash and notBefore of each intermediate.
    signers: Box<[([u8; 32], u64)]>,
}

impl PeerTrust {
    /// The peer's identity.
    pub fn id(&self) -> &SpiffeId {
        &self.id
    }

    /// SHA-256 of the root that the peer chains to.
    pub fn root(&self) -> &[u8; 32] {
        &self.root
    }

    /// SHA-256 of the peer's SubjectPublicKeyInfo, as used by
    /// [`causeway_model::RevokedSubject::Key`].
    pub fn key(&self) -> &[u8; 32] {
        &self.key
    }

    /// When the peer's certificate was issued, in Unix seconds.
    pub fn issued(&self) -> u64 {
        self.issued
    }

    fn new(presented: PresentedChain<'_>, entry: &CompiledBundle) -> Result<Self, VerifyError> {
        let path = presented.verify_path(
            &entry.anchors,
            AnyUsage,
            &entry.revoked,
            presented.facts.issued(),
        )?;
        presented.check_revocation(&entry.revoked)?;
        let root = entry.fingerprints.get(path.anchor).copied();
        let refused = |cause| VerifyError::Chain { id: presented.id.clone(), cause };
        let signers = path.signers.iter().map(|der| {
            let facts = CertInfo::parse(der).map_err(refused)?;
            Ok((facts.key_hash(), timestamp::to_unix(facts.not_before)))
        });
        Ok(Self {
            root: root.ok_or_else(|| VerifyError::BadSignature { id: presented.id.clone() })?,
            issued: timestamp::to_unix(presented.facts.issued()),
            key: presented.facts.key_hash(),
            signers: signers.collect::<Result<_, VerifyError>>()?,
            id: presented.id,
        })
    }
}

impl BundleStore {
    /// Builds the [`PeerTrust`] for `chain` (leaf first) after a successful handshake. Repeats the
    /// handshake's checks against the current bundle, except for time and usage.
    ///
    /// The chain is verified as of the leaf's issue time, so established connections outlive the
    /// SVID they started with.
    ///
    /// # Errors
    /// The [`VerifyError`] that a new handshake would fail with.
    pub fn peer_trust(&self, chain: &[CertificateDer<'_>]) -> Result<PeerTrust, VerifyError> {
        let presented = PresentedChain::parse(chain)?;
        match self.entry(presented.id.trust_domain()) {
            Some(entry) => PeerTrust::new(presented, &entry),
            None => Err(presented.unknown_domain_error(self)),
        }
    }

    /// Checks that the peer is still trusted: its trust domain is known, its root is in the bundle,
    /// and nothing in its chain is revoked. Like [`BundleStore::peer_trust`], it ignores expiry. It
    /// costs a few lookups, so a gateway can check all connections on every change.
    ///
    /// # Errors
    /// The [`VerifyError`] to close the connection with.
    pub fn check_trust(&self, peer_trust: &PeerTrust) -> Result<(), VerifyError> {
        let PeerTrust { id, root, issued, key, signers } = peer_trust;
        let Some(entry) = self.entry(id.trust_domain()) else {
            let trust_domain = id.trust_domain().clone();
            let known = self.domains();
            return Err(VerifyError::UnknownTrustDomain { id: id.clone(), trust_domain, known });
        };
        if signers.iter().any(|(key, not_before)| entry.revoked.is_signer_revoked(key, *not_before))
        {
            return Err(VerifyError::SignerRevoked { id: id.clone() });
        }
        if let Some(issued_before) = entry.revoked.leaf_cutoff(id, *issued, || *key) {
            return Err(VerifyError::Revoked { id: id.clone(), issued_before });
        }
        // Check this last: a caller that tolerates a dropped root must still see revocations.
        if !entry.fingerprints.contains(root) {
            return Err(VerifyError::BadSignature { id: id.clone() });
        }
        Ok(())
    }

    /// Like [`TrustBundle::root_of`], using the bundle of the leaf's
    /// trust domain.
    pub fn root_of(&self, chain: &[CertificateDer<'_>]) -> Option<[u8; 32]> {
        let id = PresentedChain::parse(chain).ok()?.id;
        let entry = self.entry(id.trust_domain())?;
        entry.fingerprints.get(find_anchor(id.trust_domain(), &entry.anchors, chain)?).copied()
    }
}

impl TrustBundle {
    /// SHA-256 of the root that `chain` (leaf first) chains to. `None` if there is none or the leaf
    /// belongs to another trust domain. Verifies as of the leaf's issue time and ignores
    /// revocations.
    pub fn root_of(&self, chain: &[CertificateDer<'_>]) -> Option<[u8; 32]> {
        let anchors = self.anchors().ok()?;
        let root = find_anchor(&self.trust_domain, &anchors, chain)?;
        self.roots.get(root).map(|root| fingerprint(root))
    }

    /// All roots that `chain` leads to: several if a root was renewed with the same key.
    pub(crate) fn roots_of(&self, chain: &[CertificateDer<'_>]) -> Vec<&[u8]> {
        let anchors = self.anchors().unwrap_or_default();
        let is_issuer = |anchor: &TrustAnchor<'_>| {
            find_anchor(&self.trust_domain, std::slice::from_ref(anchor), chain).is_some()
        };
        let issuers = self.roots.iter().zip(&anchors).filter(|(_, anchor)| is_issuer(anchor));
        issuers.map(|(root, _)| root.as_slice()).collect()
    }
}

/// The index of the anchor of `trust_domain` that `chain` leads to, as of the leaf's issue time.
fn find_anchor(
    trust_domain: &TrustDomain,
    anchors: &[TrustAnchor<'_>],
    chain: &[CertificateDer<'_>],
) -> Option<usize> {
    let presented = PresentedChain::parse(chain)
        .ok()
        .filter(|parsed| parsed.id.trust_domain() == trust_domain)?;
    let path = presented.verify_path(
        anchors,
        AnyUsage,
        &RevocationIndex::default(),
        presented.facts.issued(),
    );
    path.ok().map(|path| path.anchor)
}

/// Accepts any well-formed usage, since the handshake already checked it.
#[derive(Clone, Copy)]
struct AnyUsage;

impl ExtendedKeyUsageValidator for AnyUsage {
    fn validate(&self, mut usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        usages.try_for_each(|usage| usage.map(|_| ()))
    }
}

#[cfg(test)]
mod tests;
