//! Trust bundles: the root certificates of a trust domain (SPIFFE Trust Domain and Bundle
//! specification) and its revocations.

mod revocation_index;
mod store;

pub(crate) use revocation_index::RevocationIndex;
pub use store::BundleStore;
pub(crate) use store::CompiledBundle;

use crate::IdentityError;
use crate::cert::{CertInfo, fingerprint};
use causeway_model::{Revocation, TrustDomain};
use rustls_pki_types::{CertificateDer, TrustAnchor};
use serde::{Deserialize, Serialize};

/// The roots and revocations of one trust domain. Both [`TrustBundle::new`] and deserialization
/// validate it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "UncheckedBundle")]
#[non_exhaustive]
pub struct TrustBundle {
    /// The trust domain that the roots belong to.
    pub trust_domain: TrustDomain,
    /// The root certificates (DER), the active signing root first.
    pub roots: Vec<Vec<u8>>,
    /// Certificates that are refused even though they chain to a root; at most
    /// [`Revocation::MAX_PER_DOMAIN`]. A revoked key also applies to intermediates whose validity
    /// starts at or before the cutoff.
    pub revoked: Vec<Revocation>,
}

#[derive(Deserialize)]
struct UncheckedBundle {
    trust_domain: TrustDomain,
    roots: Vec<Vec<u8>>,
    #[serde(default)]
    revoked: Vec<Revocation>,
}

impl TryFrom<UncheckedBundle> for TrustBundle {
    type Error = IdentityError;

    fn try_from(unchecked: UncheckedBundle) -> Result<Self, IdentityError> {
        Self::new(unchecked.trust_domain, unchecked.roots)?.with_revoked(unchecked.revoked)
    }
}

impl TrustBundle {
    /// Maximum number of roots in a bundle. Leaves room for overlapping rotations.
    pub const MAX_ROOTS: usize = 8;

    /// Creates a bundle from `roots` (DER), without revocations.
    ///
    /// # Errors
    /// [`IdentityError::Bundle`] unless there are 1 to [`TrustBundle::MAX_ROOTS`] roots, each a CA
    /// certificate of at most [`crate::MAX_CERTIFICATE_LEN`] bytes that names this trust domain or
    /// none.
    pub fn new(trust_domain: TrustDomain, roots: Vec<Vec<u8>>) -> Result<Self, IdentityError> {
        let bundle = Self { trust_domain, roots, revoked: Vec::new() };
        bundle.anchors()?;
        Ok(bundle)
    }

    /// Replaces the revocations. If a subject appears twice, the later cutoff applies.
    ///
    /// # Errors
    /// [`IdentityError::Bundle`] if there are more than [`Revocation::MAX_PER_DOMAIN`], if roots
    /// and revocations together exceed [`Revocation::MAX_TRUST_BYTES`], or if an identity belongs
    /// to another trust domain.
    pub fn with_revoked(mut self, revoked: Vec<Revocation>) -> Result<Self, IdentityError> {
        self.revoked = revoked;
        RevocationIndex::compile(&self)?;
        Ok(self)
    }

    /// SHA-256 of the first root. Join and link tokens pin this value.
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(self.roots.first().map_or(&[], Vec::as_slice))
    }

    /// Whether one of the roots has this SHA-256.
    pub fn has_root(&self, fingerprint: &[u8; 32]) -> bool {
        self.roots.iter().any(|root| crate::fingerprint(root) == *fingerprint)
    }

    /// The roots as webpki trust anchors. Validates again because the fields are public.
    pub(crate) fn anchors(&self) -> Result<Vec<TrustAnchor<'static>>, IdentityError> {
        let count = self.roots.len();
        if count == 0 || count > Self::MAX_ROOTS {
            return Err(
                self.error(format!("it has {count} roots, expected 1 to {}", Self::MAX_ROOTS))
            );
        }
        let numbered = self.roots.iter().enumerate();
        numbered
            .map(|(n, root)| {
                self.anchor(root).map_err(|e| self.error(format!("root {}: {e}", n + 1)))
            })
            .collect()
    }

    fn anchor(&self, root: &[u8]) -> Result<TrustAnchor<'static>, String> {
        let (anchor, named) = anchor(root)?;
        match named {
            Some(named) if named != self.trust_domain => {
                Err(format!("it belongs to trust domain {named}"))
            }
            _ => Ok(anchor),
        }
    }

    pub(crate) fn error(&self, cause: String) -> IdentityError {
        IdentityError::Bundle { trust_domain: self.trust_domain.clone(), cause }
    }
}

/// Returns the trust anchor of a root certificate and the trust domain it names, if any.
pub(crate) fn anchor(root: &[u8]) -> Result<(TrustAnchor<'static>, Option<TrustDomain>), String> {
    let named = CertInfo::parse(root)?.ca_trust_domain()?;
    let der = CertificateDer::from(root);
    let anchor =
        webpki::anchor_from_trusted_cert(&der).map_err(|e| format!("it is not X.509: {e}"))?;
    Ok((anchor.to_owned(), named))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterCa, KeyPair};
    use causeway_model::{NodeId, SpiffeId};
    use std::time::{Duration, SystemTime};

    fn ca(name: &str) -> ClusterCa {
        ClusterCa::create(&name.parse().unwrap(), SystemTime::now()).unwrap()
    }

    #[test]
    fn a_bundle_holds_only_roots_of_its_domain() {
        let iad = ca("iad.mesh");
        let phx = ca("phx.mesh");
        let td = iad.trust_domain().clone();
        let root = iad.root_der().to_vec();
        let id = SpiffeId::gateway(&td, NodeId(1));
        let csr = KeyPair::generate().unwrap().csr().unwrap();
        let leaf =
            iad.sign_svid(&csr, &id, SystemTime::now(), Duration::from_secs(60)).unwrap().remove(0);
        let cause = |roots| TrustBundle::new(td.clone(), roots).unwrap_err().to_string();
        assert!(cause(vec![]).contains("0 roots"));
        assert!(cause(vec![root.clone(); 9]).contains("9 roots"));
        assert!(cause(vec![root.clone(), leaf]).contains("root 2: it is not a CA"));
        assert!(cause(vec![phx.root_der().to_vec()]).contains("belongs to trust domain phx.mesh"));
        assert!(cause(vec![vec![0; 9000]]).contains("9000 bytes"));
        assert!(cause(vec![b"junk".to_vec()]).contains("not X.509"));
        let bundle = TrustBundle::new(td, vec![root.clone()]).unwrap();
        assert_eq!(bundle.fingerprint(), fingerprint(&root));
        assert!(bundle.has_root(&fingerprint(&root)) && !bundle.has_root(&[0; 32]));
    }

    #[test]
    fn a_bundle_revokes_only_identities_of_its_trust_domain() {
        let bundle = ca("iad.mesh").bundle();
        let revoke = |id: &str, count| {
            let one = Revocation { subject: id.parse().unwrap(), issued_before: 7 };
            bundle.clone().with_revoked(vec![one; count])
        };
        assert_eq!(revoke("spiffe://iad.mesh/ns/a/sa/b", 1024).unwrap().revoked.len(), 1024);
        let error = revoke("spiffe://iad.mesh/ns/a/sa/b", 1025).unwrap_err().to_string();
        assert!(error.contains("1025 revocations"), "{error}");
        let long = format!("spiffe://iad.mesh/ns/{}", vec!["a".repeat(60); 30].join("/"));
        let fit = Revocation::MAX_TRUST_BYTES / (long.len() + 18) - 1;
        assert_eq!(revoke(&long, fit).unwrap().revoked.len(), fit);
        let error = revoke(&long, fit + 2).unwrap_err().to_string();
        assert!(error.contains("the limit is 262144"), "{error}");
        let error = revoke("spiffe://phx.mesh/ns/a/sa/b", 1).unwrap_err().to_string();
        assert!(error.contains("spiffe://phx.mesh/ns/a/sa/b"), "{error}");
    }

    #[test]
    fn deserialization_checks() {
        let revoked = Revocation {
            subject: "spiffe://iad.mesh/ns/a/sa/b".parse().unwrap(),
            issued_before: 1_800_000_000,
        };
        let bundle = ca("iad.mesh").bundle().with_revoked(vec![revoked]).unwrap();
        let json = serde_json::to_string(&bundle).unwrap();
        assert_eq!(serde_json::from_str::<TrustBundle>(&json).unwrap(), bundle);
        let moved = json.replace("iad.mesh", "phx.mesh");
        assert!(
            serde_json::from_str::<TrustBundle>(&moved)
                .unwrap_err()
                .to_string()
                .contains("belongs to trust domain iad.mesh")
        );
        let foreign = json.replace("spiffe://iad.mesh", "spiffe://phx.mesh");
        assert!(serde_json::from_str::<TrustBundle>(&foreign).is_err());
    }
}
