//! The current SVID, shared with rustls and replaced on renewal.

use super::Svid;
use arc_swap::ArcSwap;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

/// The current SVID of a process. Clones share it. After [`SvidSource::replace`], all new
/// handshakes use the new SVID; established connections are unaffected.
#[derive(Clone, Debug)]
pub struct SvidSource(Arc<ArcSwap<Svid>>);

impl SvidSource {
    /// Creates a source with an initial SVID.
    pub fn new(svid: Svid) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(svid)))
    }

    /// The current SVID.
    pub fn current(&self) -> Arc<Svid> {
        self.0.load_full()
    }

    /// Uses `svid` for all future handshakes.
    pub fn replace(&self, svid: Svid) {
        self.0.store(Arc::new(svid));
    }
}

impl ResolvesServerCert for SvidSource {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(self.0.load().certified()))
    }
}

impl ResolvesClientCert for SvidSource {
    fn resolve(&self, _roots: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(self.0.load().certified()))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
