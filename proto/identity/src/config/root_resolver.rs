//! Appends the root to the server's chain, for clients that have only its fingerprint.

use crate::{BundleStore, Svid, SvidSource};
use arc_swap::ArcSwapOption;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;
use std::sync::Arc;

/// Presents the current SVID followed by the root it chains to, which changes with a rotation.
#[derive(Debug)]
pub(super) struct RootChainResolver {
    svid: SvidSource,
    bundles: BundleStore,
    /// Presented while no bundle contains the SVID's root.
    fallback_root: CertificateDer<'static>,
    /// The last SVID whose root was found, with its complete chain.
    cached: ArcSwapOption<(Arc<Svid>, Arc<CertifiedKey>)>,
}

impl RootChainResolver {
    pub(super) fn new(
        svid: SvidSource,
        bundles: BundleStore,
        fallback_root: CertificateDer<'static>,
    ) -> Self {
        Self { svid, bundles, fallback_root, cached: ArcSwapOption::empty() }
    }

    fn certified_key(&self) -> Arc<CertifiedKey> {
        let svid = self.svid.current();
        if let Some((_, certified)) =
            self.cached.load().as_deref().filter(|(of, _)| Arc::ptr_eq(of, &svid))
        {
            return Arc::clone(certified);
        }
        let bundle = self.bundles.get(svid.id().trust_domain());
        let root = bundle.and_then(|bundle| {
            let root_fingerprint = bundle.root_of(svid.chain())?;
            bundle.roots.iter().find(|root| crate::fingerprint(root) == root_fingerprint).cloned()
        });
        let mut certified = CertifiedKey::clone(svid.certified());
        let Some(root) = root else {
            certified.cert.push(self.fallback_root.clone());
            return Arc::new(certified);
        };
        certified.cert.push(root.into());
        let certified = Arc::new(certified);
        self.cached.store(Some(Arc::new((svid, Arc::clone(&certified)))));
        certified
    }
}

impl ResolvesServerCert for RootChainResolver {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.certified_key())
    }
}
