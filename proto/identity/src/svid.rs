//! X.509-SVIDs: a process's own identity and key.

mod pem;
mod renewal;
mod source;

pub use pem::certificate_pem;

pub use source::SvidSource;

use crate::cert::CertInfo;
use crate::timestamp;
use crate::{IdentityError, KeyPair, MAX_CHAIN_LEN};
use causeway_model::SpiffeId;
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// A certificate chain and the leaf's private key. `Debug` omits the key.
#[derive(Clone)]
pub struct Svid {
    id: SpiffeId,
    key: KeyPair,
    not_before: SystemTime,
    not_after: SystemTime,
    issued: SystemTime,
    key_hash: [u8; 32],
    certified: Arc<CertifiedKey>,
}

impl Svid {
    /// Creates an SVID from `chain` (DER, leaf first, without the root) and the leaf's key. Does
    /// not verify the chain; peers do that.
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] if the chain is empty or longer than [`MAX_CHAIN_LEN`], or
    /// the leaf is not an X.509-SVID. [`IdentityError::KeyMismatch`] if the key does not match.
    pub fn new(chain: Vec<Vec<u8>>, key: KeyPair) -> Result<Self, IdentityError> {
        let refused = |cause| IdentityError::Certificate { what: "the SVID", cause };
        if chain.len() > MAX_CHAIN_LEN {
            return Err(refused(format!(
                "it has {} certificates, the limit is {MAX_CHAIN_LEN}",
                chain.len()
            )));
        }
        let leaf = chain.first().ok_or_else(|| refused("it has no certificate".into()))?;
        let facts = CertInfo::parse(leaf).map_err(refused)?;
        let id = facts.svid_id().map_err(refused)?;
        if facts.spki != key.public_key() {
            return Err(IdentityError::KeyMismatch { what: "the SVID's certificate" });
        }
        let chain = chain.into_iter().map(CertificateDer::from).collect();
        let certified = Arc::new(CertifiedKey::new(chain, key.handshake_key()?));
        let not_before = facts.not_before;
        let not_after = facts.not_after;
        let issued = facts.issued();
        Ok(Self { id, key, not_before, not_after, issued, key_hash: facts.key_hash(), certified })
    }

    /// The SPIFFE ID.
    pub fn id(&self) -> &SpiffeId {
        &self.id
    }

    /// The certificates, leaf first, without the root.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified.cert
    }

    /// The leaf's key.
    pub fn key(&self) -> &KeyPair {
        &self.key
    }

    /// Start of the leaf's validity.
    pub fn not_before(&self) -> SystemTime {
        self.not_before
    }

    /// When the leaf expires.
    pub fn not_after(&self) -> SystemTime {
        self.not_after
    }

    /// When the CA issued the leaf. Its validity starts [`crate::MAX_CLOCK_SKEW`] earlier.
    pub fn issued_at(&self) -> SystemTime {
        self.issued
    }

    /// SHA-256 of the leaf's SubjectPublicKeyInfo, as used by
    /// [`causeway_model::RevokedSubject::Key`].
    pub fn key_hash(&self) -> &[u8; 32] {
        &self.key_hash
    }

    /// When to renew: at two thirds of the lifetime, with up to 5% jitter derived from the key, so
    /// that SVIDs issued together are not renewed together.
    pub fn renewal_due(&self) -> SystemTime {
        renewal::renewal_time(self.not_before, self.not_after, &self.key_hash)
    }

    /// The renewal time without jitter: two thirds of the validity period, leaving a third to reach
    /// a gateway.
    pub fn renew_at(&self) -> SystemTime {
        let life = self.not_after.duration_since(self.not_before).unwrap_or_default();
        self.not_before.checked_add(life * 2 / 3).unwrap_or(self.not_after)
    }

    /// The remaining lifetime at `now`; zero if expired.
    pub fn expires_in(&self, now: SystemTime) -> Duration {
        self.not_after.duration_since(now).unwrap_or_default()
    }

    pub(crate) fn certified(&self) -> &Arc<CertifiedKey> {
        &self.certified
    }
}

impl fmt::Debug for Svid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Svid")
            .field("id", &self.id)
            .field("not_before", &timestamp::to_rfc3339(self.not_before))
            .field("not_after", &timestamp::to_rfc3339(self.not_after))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterCa, MAX_CLOCK_SKEW};
    use causeway_model::{NodeId, TrustDomain};

    fn issue() -> (ClusterCa, Vec<Vec<u8>>, KeyPair, SystemTime) {
        let now = timestamp::from_unix(1_800_000_000);
        let td: TrustDomain = "iad.mesh".parse().unwrap();
        let ca = ClusterCa::create(&td, now).unwrap();
        let key = KeyPair::generate().unwrap();
        let id = SpiffeId::gateway(&td, NodeId(7));
        let chain = ca.sign_svid(&key.csr().unwrap(), &id, now, Duration::from_secs(900)).unwrap();
        (ca, chain, key, now)
    }

    #[test]
    fn lifetimes_are_derived_from_the_certificate() {
        let (_, chain, key, now) = issue();
        let svid = Svid::new(chain, key).unwrap();
        assert_eq!(svid.id().to_string(), "spiffe://iad.mesh/causeway/gateway/0000000000000007");
        assert_eq!(svid.not_before(), now - MAX_CLOCK_SKEW);
        // The validity is 5 + 15 minutes, so two thirds of it end 800 s after `not_before`.
        assert_eq!(svid.renew_at(), now + Duration::from_secs(500));
        assert_eq!(svid.expires_in(now), Duration::from_secs(900));
        assert_eq!(svid.issued_at(), now);
        let due = svid.renewal_due().duration_since(now).unwrap().as_secs();
        assert!((555..=645).contains(&due), "{due}");
        assert_eq!(svid.expires_in(now + Duration::from_secs(1000)), Duration::ZERO);
        let shown = format!("{svid:?}");
        assert!(shown.contains("gateway") && !shown.contains("key"), "{shown}");
    }

    #[test]
    fn only_an_svid_with_its_key_is_accepted() {
        let (ca, chain, key, _) = issue();
        let other = KeyPair::generate().unwrap();
        assert_eq!(Svid::new(chain.clone(), other).unwrap_err().reason().as_str(), "key-mismatch");
        assert!(Svid::new(vec![], key.clone()).unwrap_err().to_string().contains("no certificate"));
        let long = vec![chain[0].clone(); MAX_CHAIN_LEN + 1];
        assert!(Svid::new(long, key.clone()).unwrap_err().to_string().contains("the limit is"));
        let root = Svid::new(vec![ca.root_der().to_vec()], key).unwrap_err().to_string();
        assert!(root.contains("names a trust domain"), "{root}");
    }
}
