//! Appends the root to the server's chain, for clients that have only its fingerprint.

use crate::{BundleStore, MAX_CHAIN_LEN, Svid, SvidSource, TrustBundle};
use arc_swap::ArcSwapOption;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;
use std::sync::Arc;

/// Presents the current SVID followed by the root it chains to, which changes with a rotation. A
/// root that was renewed with the same key is presented in each version that the bundle has.
#[derive(Debug)]
pub(super) struct RootChainResolver {
    svid: SvidSource,
    bundles: BundleStore,
    /// Presented while no bundle contains the SVID's root.
    fallback_root: CertificateDer<'static>,
    cached: ArcSwapOption<ChainWithRoot>,
}

/// The complete chain of an SVID, according to a bundle.
#[derive(Debug)]
struct ChainWithRoot {
    svid: Arc<Svid>,
    bundle: Arc<TrustBundle>,
    certified: Arc<CertifiedKey>,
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
        let bundle = self.bundles.get(svid.id().trust_domain());
        if let (Some(cached), Some(bundle)) = (self.cached.load().as_deref(), &bundle)
            && Arc::ptr_eq(&cached.svid, &svid)
            && Arc::ptr_eq(&cached.bundle, bundle)
        {
            return Arc::clone(&cached.certified);
        }
        let mut certified = CertifiedKey::clone(svid.certified());
        let roots = bundle.as_ref().map(|bundle| bundle.roots_of(svid.chain())).unwrap_or_default();
        if roots.is_empty() {
            certified.cert.push(self.fallback_root.clone());
        }
        let room = MAX_CHAIN_LEN.saturating_sub(certified.cert.len()).max(1);
        certified.cert.extend(roots.into_iter().take(room).map(|root| root.to_vec().into()));
        let certified = Arc::new(certified);
        let chain =
            bundle.map(|bundle| ChainWithRoot { svid, bundle, certified: certified.clone() });
        self.cached.store(chain.map(Arc::new));
        certified
    }
}

impl ResolvesServerCert for RootChainResolver {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.certified_key())
    }
}
