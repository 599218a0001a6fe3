//! Revocation lookup for one trust domain.

use crate::cert::CertInfo;
use crate::{IdentityError, TrustBundle};
use causeway_model::{Revocation, RevokedSubject, SpiffeId, trust_bundle_len};
use std::collections::HashMap;

/// The latest revocation cutoff for each subject of a bundle. Lookups take constant time.
#[derive(Default)]
pub(crate) struct RevocationIndex {
    identities: HashMap<SpiffeId, u64>,
    keys: HashMap<[u8; 32], u64>,
    /// The roots that name no trust domain, if the trust domain's own ID is revoked.
    restricted_roots: Vec<usize>,
}

impl RevocationIndex {
    pub(crate) fn compile(bundle: &TrustBundle) -> Result<Self, IdentityError> {
        let count = bundle.revoked.len();
        let max = Revocation::MAX_PER_DOMAIN;
        if count > max {
            return Err(bundle.error(format!("it has {count} revocations, the limit is {max}")));
        }
        let bytes = trust_bundle_len(&bundle.roots, &bundle.revoked);
        let max = Revocation::MAX_TRUST_BYTES;
        if bytes > max {
            return Err(bundle.error(format!(
                "its roots and revocations take {bytes} bytes, the limit is {max}: finish a root \
                 rotation, or remove revocations that are no longer needed"
            )));
        }
        let mut index = Self::default();
        for Revocation { subject, issued_before } in &bundle.revoked {
            let latest = match subject {
                RevokedSubject::Identity(id) if id.trust_domain() != &bundle.trust_domain => {
                    return Err(bundle
                        .error(format!("it revokes {id}, which belongs to another trust domain")));
                }
                RevokedSubject::Identity(id) => index.identities.entry(id.clone()).or_default(),
                RevokedSubject::Key(hash) => index.keys.entry(*hash).or_default(),
            };
            *latest = (*latest).max(*issued_before);
        }
        if index.identities.keys().any(|id| id.path().is_empty()) {
            let named = |root: &[u8]| CertInfo::parse(root).ok()?.ca_trust_domain().ok()?;
            let roots = 0..bundle.roots.len();
            index.restricted_roots =
                roots.filter(|at| named(&bundle.roots[*at]).is_none()).collect();
        }
        Ok(index)
    }

    /// Whether any key is revoked. If not, callers can skip hashing keys.
    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// The cutoff that revokes a leaf of `id` issued at `issued` (Unix seconds), if any. `key`
    /// computes its key hash.
    pub(crate) fn leaf_cutoff(
        &self,
        id: &SpiffeId,
        issued: u64,
        key: impl FnOnce() -> [u8; 32],
    ) -> Option<u64> {
        let by_id = self.identities.get(id).copied();
        let by_key = if self.has_keys() { self.keys.get(&key()).copied() } else { None };
        by_id.max(by_key).filter(|cutoff| issued <= *cutoff)
    }

    /// Whether a CA certificate with this key, valid from `not_before` (Unix seconds), is revoked.
    pub(crate) fn is_signer_revoked(&self, key: &[u8; 32], not_before: u64) -> bool {
        self.keys.get(key).is_some_and(|issued_before| not_before <= *issued_before)
    }

    /// Whether a chain to the root with this index needs an intermediate that names the domain.
    pub(crate) fn needs_named_signer(&self, root: usize) -> bool {
        self.restricted_roots.contains(&root)
    }
}
