//! The bundles that a process currently trusts: those of its own cluster and of linked clusters.

use super::RevocationIndex;
use crate::{IdentityError, TrustBundle, fingerprint};
use arc_swap::ArcSwap;
use causeway_model::TrustDomain;
use rustls_pki_types::TrustAnchor;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;

/// A shared set of trust bundles, one per trust domain. Clones share the set. Reads are lock-free,
/// and a handshake in progress keeps the bundle it started with.
#[derive(Clone, Default)]
pub struct BundleStore(Arc<BundleStoreInner>);

type BundleMap = BTreeMap<TrustDomain, Arc<CompiledBundle>>;

#[derive(Default)]
struct BundleStoreInner {
    entries: ArcSwap<BundleMap>,
    /// Change counter. Its internal lock also serializes writers.
    changes: watch::Sender<u64>,
}

/// A bundle with its roots and revocations compiled.
pub(crate) struct CompiledBundle {
    bundle: Arc<TrustBundle>,
    /// In the order of the bundle's roots.
    pub(crate) anchors: Vec<TrustAnchor<'static>>,
    /// SHA-256 of the roots, in the same order.
    pub(crate) fingerprints: Vec<[u8; 32]>,
    pub(crate) revoked: RevocationIndex,
}

impl CompiledBundle {
    fn compile(bundle: TrustBundle) -> Result<(TrustDomain, Arc<Self>), IdentityError> {
        let anchors = bundle.anchors()?;
        let revoked = RevocationIndex::compile(&bundle)?;
        let fingerprints = bundle.roots.iter().map(|root| fingerprint(root)).collect();
        let domain = bundle.trust_domain.clone();
        Ok((domain, Arc::new(Self { bundle: Arc::new(bundle), anchors, fingerprints, revoked })))
    }
}

impl BundleStore {
    /// Creates an empty store, which trusts no one.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a bundle, replacing any bundle of the same trust domain.
    ///
    /// # Errors
    /// [`IdentityError::Bundle`] if the bundle fails the checks of [`TrustBundle::new`] or
    /// [`TrustBundle::with_revoked`]. The store is then unchanged.
    pub fn set(&self, bundle: TrustBundle) -> Result<(), IdentityError> {
        let (domain, entry) = CompiledBundle::compile(bundle)?;
        self.update(|entries| {
            entries.insert(domain, entry);
        });
        Ok(())
    }

    /// Stops trusting `trust_domain`. Returns whether it was trusted.
    pub fn remove(&self, trust_domain: &TrustDomain) -> bool {
        self.update(|entries| {
            entries.remove(trust_domain);
        })
    }

    /// Replaces all bundles. If a trust domain appears twice, the last bundle wins.
    ///
    /// # Errors
    /// Same as [`BundleStore::set`]. The store is then unchanged.
    pub fn replace_all(&self, bundles: Vec<TrustBundle>) -> Result<(), IdentityError> {
        let new =
            bundles.into_iter().map(CompiledBundle::compile).collect::<Result<BundleMap, _>>()?;
        self.update(|entries| *entries = new);
        Ok(())
    }

    /// The number of changes so far. Writing an identical bundle is not a change.
    pub fn generation(&self) -> u64 {
        *self.0.changes.borrow()
    }

    /// Subscribes to the [`generation`](Self::generation), which increases once a change is
    /// visible. To watch a connection, subscribe before calling [`peer_trust`](Self::peer_trust),
    /// so that no change is missed.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Applies `change` and returns whether anything changed.
    fn update(&self, change: impl FnOnce(&mut BundleMap)) -> bool {
        self.0.changes.send_if_modified(|generation| {
            let before = self.0.entries.load_full();
            let mut after = BundleMap::clone(&before);
            change(&mut after);
            let same = before
                .values()
                .map(|entry| &entry.bundle)
                .eq(after.values().map(|entry| &entry.bundle));
            if !same {
                self.0.entries.store(Arc::new(after));
                *generation += 1;
            }
            !same
        })
    }

    /// The bundle of `trust_domain`, if it is trusted.
    pub fn get(&self, trust_domain: &TrustDomain) -> Option<Arc<TrustBundle>> {
        Some(Arc::clone(&self.entry(trust_domain)?.bundle))
    }

    /// The trusted domains, sorted.
    pub fn domains(&self) -> Vec<TrustDomain> {
        self.0.entries.load().keys().cloned().collect()
    }

    pub(crate) fn entry(&self, trust_domain: &TrustDomain) -> Option<Arc<CompiledBundle>> {
        self.0.entries.load().get(trust_domain).cloned()
    }
}

impl fmt::Debug for BundleStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BundleStore").field(&self.domains()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterCa;
    use std::time::SystemTime;

    fn bundle(name: &str) -> TrustBundle {
        ClusterCa::create(&name.parse().unwrap(), SystemTime::now()).unwrap().bundle()
    }

    #[test]
    fn clones_share_their_bundles() {
        let store = BundleStore::new();
        let other = store.clone();
        let iad = bundle("iad.mesh");
        let phx = bundle("phx.mesh");
        store.set(iad.clone()).unwrap();
        assert_eq!(*other.get(&iad.trust_domain).unwrap(), iad);
        let newer = bundle("iad.mesh");
        store.set(newer.clone()).unwrap();
        assert_eq!(*other.get(&iad.trust_domain).unwrap(), newer);
        other.replace_all(vec![phx.clone()]).unwrap();
        assert_eq!(store.domains(), std::slice::from_ref(&phx.trust_domain));
        assert!(store.remove(&phx.trust_domain) && !store.remove(&phx.trust_domain));
        assert!(other.domains().is_empty());
    }

    #[test]
    fn only_changes_are_reported() {
        let store = BundleStore::new();
        let mut changes = store.clone().changes();
        let mut told = || {
            let told = changes.has_changed().unwrap();
            assert_eq!(*changes.borrow_and_update(), store.generation());
            told
        };
        let iad = bundle("iad.mesh");
        store.set(iad.clone()).unwrap();
        assert!(told() && !told());
        store.set(iad.clone()).unwrap();
        store.replace_all(vec![iad.clone()]).unwrap();
        assert!(!told() && !store.remove(&"phx.mesh".parse().unwrap()) && !told());
        let subject = "spiffe://iad.mesh/ns/a/sa/b".parse().unwrap();
        let revoked = vec![causeway_model::Revocation { subject, issued_before: 1 }];
        store.set(iad.clone().with_revoked(revoked).unwrap()).unwrap();
        assert!(told());
        assert!(store.remove(&iad.trust_domain) && told());
        assert_eq!(store.generation(), 3);
    }

    #[test]
    fn an_invalid_bundle_changes_nothing() {
        let store = BundleStore::new();
        let good = bundle("iad.mesh");
        store.set(good.clone()).unwrap();
        let mut bad = bundle("phx.mesh");
        bad.roots.clear();
        assert_eq!(store.set(bad.clone()).unwrap_err().reason().as_str(), "bad-bundle");
        assert!(store.replace_all(vec![bad]).is_err());
        assert_eq!(store.domains(), [good.trust_domain]);
    }
}
