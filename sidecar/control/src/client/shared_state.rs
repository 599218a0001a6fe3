//! The sidecar's identity and cached control plane state, written by the sessions and read through
//! the client.

use super::addresses::AddressCache;
use super::advice::LoggedAdvice;
use super::assignment::AssignmentCache;
use super::exports::{ExportedDomains, merge_exports};
use super::ingress_updates::IngressCache;
use super::instance_watches::InstanceWatches;
use super::registration::{LocalRegistration, RegistrationError};
use super::report_queues::ReportQueues;
use super::revision_gate::RevisionGate;
use super::session_request::SessionRequest;
use super::subscriptions::ServiceCache;
use super::svid_status::SvidStatus;
use super::vips::{NamedVip, VipResolver};
use crate::access_policies::ServedPolicies;
use crate::bootstrap::{Enroller, JoinedSidecar, RestoredState, SvidRequestError};
use crate::cluster_names::ClusterNames;
use crate::config::{ControlConfig, SharedEgressPolicies};
use crate::dry_runs::DryRunBuffer;
use crate::metrics::ClientMetrics;
use crate::routes::{RouteCache, RouteUpdates};
use crate::state_dir::{StateDir, StateSnapshot};
use crate::sync::send_if_changed;
use crate::trust_bundles::{PendingBundles, merge_revocations, trusted_bundles};
use causeway_identity::{BundleStore, Svid, SvidSource, TrustBundle};
use causeway_model::{
    ClusterFacts, Epoch, GatewayFacts, Health, Locality, NodeId, Revision, ServiceName,
    TrustDomain, WorkloadId,
};
use causeway_telemetry::TrafficSink;
use causeway_transport::{Overlay, OverlayAttachment};
use causeway_wire::control::{Bundles, EgressPolicies, Exposed, Register};
use causeway_wire::view::{CidSecret, EndpointView, ProbeSecret, ServiceRoutes};
use causeway_wire::{Cid, CidKeys};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Maximum number of gateways accepted in an update.
const MAX_GATEWAYS: usize = 256;
/// Maximum number of direct addresses advertised to gateways.
const MAX_DIRECT_ADDRESSES: usize = 8;
/// Maximum number of connection ID keys: an epoch has 4 bits.
const MAX_KEYS: usize = 16;

/// Status of the control connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlStatus {
    /// The gateways with an established session.
    pub connected: Vec<NodeId>,
    /// Whether at least one gateway has accepted the registration.
    pub registered: bool,
    /// The latest unresolved error, for operators.
    pub error: Option<String>,
    /// A permanent registration failure. The configuration is wrong and the process should exit.
    pub registration_error: Option<RegistrationError>,
    /// When the sidecar lost all gateways and began running on cached state.
    pub isolated_since: Option<Instant>,
}

/// The keys in use, kept to detect stale updates from lagging gateways.
struct OverlayKeys {
    cids: Vec<CidSecret>,
    probe: ProbeSecret,
}

impl OverlayKeys {
    fn newest(&self) -> (Option<Epoch>, Epoch) {
        (self.cids.iter().map(|key| key.epoch).max(), self.probe.epoch)
    }

    /// Whether these keys differ from `current` and neither kind is older.
    fn supersedes(&self, current: &Self) -> bool {
        let now = self.newest();
        let then = current.newest();
        now.0 >= then.0
            && now.1 >= then.1
            && (self.cids != current.cids || self.probe != current.probe)
    }
}

/// A service with the trust domains that it is exported to.
type ServiceExportEntry = (ServiceName, Vec<TrustDomain>);

/// The latest revisions of cluster-wide state, used to ignore lagging gateways.
struct RevisionGates {
    bundles: RevisionGate,
    exports: RevisionGate,
    /// The cluster's own roots as of the last attempt to save them.
    saved_roots: Vec<Vec<u8>>,
}

/// The trusted roots of `cluster`.
fn roots_of(cluster: &ClusterFacts, bundles: &BundleStore) -> Vec<Vec<u8>> {
    bundles.get(&cluster.trust_domain).map(|bundle| bundle.roots.clone()).unwrap_or_default()
}

/// A hash for detecting identical updates.
fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The sidecar's identity and cached control plane state.
pub(super) struct ClientState {
    pub(super) cluster: ClusterFacts,
    pub(super) workload: WorkloadId,
    pub(super) svid: SvidSource,
    pub(super) bundles: BundleStore,
    pub(super) svid_status: SvidStatus,
    pub(super) services: Arc<ServiceCache>,
    pub(super) watches: Arc<InstanceWatches>,
    pub(super) vips: VipResolver,
    pub(super) addresses: AddressCache,
    pub(super) registration: watch::Sender<LocalRegistration>,
    pub(super) assignment: AssignmentCache,
    pub(super) ingress: IngressCache,
    egress: SharedEgressPolicies,
    /// The platform's name for this workload.
    pub(super) instance: Option<String>,
    pub(super) exported: watch::Sender<ExportedDomains>,
    pub(super) access: watch::Sender<Arc<ServedPolicies>>,
    pub(super) routes: watch::Sender<Arc<RouteCache>>,
    pub(super) gateways: watch::Sender<Arc<Vec<GatewayFacts>>>,
    pub(super) status: watch::Sender<ControlStatus>,
    /// Cancelled when deregistration begins.
    pub(super) leaving: CancellationToken,
    /// Notified when state that is saved to disk changes.
    pub(super) dirty: Notify,
    /// Notified when the cluster's own roots or the egress policies change.
    pub(super) save_now: Notify,
    pub(super) metrics: ClientMetrics,
    /// Dry-run denials to report to gateways.
    pub(super) dry_runs: DryRunBuffer,
    /// Traffic and status to report to gateways.
    pub(super) traffic: TrafficSink,
    pub(super) report_queues: ReportQueues,
    pub(super) cluster_names: ClusterNames,
    pub(super) logged_advice: LoggedAdvice,
    /// The services that are reachable without the sidecar.
    pub(super) exposed: watch::Sender<Exposed>,
    pub(super) overlay: Overlay,
    pub(super) state_dir: Option<Arc<StateDir>>,
    /// The fields of a registration other than its services.
    register_template: Register,
    /// The template's locality only applies until the platform reports one.
    is_locality_assumed: bool,
    keys: Mutex<OverlayKeys>,
    gates: Mutex<RevisionGates>,
    route_updates: Mutex<RouteUpdates>,
    sessions: Mutex<BTreeMap<NodeId, mpsc::Sender<SessionRequest>>>,
}

impl ClientState {
    /// Creates the initial state and installs the keys in the overlay.
    pub(super) fn new(
        joined: JoinedSidecar,
        overlay: Overlay,
        ControlConfig { metrics, dry_runs, traffic, cluster_names, egress, .. }: ControlConfig,
    ) -> (Self, Enroller) {
        let JoinedSidecar {
            config,
            svid,
            bundles,
            cluster,
            attached,
            restored,
            state,
            enroller,
            is_locality_assumed,
        } = joined;
        let RestoredState {
            trust_revision,
            services,
            access,
            routes,
            assigned,
            vips,
            addresses,
            ..
        } = restored;
        let services = Arc::new(ServiceCache::new(services, Instant::now(), metrics.clone()));
        let register_template = Register {
            request: 0,
            services: Vec::new(),
            locality: config.locality,
            weight: config.weight.clamp(1, 1000),
            overlay: config.overlay.into_iter().take(MAX_DIRECT_ADDRESSES).collect(),
        };
        cluster_names.insert(&cluster.trust_domain, &cluster.name);
        access.clusters().for_each(|(domain, name)| cluster_names.insert(domain, name));
        let keys = OverlayKeys { cids: attached.cid_keys, probe: attached.probe_key };
        // bootstrap saved these
        let saved_roots = roots_of(&cluster, &bundles);
        let shared = Self {
            cluster,
            workload: attached.workload,
            svid_status: SvidStatus::new(&svid.current(), &bundles, trust_revision),
            svid,
            bundles,
            addresses: AddressCache::new(addresses, Arc::clone(&services)),
            services,
            watches: Arc::new(InstanceWatches::new(metrics.clone())),
            vips: VipResolver::new(vips),
            registration: watch::Sender::new(LocalRegistration::new(config.serve)),
            assignment: AssignmentCache::new(assigned),
            ingress: IngressCache::default(),
            egress,
            instance: config.instance,
            exported: watch::Sender::default(),
            access: watch::Sender::new(Arc::new(access)),
            routes: watch::Sender::new(Arc::new(routes)),
            gateways: watch::Sender::new(Arc::new(attached.gateways)),
            status: watch::Sender::default(),
            leaving: CancellationToken::new(),
            dirty: Notify::new(),
            save_now: Notify::new(),
            metrics,
            dry_runs,
            traffic,
            report_queues: ReportQueues::default(),
            cluster_names,
            logged_advice: LoggedAdvice::default(),
            exposed: watch::Sender::default(),
            overlay,
            state_dir: state,
            register_template,
            is_locality_assumed,
            keys: Mutex::new(keys),
            gates: Mutex::new(RevisionGates {
                bundles: RevisionGate::since(trust_revision),
                exports: RevisionGate::default(),
                saved_roots,
            }),
            route_updates: Mutex::default(),
            sessions: Mutex::default(),
        };
        shared.update_vip_metric();
        shared.install_keys(&shared.keys.lock());
        (shared, enroller)
    }

    /// Builds the `Register` message for `registration`.
    pub(super) fn register_message(
        &self,
        request: u32,
        registration: &LocalRegistration,
    ) -> Register {
        Register {
            request,
            services: registration.services(),
            locality: self.known_locality(),
            ..self.register_template.clone()
        }
    }

    /// Where this sidecar runs.
    pub(super) fn locality(&self) -> Locality {
        self.known_locality().unwrap_or_else(|| self.cluster.locality.clone())
    }

    fn known_locality(&self) -> Option<Locality> {
        let placement =
            if self.is_locality_assumed { self.addresses.known_placement() } else { None };
        let placed = placement.and_then(|placement| placement.locality);
        placed.or_else(|| self.register_template.locality.clone())
    }

    /// Those of `gateways` in this sidecar's zone. All if its zone is only assumed, because most
    /// sidecars join through the same gateway.
    pub(super) fn near_gateways(&self, gateways: &[GatewayFacts]) -> Vec<NodeId> {
        let here = match self.is_locality_assumed {
            true => self.addresses.known_placement().and_then(|placement| placement.locality),
            false => self.known_locality(),
        };
        let near = gateways
            .iter()
            .filter(|gateway| here.as_ref().is_none_or(|here| *here == gateway.locality));
        near.map(|gateway| gateway.node).collect()
    }

    /// The distance to `gateway`, or 0 if this sidecar has no locality.
    pub(super) fn distance(&self, gateway: &GatewayFacts) -> u8 {
        self.known_locality().map_or(0, |here| here.distance(&gateway.locality))
    }

    /// The request channels of all established sessions.
    pub(super) fn sessions(&self) -> Vec<mpsc::Sender<SessionRequest>> {
        self.sessions.lock().values().cloned().collect()
    }

    /// Adds or removes the session with `node`.
    pub(super) fn set_session(&self, node: NodeId, requests: Option<mpsc::Sender<SessionRequest>>) {
        let mut sessions = self.sessions.lock();
        match requests {
            Some(requests) => sessions.insert(node, requests),
            None => sessions.remove(&node),
        };
    }

    /// Handles the end of the session with `node`: updates from other gateways now take precedence.
    pub(super) fn on_session_closed(&self, node: NodeId) {
        self.set_session(node, None);
        self.report_queues.remove(node);
        self.assignment.on_session_closed(node);
        self.addresses.on_session_closed(node);
        if self.services.remove_gateway(node) {
            self.services_changed();
        }
        for (service, routes) in self.route_updates.lock().remove_gateway(node) {
            self.change_routes(|known| known.set(&service, routes));
        }
    }

    /// Drops service data from lost gateways after its grace period.
    pub(super) fn expire(&self, now: Instant) {
        if self.services.expire(now) {
            self.services_changed();
        }
    }

    /// Counts a change of a service and schedules saving it.
    pub(super) fn services_changed(&self) {
        self.metrics.service_updates.inc();
        self.dirty.notify_one();
    }

    /// Applies the routes of a service from `node`. Returns whether they were valid.
    pub(super) fn update_routes(&self, node: NodeId, received: ServiceRoutes) -> bool {
        let service = received.service.clone();
        // hold the lock so that another session cannot interleave
        let mut updates = self.route_updates.lock();
        match updates.insert(node, received) {
            Ok(routes) => self.change_routes(|known| known.set(&service, routes)),
            Err(error) => {
                tracing::warn!(
                    %service, gateway = %node, %error,
                    "rejected a route update for a service"
                );
                return false;
            }
        }
        true
    }

    fn change_routes(&self, change: impl FnOnce(&mut RouteCache) -> bool) {
        if self.routes.send_if_modified(|known| change(Arc::make_mut(known))) {
            self.dirty.notify_one();
        }
    }

    /// Drops the routes of services that are neither cached nor served.
    fn prune_routes(&self) {
        let served = self.registration.borrow().services();
        let kept = |service: &ServiceName| {
            served.iter().any(|served| served.name == *service) || self.services.contains(service)
        };
        let mut updates = self.route_updates.lock();
        updates.retain(kept);
        self.routes.send_if_modified(|known| {
            let forgets = known.services().any(|service| !kept(service));
            forgets && Arc::make_mut(known).retain(kept)
        });
    }

    pub(super) fn update_gateways(&self, gateways: Vec<GatewayFacts>) -> bool {
        if gateways.is_empty() || gateways.len() > MAX_GATEWAYS {
            return false;
        }
        if send_if_changed(&self.gateways, Arc::new(gateways)) {
            self.dirty.notify_one();
        }
        true
    }

    /// Trusts the bundles that a gateway lists, taken from `pending` or else from the current
    /// store. Returns whether the update was valid.
    ///
    /// Nothing changes if the local cluster's bundle is missing or the revision is older than the
    /// current one. `pending` is cleared only if it was applied or is outdated. Invalid bundles are
    /// skipped.
    pub(super) fn update_bundles(&self, received: &Bundles, pending: &mut PendingBundles) -> bool {
        // hold the lock so that another session cannot interleave
        let mut gates = self.gates.lock();
        if received.revision < gates.bundles.revision() {
            // the newer bundles supersede these
            pending.clear();
            return true;
        }
        let Some(usable) = pending.resolve(&received.domains, &self.bundles) else { return false };
        if !usable.iter().any(|bundle| bundle.trust_domain == self.cluster.trust_domain) {
            return false;
        }
        let parts: Vec<_> =
            usable.iter().map(|b| (b.trust_domain.as_str(), &b.roots, &b.revoked)).collect();
        let hash = fingerprint(&parts);
        let before = gates.bundles;
        if gates.bundles.accept(received.revision, hash)
            && self.bundles.replace_all(usable).is_err()
        {
            gates.bundles = before;
            return false;
        }
        pending.clear();
        if gates.bundles.revision() != before.revision() {
            self.dirty.notify_one();
        }
        self.acknowledge_bundles(&gates);
        true
    }

    /// Reports the revision of the bundles to the gateways, unless the cluster's own roots must be
    /// saved first. The report lets a root rotation proceed, after which a sidecar that restarts
    /// without the new root cannot verify its gateways.
    fn acknowledge_bundles(&self, gates: &RevisionGates) {
        let mut revision = gates.bundles.revision();
        if self.state_dir.is_some() && roots_of(&self.cluster, &self.bundles) != gates.saved_roots {
            revision = revision.min(self.svid_status.report().borrow().bundles);
            self.save_now.notify_one();
        }
        self.svid_status.on_bundles_changed(revision, &self.svid.current(), &self.bundles);
    }

    /// Acknowledges the cluster's own `roots` after an attempt to save them.
    pub(super) fn on_save_attempted(&self, roots: Vec<Vec<u8>>) {
        let mut gates = self.gates.lock();
        if gates.saved_roots != roots {
            gates.saved_roots = roots;
            self.acknowledge_bundles(&gates);
        }
    }

    /// Caches a virtual address received from a gateway.
    pub(super) fn cache_vip(&self, known: NamedVip) {
        if self.vips.insert(known) {
            self.update_vip_metric();
            self.dirty.notify_one();
        }
    }

    fn update_vip_metric(&self) {
        self.metrics.vips.set(i64::try_from(self.vips.count()).unwrap_or(i64::MAX));
    }

    /// Counts a dropped invalid message.
    pub(super) fn count_invalid_message(&self) {
        self.metrics.refused_messages.inc();
    }

    /// Installs a renewed SVID. Its bundle has no revision, so it is used only until gateways send
    /// theirs.
    ///
    /// # Errors
    /// Why the SVID is unusable. The current one then stays in use.
    pub(super) fn install_renewed_svid(
        &self,
        svid: Svid,
        bundle: TrustBundle,
    ) -> Result<Arc<Svid>, SvidRequestError> {
        let gates = self.gates.lock();
        if gates.bundles.revision() == Revision::default() {
            let known = self.bundles.get(&bundle.trust_domain);
            self.bundles.set(merge_revocations(bundle, known.as_deref())?)?;
        }
        // peers would also reject an SVID from a root that has not been distributed yet
        self.bundles.peer_trust(svid.chain())?;
        self.svid.replace(svid);
        let current = self.svid.current();
        self.svid_status.on_renewed(&current, &self.bundles);
        Ok(current)
    }

    /// Resets trust tracking after a rejoin so that the next bundle update is applied. If the
    /// credential's root was not trusted before, an older revision is accepted too.
    pub(super) fn on_rejoined(&self, trusted_before: bool) {
        let mut gates = self.gates.lock();
        let revision = if trusted_before { gates.bundles.revision() } else { Revision::default() };
        gates.bundles = RevisionGate::since(revision);
        self.acknowledge_bundles(&gates);
        self.svid_status.on_renewed(&self.svid.current(), &self.bundles);
        self.dirty.notify_one();
    }

    /// Records that a gateway refused `svid` as revoked, unless it has already been replaced.
    pub(super) fn on_svid_revoked(&self, svid: &Svid, cause: String) {
        if svid.key_hash() == self.svid.current().key_hash() {
            self.svid_status.revoked(svid, cause);
        }
    }

    /// Applies the exports of the served services, unless they are outdated.
    pub(super) fn update_exports(&self, revision: Revision, mut received: Vec<ServiceExportEntry>) {
        // an empty list means that the gateway has no data, not that nothing is exported
        if received.is_empty() {
            return;
        }
        received.iter_mut().for_each(|(_, domains)| domains.sort());
        received.sort();
        let mut gates = self.gates.lock();
        if gates.exports.accept(revision, fingerprint(&received)) {
            self.exported.send_if_modified(|known| merge_exports(known, received));
        }
    }

    /// Applies access policies received from a gateway.
    pub(super) fn update_access(&self, received: ServedPolicies) {
        received.clusters().for_each(|(domain, name)| self.cluster_names.insert(domain, name));
        self.change_access(|access| access.update(received));
    }

    /// Applies egress policies from a gateway, unless they are outdated.
    pub(super) fn update_egress(&self, received: EgressPolicies) {
        let has_changed = self.egress.send_if_modified(|known| {
            if known.as_ref().is_some_and(|known| known.revision > received.revision) {
                return false;
            }
            let received = Arc::new(received);
            known.replace(Arc::clone(&received)).is_none_or(|old| old.policies != received.policies)
        });
        if !has_changed {
            return;
        }
        // a restart must not open what has just been closed
        match self.egress.borrow().as_ref() {
            Some(known) if known.policies.is_empty() => self.dirty.notify_one(),
            Some(_) => self.save_now.notify_one(),
            None => {}
        }
    }

    /// This sidecar as an endpoint.
    pub(super) fn own_endpoint(&self) -> Option<EndpointView> {
        let keys = CidKeys::new(
            self.cluster.id,
            self.keys.lock().cids.iter().map(|cid_key| (cid_key.epoch, cid_key.key)),
        );
        let key = keys.newest()?;
        Some(EndpointView {
            instance: self.workload,
            cid: Cid::endpoint(self.cluster.id, key.epoch(), key.endpoint_tag(self.workload), 0),
            locality: self.locality(),
            weight: 1,
            health: Health::Healthy,
        })
    }

    /// Called after registering with a gateway that predates access policies.
    pub(super) fn assume_no_policies(&self) {
        let services = self.registration.borrow().services();
        self.change_access(|access| {
            access.default_open(services.into_iter().map(|served| served.name))
        });
    }

    fn change_access(&self, change: impl FnOnce(&mut ServedPolicies) -> bool) {
        if self.access.send_if_modified(|known| change(Arc::make_mut(known))) {
            self.dirty.notify_one();
        }
    }

    /// Installs keys from a gateway unless they are older than the current ones. Returns whether
    /// they were valid.
    pub(super) fn update_keys(&self, cids: Vec<CidSecret>, probe: ProbeSecret) -> bool {
        if cids.is_empty() || cids.len() > MAX_KEYS {
            return false;
        }
        let received = OverlayKeys { cids, probe };
        let mut keys = self.keys.lock();
        if received.supersedes(&keys) {
            *keys = received;
            self.install_keys(&keys);
            tracing::info!(newest = ?keys.newest(), "installed new cluster keys");
        }
        true
    }

    fn install_keys(&self, keys: &OverlayKeys) {
        let cids = keys.cids.iter().map(|secret| (secret.epoch, secret.key));
        self.overlay.attach(OverlayAttachment {
            cluster: self.cluster.id,
            workload: self.workload,
            cid_keys: CidKeys::new(self.cluster.id, cids),
            probe_key: keys.probe.key,
            probe_epoch_bits: keys.probe.epoch.low_bits(),
        });
    }

    /// The state to save to disk.
    pub(super) fn snapshot(&self) -> StateSnapshot {
        let services = self.services.snapshot(Instant::now());
        self.prune_routes();
        // hold the lock so that the bundles match the revision
        let gates = self.gates.lock();
        StateSnapshot {
            cluster: self.cluster.clone(),
            bundles: trusted_bundles(&self.bundles),
            trust: gates.bundles.revision(),
            gateways: self.gateways.borrow().to_vec(),
            services,
            access: ServedPolicies::clone(&self.access.borrow()),
            routes: RouteCache::clone(&self.routes.borrow()),
            assigned: self.assignment.current(),
            egress: self.egress.borrow().clone(),
            vips: self.vips.entries(),
            addresses: self.addresses.snapshot(Instant::now()),
        }
    }

    /// Saves a renewed SVID. A failure is logged and is not fatal.
    pub(super) async fn save_identity(&self, svid: Arc<Svid>) {
        let Some(state_dir) = self.state_dir.clone() else { return };
        let saved = tokio::task::spawn_blocking(move || state_dir.save_identity(&svid)).await;
        if let Ok(Err(error)) = saved {
            self.metrics.save_errors.inc();
            tracing::warn!(%error, reason = error.reason(), "cannot save the renewed SVID");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(cids: &[u64], probe: u64) -> OverlayKeys {
        let secret = |&epoch: &u64| CidSecret { epoch: Epoch(epoch), key: [1; 16] };
        let probe = ProbeSecret { epoch: Epoch(probe), key: [1; 32] };
        OverlayKeys { cids: cids.iter().map(secret).collect(), probe }
    }

    #[test]
    fn a_slower_gateway_does_not_bring_old_keys_back() {
        let current = keys(&[3, 4], 2);
        assert!(keys(&[4, 5], 2).supersedes(&current));
        assert!(keys(&[4], 2).supersedes(&current), "an epoch was dropped");
        assert!(keys(&[3, 4], 3).supersedes(&current));
        assert!(!keys(&[3, 4], 2).supersedes(&current), "the same again");
        assert!(!keys(&[2, 3], 2).supersedes(&current));
        assert!(!keys(&[4, 5], 1).supersedes(&current));
    }
}
