//! What this sidecar is and what it has learned: shared by the sessions that learn it and everybody who asks.

use super::access_policies::ServedPolicies;
use super::advice::LoggedAdvice;
use super::assignment::AssignmentCache;
use super::exports::{ExportedDomains, merge_exports};
use super::instance_watches::InstanceWatches;
use super::registration::{LocalRegistration, RegistrationError};
use super::revision_gate::RevisionGate;
use super::routes::{RouteCache, RouteUpdates as RouteWords};
use super::session::SessionRequest;
use super::subscriptions::{PublishOutcome, ServiceCache};
use super::svid_status::SvidStatus;
use super::vips::{NamedVip, VipResolver};
use crate::bootstrap::{Enroller, JoinedSidecar};
use crate::cluster_names::ClusterNames;
use crate::config::ControlConfig;
use crate::dry_runs::DryRunBuffer;
use crate::metrics::ClientMetrics;
use crate::state_dir::{StateDir, StateSnapshot};
use crate::trust_bundles::{PendingBundles, merge_revocations, trusted_bundles};
use causeway_identity::{BundleStore, Svid, SvidSource, TrustBundle};
use causeway_model::{
    ClusterFacts, Epoch, GatewayFacts, Locality, NodeId, Revision, ServiceName, TrustDomain, WorkloadId,
};
use causeway_transport::{Overlay, OverlayAttachment};
use causeway_wire::CidKeys;
use causeway_wire::control::{Bundles, Exposed, Register, ToSidecar};
use causeway_wire::view::{CidSecret, Offer, ProbeSecret, ServiceRoutes};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

const LOG_TARGET: &str = "causeway_client::control::picture";

/// The most gateways that a cluster may name.
const MAX_GATEWAYS: usize = 256;
/// The most direct addresses that gateways are told.
const MAX_DIRECT_ADDRESSES: usize = 8;
/// The most keys of one kind that a gateway may name: epochs are told apart by 4 bits.
const MAX_KEYS: usize = 16;

/// How the control connections are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlStatus {
    /// The gateways that have welcomed this sidecar.
    pub connected: Vec<NodeId>,
    /// Whether a registration stands with one of them.
    pub registered: bool,
    /// The last error that is not mended yet, for the operator.
    pub error: Option<String>,
    /// Why this workload may not serve what it is to serve: the configuration is wrong, and the process should end.
    pub registration_error: Option<RegistrationError>,
    /// Since when no gateway has answered and the sidecar goes on with what it knows.
    pub isolated_since: Option<Instant>,
}

/// The keys in use, to tell news from what a slower gateway repeats.
struct OverlayKeys {
    cids: Vec<CidSecret>,
    probe: ProbeSecret,
}

impl OverlayKeys {
    fn newest(&self) -> (Option<Epoch>, Epoch) {
        (self.cids.iter().map(|key| key.epoch).max(), self.probe.epoch)
    }

    /// Whether these replace `current`: neither kind is older, and something differs.
    fn supersedes(&self, current: &Self) -> bool {
        let (now, then) = (self.newest(), current.newest());
        now.0 >= then.0 && now.1 >= then.1 && (self.cids != current.cids || self.probe != current.probe)
    }
}

/// A service with the trust domains that it is exported to.
type ServiceExportEntry = (ServiceName, Vec<TrustDomain>);

/// What gateways say of the cluster as a whole, by which those that lag behind are known.
#[derive(Default)]
struct RevisionGates {
    bundles: RevisionGate,
    exports: RevisionGate,
}

/// A number by which equal words are known.
fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// What this sidecar is and what it has learned.
pub(super) struct ClientState {
    pub(super) cluster: ClusterFacts,
    pub(super) workload: WorkloadId,
    pub(super) svid: SvidSource,
    pub(super) bundles: BundleStore,
    /// How its own SVID stands.
    pub(super) svid_status: SvidStatus,
    pub(super) services: Arc<ServiceCache>,
    pub(super) watches: Arc<InstanceWatches>,
    pub(super) vips: VipResolver,
    pub(super) registration: watch::Sender<LocalRegistration>,
    pub(super) assignment: AssignmentCache,
    /// How the platform calls this workload.
    pub(super) instance: Option<String>,
    pub(super) exported: watch::Sender<ExportedDomains>,
    pub(super) access: watch::Sender<Arc<ServedPolicies>>,
    pub(super) routes: watch::Sender<Arc<RouteCache>>,
    pub(super) gateways: watch::Sender<Arc<Vec<GatewayFacts>>>,
    pub(super) status: watch::Sender<ControlStatus>,
    /// Cancelled once goodbye has been said.
    pub(super) leaving: CancellationToken,
    /// Something that is saved has changed.
    pub(super) dirty: Notify,
    pub(super) metrics: ClientMetrics,
    /// What gateways are to be told of dry runs.
    pub(super) dry_runs: DryRunBuffer,
    /// What clusters are called.
    cluster_names: ClusterNames,
    /// What gateways had to say to whoever runs this workload.
    pub(super) logged_advice: LoggedAdvice,
    /// The services that can be reached around the sidecar.
    pub(super) exposed: watch::Sender<Exposed>,
    pub(super) overlay: Overlay,
    pub(super) state_dir: Option<Arc<StateDir>>,
    /// What a registration says besides services.
    register_template: Register,
    keys: Mutex<OverlayKeys>,
    gates: Mutex<RevisionGates>,
    route_updates: Mutex<RouteWords>,
    sessions: Mutex<BTreeMap<NodeId, mpsc::Sender<SessionRequest>>>,
}

impl ClientState {
    /// The picture right after the start; gives the overlay its keys.
    pub(super) fn new(
        joined: JoinedSidecar,
        overlay: Overlay,
        ControlConfig { metrics, dry_runs, cluster_names, .. }: ControlConfig,
    ) -> (Self, Enroller) {
        let JoinedSidecar {
            config,
            svid,
            bundles,
            trust_revision,
            cluster,
            attached,
            services,
            access,
            routes,
            assigned,
            vips,
            state: status,
            enroller,
        } = joined;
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
        let shared = Self {
            cluster,
            workload: attached.workload,
            svid_status: SvidStatus::new(&svid.current(), &bundles, trust_revision),
            svid,
            bundles,
            services: Arc::new(ServiceCache::new(services, Instant::now(), metrics.clone())),
            watches: Arc::new(InstanceWatches::new(metrics.clone())),
            vips: VipResolver::new(vips),
            registration: watch::Sender::new(LocalRegistration::new(config.serve)),
            assignment: AssignmentCache::new(assigned),
            instance: config.instance,
            exported: watch::Sender::default(),
            access: watch::Sender::new(Arc::new(access)),
            routes: watch::Sender::new(Arc::new(routes)),
            gateways: watch::Sender::new(Arc::new(attached.gateways)),
            status: watch::Sender::default(),
            leaving: CancellationToken::new(),
            dirty: Notify::new(),
            metrics,
            dry_runs,
            cluster_names,
            logged_advice: LoggedAdvice::default(),
            exposed: watch::Sender::default(),
            overlay,
            state_dir: status,
            register_template,
            keys: Mutex::new(keys),
            gates: Mutex::new(RevisionGates {
                bundles: RevisionGate::since(trust_revision),
                ..RevisionGates::default()
            }),
            route_updates: Mutex::default(),
            sessions: Mutex::default(),
        };
        shared.update_vip_metric();
        shared.install_keys(&shared.keys.lock().unwrap_or_else(PoisonError::into_inner));
        (shared, enroller)
    }

    /// The registration as a message, with `registration`'s services.
    pub(super) fn register_message(&self, request: u32, registration: &LocalRegistration) -> Register {
        Register { request, services: registration.services(), ..self.register_template.clone() }
    }

    /// Where this sidecar runs.
    pub(super) fn locality(&self) -> Locality {
        self.register_template.locality.clone().unwrap_or_else(|| self.cluster.locality.clone())
    }

    /// How far a gateway is, as far as this sidecar knows where it runs itself.
    pub(super) fn distance(&self, gateway: &GatewayFacts) -> u8 {
        self.register_template.locality.as_ref().map_or(0, |here| here.distance(&gateway.locality))
    }

    /// The sessions that stand.
    pub(super) fn sessions(&self) -> Vec<mpsc::Sender<SessionRequest>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// The session with `node` stands, or no more.
    pub(super) fn set_session(&self, node: NodeId, requests: Option<mpsc::Sender<SessionRequest>>) {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        match requests {
            Some(requests) => sessions.insert(node, requests),
            None => sessions.remove(&node),
        };
    }

    /// The session with `node` has ended: what it said of services counts for less now.
    pub(super) fn on_session_closed(&self, node: NodeId) {
        self.set_session(node, None);
        self.assignment.on_session_closed(node);
        if self.services.remove_gateway(node) {
            self.services_changed();
        }
        for (service, routes) in self.route_updates().remove_gateway(node) {
            self.change_routes(|known| known.set(&service, routes));
        }
    }

    fn route_updates(&self) -> MutexGuard<'_, RouteWords> {
        self.route_updates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn gates(&self) -> MutexGuard<'_, RevisionGates> {
        self.gates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets what lost gateways said of services, where others have said something for a while.
    pub(super) fn expire(&self, now: Instant) {
        if self.services.expire(now) {
            self.services_changed();
        }
    }

    fn services_changed(&self) {
        self.metrics.service_updates.inc();
        self.dirty.notify_one();
    }

    /// Takes what gateway `node` tells without being asked; whether it was acceptable.
    pub(super) fn apply_update(&self, node: NodeId, message: ToSidecar) -> bool {
        let valid = match message {
            ToSidecar::Gateways(received) => self.update_gateways(received.gateways),
            ToSidecar::Service(view) => self.update_service(node, view),
            ToSidecar::ServiceRoutes(received) => self.update_routes(node, received),
            ToSidecar::ExportedTo(received) => {
                self.update_exports(received.revision, received.services);
                true
            }
            ToSidecar::InstancesGone(received) => {
                let gone = self.watches.mark_gone(&received.instances);
                self.metrics.instances_gone.inc_by(gone as u64);
                true
            }
            ToSidecar::Assigned(received) if self.instance.is_some() => {
                if self.assignment.update(node, received) {
                    self.dirty.notify_one();
                }
                true
            }
            ToSidecar::Keys(received) => self.update_keys(received.cid_keys, received.probe_key),
            ToSidecar::RenewNow(received) => {
                self.svid_status
                    .schedule_renewal(received.root, Duration::from_millis(received.within_ms.into()));
                true
            }
            _ => false,
        };
        if !valid {
            self.metrics.refused_messages.inc();
        }
        valid
    }

    fn update_service(&self, node: NodeId, view: causeway_wire::view::ServiceView) -> bool {
        for Offer { cluster, .. } in &view.offers {
            self.cluster_names.insert(&cluster.trust_domain, &cluster.name);
        }
        let published = self.services.publish(node, view, Instant::now());
        if published == PublishOutcome::Changed {
            self.services_changed();
        }
        published != PublishOutcome::Refused
    }

    fn update_routes(&self, node: NodeId, received: ServiceRoutes) -> bool {
        let service = received.service.clone();
        // held, so that another session's cannot come between
        let mut updates = self.route_updates();
        match updates.insert(node, received) {
            Ok(routes) => self.change_routes(|known| known.set(&service, routes)),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %service, gateway = %node, %error, "the routes of a service are not taken");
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

    /// Forgets the routes of services that nothing is remembered of, and that are not served.
    fn prune_routes(&self) {
        let served = self.registration.borrow().services();
        let kept = |service: &ServiceName| {
            served.iter().any(|served| served.name == *service) || self.services.contains(service)
        };
        let mut updates = self.route_updates();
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
        let changed = self.gateways.send_if_modified(|known| {
            let changed = **known != gateways;
            if changed {
                *known = Arc::new(gateways);
            }
            changed
        });
        if changed {
            self.dirty.notify_one();
        }
        true
    }

    /// Believes the bundles that a gateway says count: those in `telling`, and of the others what is believed already. Nothing changes
    /// if its own cluster's is missing, or they are of an older revision than those that are believed; what is in `telling` stays
    /// there unless it has been taken, or is known to be older. A bundle that cannot be used is left out. Whether it was acceptable.
    pub(super) fn update_bundles(&self, received: &Bundles, pending: &mut PendingBundles) -> bool {
        let valid = self.apply_bundles(received, pending);
        if !valid {
            self.metrics.refused_messages.inc();
        }
        valid
    }

    fn apply_bundles(&self, received: &Bundles, pending: &mut PendingBundles) -> bool {
        // held while they are taken over, so that another session's cannot come between
        let mut gates = self.gates();
        if received.revision < gates.bundles.revision() {
            // whoever believes the newer ones misses nothing of these
            pending.clear();
            return true;
        }
        let Some(usable) = pending.resolve(&received.domains, &self.bundles) else { return false };
        if !usable.iter().any(|bundle| bundle.trust_domain == self.cluster.trust_domain) {
            return false;
        }
        let parts: Vec<_> = usable.iter().map(|b| (b.trust_domain.as_str(), &b.roots, &b.revoked)).collect();
        let hash = fingerprint(&parts);
        let before = gates.bundles;
        if gates.bundles.accept(received.revision, hash) && self.bundles.replace_all(usable).is_err() {
            gates.bundles = before;
            return false;
        }
        pending.clear();
        if gates.bundles.revision() != before.revision() {
            self.dirty.notify_one();
        }
        self.svid_status.on_bundles_changed(gates.bundles.revision(), &self.svid.current(), &self.bundles);
        true
    }

    /// Takes what a gateway answered.
    pub(super) fn cache_vip(&self, known: NamedVip) {
        if self.vips.insert(known) {
            self.update_vip_metric();
            self.dirty.notify_one();
        }
    }

    fn update_vip_metric(&self) {
        self.metrics.vips.set(i64::try_from(self.vips.count()).unwrap_or(i64::MAX));
    }

    /// A message that breaks a rule was dropped.
    pub(super) fn count_invalid_message(&self) {
        self.metrics.refused_messages.inc();
    }

    /// Takes a renewed SVID. The bundle that came with it counts only until gateways have told theirs, which bear a revision.
    ///
    /// # Errors
    /// Why the SVID is of no use; then the one in use stays.
    pub(super) fn install_renewed_svid(&self, svid: Svid, bundle: TrustBundle) -> Result<Arc<Svid>, String> {
        let gates = self.gates();
        if gates.bundles.revision() == Revision::default() {
            let known = self.bundles.get(&bundle.trust_domain);
            let kept =
                merge_revocations(bundle, known.as_deref()).and_then(|bundle| self.bundles.set(bundle));
            kept.map_err(|error| error.to_string())?;
        }
        // peers believe no more than this sidecar does: an SVID of a root that has not been told yet would be refused
        self.bundles.peer_trust(svid.chain()).map_err(|error| error.to_string())?;
        self.svid.replace(svid);
        let current = self.svid.current();
        self.svid_status.on_renewed(&current, &self.bundles);
        Ok(current)
    }

    /// After a token brought an identity again, whose bundle is believed: the next word of a gateway on trust counts whatever it
    /// says, and if the token's root was not believed before, also if it seems to be older.
    pub(super) fn on_rejoined(&self, trusted_before: bool) {
        let mut gates = self.gates();
        let revision = if trusted_before { gates.bundles.revision() } else { Revision::default() };
        gates.bundles = RevisionGate::since(revision);
        self.svid_status.on_bundles_changed(revision, &self.svid.current(), &self.bundles);
        self.svid_status.on_renewed(&self.svid.current(), &self.bundles);
        self.dirty.notify_one();
    }

    /// A gateway refused `svid` as revoked. One that was replaced meanwhile does not matter.
    pub(super) fn on_svid_revoked(&self, svid: &Svid, cause: String) {
        if svid.key_hash() == self.svid.current().key_hash() {
            self.svid_status.revoked(svid, cause);
        }
    }

    fn update_exports(&self, revision: Revision, mut received: Vec<ServiceExportEntry>) {
        // a gateway that names no service knows nothing, rather than that nothing is exported
        if received.is_empty() {
            return;
        }
        received.iter_mut().for_each(|(_, domains)| domains.sort());
        received.sort();
        let mut gates = self.gates();
        if gates.exports.accept(revision, fingerprint(&received)) {
            self.exported.send_if_modified(|known| merge_exports(known, received));
        }
    }

    /// Takes what a gateway says of access policies.
    pub(super) fn update_access(&self, received: ServedPolicies) {
        received.clusters().for_each(|(domain, name)| self.cluster_names.insert(domain, name));
        self.change_access(|access| access.update(received));
    }

    /// The gateway that this workload is registered with knows no access policies.
    pub(super) fn assume_no_policies(&self) {
        let services = self.registration.borrow().services();
        self.change_access(|access| access.default_open(services.into_iter().map(|served| served.name)));
    }

    fn change_access(&self, change: impl FnOnce(&mut ServedPolicies) -> bool) {
        if self.access.send_if_modified(|known| change(Arc::make_mut(known))) {
            self.dirty.notify_one();
        }
    }

    /// Uses keys that a gateway told, unless they are older than those in use.
    pub(super) fn update_keys(&self, cids: Vec<CidSecret>, probe: ProbeSecret) -> bool {
        if cids.is_empty() || cids.len() > MAX_KEYS {
            return false;
        }
        let received = OverlayKeys { cids, probe };
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        if received.supersedes(&keys) {
            *keys = received;
            self.install_keys(&keys);
            tracing::info!(target: LOG_TARGET, newest = ?keys.newest(), "new keys of the cluster are in use");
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

    /// What is to be saved.
    pub(super) fn snapshot(&self) -> StateSnapshot {
        let services = self.services.snapshot(Instant::now());
        self.prune_routes();
        // held, so that the bundles are of this revision
        let gates = self.gates();
        StateSnapshot {
            cluster: self.cluster.clone(),
            bundles: trusted_bundles(&self.bundles),
            trust: gates.bundles.revision(),
            gateways: self.gateways.borrow().to_vec(),
            services,
            access: ServedPolicies::clone(&self.access.borrow()),
            routes: RouteCache::clone(&self.routes.borrow()),
            assigned: self.assignment.current(),
            vips: self.vips.entries(),
        }
    }

    /// Saves an identity that was renewed. That it could not be is told and no reason to stop.
    pub(super) async fn save_identity(&self, svid: Arc<Svid>) {
        let Some(status) = self.state_dir.clone() else { return };
        let saved = tokio::task::spawn_blocking(move || status.save_identity(&svid)).await;
        if let Ok(Err(error)) = saved {
            self.metrics.save_errors.inc();
            tracing::warn!(target: LOG_TARGET, %error, reason = error.reason(), "the renewed identity is not saved");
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
