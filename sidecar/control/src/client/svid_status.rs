//! Status of this sidecar's SVID: its root, any requested renewal, and revocation.

use crate::sync::send_if_changed;
use crate::trust_bundles::{is_revoked, root_id};
use causeway_identity::{BundleStore, Svid};
use causeway_model::Revision;
use causeway_wire::control::TrustReport;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum window over which requested renewals are spread.
const MAX_RENEWAL_WINDOW: Duration = Duration::from_secs(600);
/// Retry delay after a renewal that did not yield the requested root.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The first bytes of a root's fingerprint.
type RootPrefix = [u8; 8];

/// A renewal that a gateway requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RequestedRenewal {
    pub(super) root: RootPrefix,
    /// When to renew.
    pub(super) at: Instant,
}

/// A revoked SVID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevokedSvid {
    /// SHA-256 of its key.
    pub key: [u8; 32],
    /// Who reported the revocation, and why.
    pub cause: String,
}

/// Status of this sidecar's SVID.
#[derive(Debug)]
pub(super) struct SvidStatus {
    report: watch::Sender<TrustReport>,
    requested: watch::Sender<Option<RequestedRenewal>>,
    revoked: watch::Sender<Option<RevokedSvid>>,
}

impl SvidStatus {
    pub(super) fn new(svid: &Svid, bundles: &BundleStore, revision: Revision) -> Self {
        let report = TrustReport { bundles: revision, root: root(svid, bundles) };
        Self {
            report: watch::Sender::new(report),
            requested: watch::Sender::default(),
            revoked: watch::Sender::default(),
        }
    }

    /// The trust report to send to gateways.
    pub(super) fn report(&self) -> watch::Receiver<TrustReport> {
        self.report.subscribe()
    }

    /// The pending renewal request.
    pub(super) fn requested(&self) -> watch::Receiver<Option<RequestedRenewal>> {
        self.requested.subscribe()
    }

    /// The most recently revoked SVID.
    pub(super) fn revocation(&self) -> watch::Receiver<Option<RevokedSvid>> {
        self.revoked.subscribe()
    }

    /// Records that `bundles` are now at `revision`, and checks whether they revoke `svid`.
    pub(super) fn on_bundles_changed(
        &self,
        revision: Revision,
        svid: &Svid,
        bundles: &BundleStore,
    ) {
        let report = TrustReport { bundles: revision, root: root(svid, bundles) };
        send_if_changed(&self.report, report);
        if let Err(error) = bundles.peer_trust(svid.chain())
            && is_revoked(&error)
        {
            self.revoked(svid, error.to_string());
        }
    }

    /// Records that `svid` is now in use. Gateways are notified even if the root is unchanged.
    pub(super) fn on_renewed(&self, svid: &Svid, bundles: &BundleStore) {
        let root = root(svid, bundles);
        self.report.send_modify(|report| report.root = root);
        let first =
            bundles.get(svid.id().trust_domain()).map(|bundle| root_id(&bundle.fingerprint()));
        self.requested.send_if_modified(|requested| {
            let Some(was) = requested else { return false };
            // an SVID from the newest signing root is enough: a gateway that requested another root
            // is lagging
            let done = was.root == root || first == Some(root);
            *requested = if done {
                None
            } else {
                Some(RequestedRenewal { at: Instant::now() + RETRY_INTERVAL, ..*was })
            };
            true
        });
    }

    /// Schedules a renewal under `root` at a random time in `within`. Repeated requests for the
    /// same root keep that time.
    pub(super) fn schedule_renewal(&self, root: RootPrefix, within: Duration) {
        if self.report.borrow().root == root {
            return;
        }
        self.requested.send_if_modified(|requested| {
            if requested.is_some_and(|requested| requested.root == root) {
                return false;
            }
            let at = Instant::now() + within.min(MAX_RENEWAL_WINDOW).mul_f64(rand::random());
            *requested = Some(RequestedRenewal { root, at });
            true
        });
    }

    /// Records that `svid` was revoked.
    pub(super) fn revoked(&self, svid: &Svid, cause: String) {
        let key = *svid.key_hash();
        self.revoked.send_if_modified(|known| {
            let changed = known.as_ref().is_none_or(|known| known.key != key);
            if changed {
                *known = Some(RevokedSvid { key, cause });
            }
            changed
        });
    }
}

/// The root that `svid` chains to, or zeros if there is none.
fn root(svid: &Svid, bundles: &BundleStore) -> RootPrefix {
    bundles.root_of(svid.chain()).map_or_else(RootPrefix::default, |root| root_id(&root))
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_identity::{ClusterCa, KeyPair, TrustBundle};
    use causeway_model::Revocation;
    use std::time::SystemTime;

    struct World {
        old: ClusterCa,
        new: ClusterCa,
        bundles: BundleStore,
    }

    fn world() -> World {
        let ca = || ClusterCa::create(&"iad.mesh".parse().unwrap(), SystemTime::now()).unwrap();
        let world = World { old: ca(), new: ca(), bundles: BundleStore::new() };
        world.bundles.set(world.bundle(&[&world.old])).unwrap();
        world
    }

    impl World {
        fn bundle(&self, of: &[&ClusterCa]) -> TrustBundle {
            let roots = of.iter().map(|ca| ca.root_der().to_vec()).collect();
            TrustBundle::new(self.old.trust_domain().clone(), roots).unwrap()
        }

        fn svid(&self, ca: &ClusterCa) -> Svid {
            let key = KeyPair::generate().unwrap();
            let id = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
            let csr = key.csr().unwrap();
            let hour = Duration::from_secs(3600);
            Svid::new(ca.sign_svid(&csr, &id, SystemTime::now(), hour).unwrap(), key).unwrap()
        }
    }

    fn id(ca: &ClusterCa) -> RootPrefix {
        root_id(&ca.root_fingerprint())
    }

    #[tokio::test(start_paused = true)]
    async fn the_report_follows_bundles_and_svid() {
        let world = world();
        let svid = world.svid(&world.old);
        let own = SvidStatus::new(&svid, &world.bundles, Revision(0));
        let mut report = own.report();
        assert_eq!(
            *report.borrow_and_update(),
            TrustReport { bundles: Revision(0), root: id(&world.old) }
        );
        own.on_bundles_changed(Revision(4), &svid, &world.bundles);
        assert!(report.has_changed().unwrap());
        assert_eq!(report.borrow_and_update().bundles, Revision(4));
        own.on_bundles_changed(Revision(4), &svid, &world.bundles);
        assert!(!report.has_changed().unwrap());
        own.on_renewed(&world.svid(&world.old), &world.bundles);
        assert!(report.has_changed().unwrap(), "every renewal is told");
        report.mark_unchanged();
        // The SVID's root is dropped.
        world.bundles.set(world.bundle(&[&world.new])).unwrap();
        own.on_bundles_changed(Revision(5), &svid, &world.bundles);
        assert_eq!(*report.borrow(), TrustReport { bundles: Revision(5), root: [0; 8] });
    }

    #[tokio::test(start_paused = true)]
    async fn a_requested_renewal_is_scheduled_once_within_its_window() {
        let world = world();
        world.bundles.set(world.bundle(&[&world.new, &world.old])).unwrap();
        let own = SvidStatus::new(&world.svid(&world.old), &world.bundles, Revision(1));
        let requested = own.requested();
        own.schedule_renewal(id(&world.old), Duration::ZERO);
        assert_eq!(*requested.borrow(), None, "it is of that root");
        own.schedule_renewal(id(&world.new), Duration::from_secs(36_000));
        let first = requested.borrow().unwrap();
        assert!(first.at <= Instant::now() + MAX_RENEWAL_WINDOW);
        own.schedule_renewal(id(&world.new), Duration::ZERO);
        assert_eq!(*requested.borrow(), Some(first), "another gateway asks for the same");
        // A lagging gateway still signs with the old root.
        own.on_renewed(&world.svid(&world.old), &world.bundles);
        assert_eq!(requested.borrow().unwrap().at, Instant::now() + RETRY_INTERVAL);
        own.on_renewed(&world.svid(&world.new), &world.bundles);
        assert_eq!(*requested.borrow(), None);
        // A lagging gateway requests a root that no longer signs.
        own.schedule_renewal(id(&world.old), Duration::ZERO);
        own.on_renewed(&world.svid(&world.new), &world.bundles);
        assert_eq!(*requested.borrow(), None);
    }

    #[test]
    fn a_bundle_that_revokes_the_local_svid_is_reported() {
        let world = world();
        let svid = world.svid(&world.old);
        let own = SvidStatus::new(&svid, &world.bundles, Revision(1));
        own.on_bundles_changed(Revision(2), &svid, &world.bundles);
        assert_eq!(*own.revocation().borrow(), None);
        let revoke =
            Revocation { subject: svid.id().to_string().parse().unwrap(), issued_before: u64::MAX };
        world.bundles.set(world.bundle(&[&world.old]).with_revoked(vec![revoke]).unwrap()).unwrap();
        own.on_bundles_changed(Revision(3), &svid, &world.bundles);
        let revoked = own.revocation().borrow().clone().unwrap();
        assert_eq!(&revoked.key, svid.key_hash());
        assert!(revoked.cause.contains("spiffe://iad.mesh/ns/shop/sa/web"), "{}", revoked.cause);
    }
}
