//! The sidecar's SVID and trust bundles, and what it reports about them.

use super::storage::Storage;
use super::svid_status::SvidStatus;
use crate::bootstrap::SvidRequestError;
use crate::trust_bundles::merge_revocations;
use causeway_identity::{BundleStore, Svid, SvidSource, TrustBundle};
use causeway_model::Revision;
use parking_lot::Mutex;
use std::sync::Arc;

/// Who the sidecar is and whom it trusts. Methods that take the bundles' revision run while the
/// configuration store is locked.
pub(super) struct Identity {
    pub(super) svid: SvidSource,
    pub(super) bundles: BundleStore,
    pub(super) status: SvidStatus,
    storage: Arc<Storage>,
    /// The cluster's own roots as of the last attempt to save them.
    saved_roots: Mutex<Vec<Vec<u8>>>,
}

impl Identity {
    /// Starts with the bundles that bootstrap has saved.
    pub(super) fn new(
        svid: SvidSource,
        bundles: BundleStore,
        revision: Revision,
        storage: Arc<Storage>,
    ) -> Self {
        let status = SvidStatus::new(&svid.current(), &bundles, revision);
        let saved_roots = Mutex::new(own_roots(&svid, &bundles));
        Self { svid, bundles, status, storage, saved_roots }
    }

    /// Reports the revision of the bundles to the gateways, unless the cluster's own roots must be
    /// saved first. The report lets a root rotation proceed, after which a sidecar that restarts
    /// without the new root cannot verify its gateways.
    pub(super) fn acknowledge_bundles(&self, mut revision: Revision) {
        let is_saved = own_roots(&self.svid, &self.bundles) == *self.saved_roots.lock();
        if self.storage.dir.is_some() && !is_saved {
            revision = revision.min(self.status.report().borrow().bundles);
            self.storage.save_now();
        }
        self.status.on_bundles_changed(revision, &self.svid.current(), &self.bundles);
    }

    /// Acknowledges the cluster's own `roots` after an attempt to save them.
    pub(super) fn on_save_attempted(&self, roots: Vec<Vec<u8>>, revision: Revision) {
        if *self.saved_roots.lock() != roots {
            *self.saved_roots.lock() = roots;
            self.acknowledge_bundles(revision);
        }
    }

    /// Installs a renewed SVID. Its bundle has no revision, so it is used only until gateways send
    /// theirs.
    ///
    /// # Errors
    /// Why the SVID is unusable. The current one then stays in use.
    pub(super) fn install_renewed(
        &self,
        svid: Svid,
        bundle: TrustBundle,
        revision: Revision,
    ) -> Result<Arc<Svid>, SvidRequestError> {
        if revision == Revision::default() {
            let known = self.bundles.get(&bundle.trust_domain);
            self.bundles.set(merge_revocations(bundle, known.as_deref())?)?;
        }
        // peers would also reject an SVID from a root that has not been distributed yet
        self.bundles.peer_trust(svid.chain())?;
        self.svid.replace(svid);
        let current = self.svid.current();
        self.status.on_renewed(&current, &self.bundles);
        Ok(current)
    }

    /// Reports the SVID and the bundle that came with a new join.
    pub(super) fn on_rejoined(&self, revision: Revision) {
        self.acknowledge_bundles(revision);
        self.status.on_renewed(&self.svid.current(), &self.bundles);
        self.storage.save_later();
    }

    /// Records that a gateway refused `svid` as revoked, unless it has already been replaced.
    pub(super) fn on_revoked(&self, svid: &Svid, cause: String) {
        if svid.key_hash() == self.svid.current().key_hash() {
            self.status.revoked(svid, cause);
        }
    }
}

/// The trusted roots of the sidecar's own cluster.
fn own_roots(svid: &SvidSource, bundles: &BundleStore) -> Vec<Vec<u8>> {
    let bundle = bundles.get(svid.current().id().trust_domain());
    bundle.map(|bundle| bundle.roots.clone()).unwrap_or_default()
}
