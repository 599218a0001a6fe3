//! Applies received configuration to the store, then publishes, logs and saves the result.
//!
//! The store stays locked until a value is published, so that sessions cannot overtake each other.

mod published;

pub(super) use published::Published;
pub use published::{BackendPolicies, ExportedDomains};

use super::addresses::PlacementStatus;
use super::decision_log::log_decision;
use super::identity::Identity;
use super::storage::Storage;
use crate::routes::{CachedRoute, RouteUpdateError};
use crate::store::{
    Accepted, ConfigStore, Decision, Delivery, GatewayOrigin, IncarnationError, PLATFORM_GRACE,
    PlatformValue, ReceivedPolicies, Source, Succession, revision_of_keys,
};
use crate::sync::send_if_changed;
use crate::trust_bundles::PendingBundles;
use causeway_identity::IdentityError;
use causeway_model::ingress::{IngressEntries, backend_services};
use causeway_model::{ClusterId, GatewayFacts, NodeId, Revision, ServiceName, WorkloadId};
use causeway_transport::{Overlay, OverlayAttachment};
use causeway_wire::CidKeys;
use causeway_wire::addresses::Placement;
use causeway_wire::control::{
    Assigned, BackendAccess, Bundles, ClusterDefaults, EgressPolicies, ExportedTo, Keys, MAX_SERVED,
};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// Maximum number of gateways accepted in an update.
const MAX_GATEWAYS: usize = 256;
/// Maximum number of connection ID keys: an epoch has 4 bits.
const MAX_KEYS: usize = 16;

/// Why a message from a gateway was dropped.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidMessage {
    #[error("the number of {0} is outside the limits")]
    Count(&'static str),
    #[error("the trust bundles do not include this cluster's")]
    OwnBundleMissing,
    #[error(transparent)]
    Bundle(#[from] IdentityError),
    #[error(transparent)]
    Routes(#[from] RouteUpdateError),
    #[error("the address summary is too large, or its start is missing")]
    Summary,
    #[error("too many entries for an ingress")]
    IngressTooLarge,
    #[error("the sidecar did not ask for it")]
    Unexpected,
}

/// The overlay that uses the cluster's keys, and the IDs that it uses them with.
pub(super) struct KeyedOverlay {
    pub(super) overlay: Overlay,
    pub(super) cluster: ClusterId,
    pub(super) workload: WorkloadId,
}

impl KeyedOverlay {
    fn install(&self, keys: &Keys) {
        let cids = keys.cid_keys.iter().map(|secret| (secret.epoch, secret.key));
        self.overlay.attach(OverlayAttachment {
            cluster: self.cluster,
            workload: self.workload,
            cid_keys: CidKeys::new(self.cluster, cids),
            probe_key: keys.probe_key.key,
            probe_epoch_bits: keys.probe_key.epoch.low_bits(),
        });
    }
}

/// The configuration of a running sidecar.
pub(super) struct Configuration {
    store: Mutex<ConfigStore>,
    pub(super) published: Published,
    /// When each gateway last sent the ingress's revision, which controllers repeat every 10 s.
    /// Locked after the store.
    ingress_sent_at: Mutex<BTreeMap<NodeId, Instant>>,
    overlay: KeyedOverlay,
    identity: Arc<Identity>,
    storage: Arc<Storage>,
}

impl Configuration {
    /// Installs the store's keys in the overlay.
    pub(super) fn new(
        store: ConfigStore,
        published: Published,
        overlay: KeyedOverlay,
        identity: Arc<Identity>,
        storage: Arc<Storage>,
    ) -> Self {
        if let Some(keys) = store.keys.value() {
            overlay.install(keys);
        }
        let store = Mutex::new(store);
        Self { store, published, ingress_sent_at: Mutex::default(), overlay, identity, storage }
    }

    /// Runs `read` while the store cannot change.
    pub(super) fn read<R>(&self, read: impl FnOnce(&ConfigStore) -> R) -> R {
        read(&self.store.lock())
    }

    /// Follows the incarnation of the gateway that the sidecar has attached to again.
    ///
    /// Values stay in use until a new incarnation sends its own. Dropping the policies here would
    /// reset every open connection in the cluster after a restore.
    pub(super) fn attach(
        &self,
        origin: &GatewayOrigin,
        gateways: &[GatewayFacts],
        served: &[ServiceName],
    ) -> Result<Succession, IncarnationError> {
        let mut store = self.store.lock();
        let succession = store.incarnations.attach(origin, gateways)?;
        if succession != Succession::Same {
            tracing::info!(
                incarnation = %store.incarnations.current(), gateway = %origin.node,
                "the registry has a new incarnation, replacing the configuration"
            );
            store.outdated.clear();
            // nothing would replace these
            store.exports.retain(|service| served.contains(service));
            self.published.send_exports(&store);
            self.drop_unused_backends(&mut store);
            // an old revision would acknowledge the new incarnation's roots
            self.identity.acknowledge_bundles(store.trust_revision());
            self.storage.save_now();
        }
        Ok(succession)
    }

    /// The source of what the gateway `origin` sends from now on.
    pub(super) fn source(&self, origin: &GatewayOrigin) -> Result<Source, IncarnationError> {
        let incarnation = self.store.lock().incarnations.open_session(origin)?;
        Ok(Source { gateway: origin.node, incarnation })
    }

    pub(super) fn update_gateways(
        &self,
        source: Source,
        gateways: Vec<GatewayFacts>,
    ) -> Result<(), InvalidMessage> {
        if gateways.is_empty() || gateways.len() > MAX_GATEWAYS {
            return Err(InvalidMessage::Count("gateways"));
        }
        let gateways = Arc::new(gateways);
        let mut store = self.store.lock();
        let delivery = store.delivery(source, Revision::default());
        let decision = store.gateways.offer(delivery, Arc::clone(&gateways));
        self.record("gateways", None, delivery, decision);
        if decision == Ok(Accepted::Changed) {
            store.incarnations.add_gateways(&gateways);
            self.published.gateways.send_replace(gateways);
        }
        Ok(())
    }

    pub(super) fn update_keys(&self, source: Source, keys: &Keys) -> Result<(), InvalidMessage> {
        if keys.cid_keys.is_empty() || keys.cid_keys.len() > MAX_KEYS {
            return Err(InvalidMessage::Count("keys"));
        }
        let mut store = self.store.lock();
        let delivery = store.delivery(source, revision_of_keys(keys));
        let decision = store.keys.offer(delivery, Some(keys.clone()));
        log_decision("keys", None, delivery, decision);
        if decision == Ok(Accepted::Changed) {
            self.overlay.install(keys);
            let newest = (keys.cid_keys.iter().map(|key| key.epoch).max(), keys.probe_key.epoch);
            tracing::info!(?newest, "installed new cluster keys");
        }
        Ok(())
    }

    /// Trusts the listed bundles, taken from `pending` or else from those trusted so far. Invalid
    /// bundles are skipped.
    pub(super) fn update_trust(
        &self,
        source: Source,
        received: &Bundles,
        pending: &PendingBundles,
    ) -> Result<(), InvalidMessage> {
        let mut store = self.store.lock();
        let delivery = store.delivery(source, received.revision);
        if let Err(stale) = store.trust.check(delivery) {
            log_decision("trust", None, delivery, Err(stale));
            return Ok(());
        }
        let has_changed = self.install_bundles(received, pending)?;
        let decision = store.trust.offer(delivery, ());
        let decision = if has_changed { Ok(Accepted::Changed) } else { decision };
        self.record("trust", None, delivery, decision);
        self.identity.acknowledge_bundles(store.trust_revision());
        Ok(())
    }

    /// Returns whether the bundles changed.
    fn install_bundles(
        &self,
        received: &Bundles,
        pending: &PendingBundles,
    ) -> Result<bool, InvalidMessage> {
        let trusted = &self.identity.bundles;
        let listed = pending.resolve(&received.domains, trusted);
        let listed = listed.ok_or(InvalidMessage::Count("trust bundles"))?;
        let svid = self.identity.svid.current();
        if listed.iter().all(|bundle| bundle.trust_domain != *svid.id().trust_domain()) {
            return Err(InvalidMessage::OwnBundleMissing);
        }
        let is_same = listed.len() == trusted.domains().len()
            && listed.iter().all(|new| trusted.get(&new.trust_domain).as_deref() == Some(new));
        if !is_same {
            trusted.replace_all(listed)?;
        }
        Ok(!is_same)
    }

    /// Handles a new join. If the credential's root was not trusted before, the join has replaced
    /// the cluster's bundle, so the revision no longer describes it.
    pub(super) fn on_rejoined(&self, trusted_before: bool) {
        let mut store = self.store.lock();
        if !trusted_before {
            store.trust.forget_version();
        }
        self.identity.on_rejoined(store.trust_revision());
    }

    pub(super) fn update_defaults(&self, source: Source, received: &ClusterDefaults) {
        let mut store = self.store.lock();
        let delivery = store.delivery(source, received.revision);
        let decision = store.defaults.offer(delivery, received.defaults);
        self.record("defaults", None, delivery, decision);
        if send_if_changed(&self.published.defaults, *store.defaults.value()) {
            tracing::info!(defaults = %received.defaults, "the cluster's defaults changed");
        }
    }

    pub(super) fn update_egress(&self, source: Source, mut received: EgressPolicies) {
        let mut store = self.store.lock();
        let delivery = store.delivery(source, std::mem::take(&mut received.revision));
        let decision = store.egress.offer(delivery, Some(Arc::new(received)));
        self.record("egress", None, delivery, decision);
        send_if_changed(&self.published.egress, store.egress.value().clone());
    }

    /// Applies the policies of the services that are registered with a gateway. Other services
    /// become unknown, except those whose registration is still `pending` there.
    pub(super) fn update_access(
        &self,
        source: Source,
        revision: Revision,
        received: &ReceivedPolicies,
        pending: &[ServiceName],
    ) {
        let is_used =
            |name: &ServiceName| received.access.contains_key(name) || pending.contains(name);
        let mut store = self.store.lock();
        let delivery = store.delivery(source, revision);
        for (service, access) in &received.access {
            if received.is_unconfirmed(service) && store.access.get(service).is_none() {
                tracing::info!(
                    %service, gateway = %source.gateway,
                    "waiting for the service's access policies, because the gateway has had no \
                     quorum since it started"
                );
                continue;
            }
            if !store.access.has_room(service) {
                store.access.retain(is_used);
            }
            let decision = store.access.offer(delivery, service, Arc::clone(access));
            self.record("access", Some(service), delivery, decision);
        }
        if source.incarnation == delivery.current {
            store.access.keep_active(is_used);
            store.outdated.retain(|outdated| outdated.gateway != source.gateway);
            store.outdated.extend(received.missed_changes(source.gateway));
            deactivate_outdated(&mut store);
        }
        if self.published.send_access(&store) {
            self.storage.save_now();
        }
    }

    /// Gives up a revision that the registry does not have, as its leader has confirmed.
    pub(super) fn forget_revision(&self, source: Source, revision: Revision) {
        tracing::warn!(
            %revision,
            "replacing configuration that the registry does not have: it was rebuilt, or its disks \
             were restored"
        );
        let mut store = self.store.lock();
        let version = store.delivery(source, revision).version;
        store.forget(version);
    }

    /// Those of a removed backend stay until there is no room, because it may have open requests.
    pub(super) fn update_backend_access(
        &self,
        source: Source,
        received: BackendAccess,
    ) -> Result<(), InvalidMessage> {
        let service = received.access.service.clone();
        let mut store = self.store.lock();
        if !store.backend_access.has_room(&service) {
            self.drop_unused_backends(&mut store);
        }
        if !store.backend_access.has_room(&service) {
            return Err(InvalidMessage::Count("backends"));
        }
        let delivery = store.delivery(source, received.revision);
        let decision = store.backend_access.offer(delivery, &service, Arc::new(received.access));
        self.record("backend-access", Some(&service), delivery, decision);
        self.published.send_backend_access(&store, &service);
        Ok(())
    }

    fn drop_unused_backends(&self, store: &mut ConfigStore) {
        let entries = store.ingress.value().cloned().unwrap_or_default();
        let used: BTreeSet<ServiceName> = backend_services(&entries).collect();
        store.backend_access.retain(|service| used.contains(service));
        let published = &self.published.backend_access;
        published.send_modify(|all| all.retain(|service, _| used.contains(service)));
    }

    /// A gateway lists every served service that it knows, even unexported ones, so unlisted
    /// services keep their value.
    pub(super) fn update_exports(
        &self,
        source: Source,
        received: ExportedTo,
        served: &[ServiceName],
    ) -> Result<(), InvalidMessage> {
        if received.services.len() > MAX_SERVED {
            return Err(InvalidMessage::Count("exported services"));
        }
        let mut store = self.store.lock();
        let delivery = store.delivery(source, received.revision);
        for (service, domains) in received.services {
            if !store.exports.has_room(&service) {
                store.exports.retain(|service| served.contains(service));
            }
            let decision = store.exports.offer(delivery, &service, domains.into_iter().collect());
            self.record("exports", Some(&service), delivery, decision);
        }
        self.published.send_exports(&store);
        Ok(())
    }

    pub(super) fn update_routes(
        &self,
        source: Source,
        revision: Revision,
        service: &ServiceName,
        routes: Arc<Vec<CachedRoute>>,
    ) -> Result<(), RouteUpdateError> {
        let mut store = self.store.lock();
        if !store.routes.has_room(service) {
            return Err(RouteUpdateError::TooMany);
        }
        let delivery = store.delivery(source, revision);
        let mut decision = store.routes.offer(delivery, service, routes);
        // most services have no routes, and the first use of one is no reason to save at once
        if decision == Ok(Accepted::Changed) && !self.published.send_routes(&store, service) {
            decision = Ok(Accepted::Confirmed);
        }
        self.record("routes", Some(service), delivery, decision);
        Ok(())
    }

    /// Forgets the routes of all other services.
    pub(super) fn retain_routes(&self, is_used: impl Fn(&ServiceName) -> bool) {
        let mut store = self.store.lock();
        store.routes.retain(is_used);
        self.published.send_all_routes(&store);
    }

    pub(super) fn update_assigned(&self, source: Source, mut received: Assigned, now: Instant) {
        let mut store = self.store.lock();
        let delivery = store.delivery(source, Revision(std::mem::take(&mut received.revision)));
        // not by time alone, because earlier reports may be from controllers that have stopped
        if source.incarnation == delivery.current && store.assigned.is_expired(now) {
            store.assigned = PlatformValue::default();
        }
        let decision = store.assigned.offer(delivery, Arc::new(received), now);
        store.record_assignment();
        self.record("assignment", None, delivery, decision);
        self.published.send_platform(&store);
    }

    pub(super) fn update_placement(&self, source: Source, mut received: Placement, now: Instant) {
        let mut store = self.store.lock();
        let delivery = store.delivery(source, Revision(std::mem::take(&mut received.revision)));
        let decision = store.placement.offer(delivery, received, now);
        self.record("placement", None, delivery, decision);
        self.published.send_platform(&store);
    }

    /// Forgets the placement, because all gateways are from a release without it.
    pub(super) fn mark_placement_unsupported(&self) {
        let mut store = self.store.lock();
        store.placement = PlatformValue::default();
        send_if_changed(&self.published.placement, PlacementStatus::Unsupported);
    }

    /// Whether the services that `gateway` sends follow this workload's egress rules. A gateway
    /// that has restarted does not know them until its controller reports.
    pub(super) fn applies_egress_rules(&self, gateway: NodeId) -> bool {
        let store = self.store.lock();
        store.placement.is_reported_by(gateway)
            || store.placement.value().is_none_or(|placement| !placement.restricts_egress)
    }

    pub(super) fn update_ingress(
        &self,
        source: Source,
        revision: Revision,
        entries: Arc<IngressEntries>,
        now: Instant,
    ) {
        let mut store = self.store.lock();
        let delivery = store.delivery(source, revision);
        log_decision("ingress", None, delivery, store.ingress.offer(delivery, entries, now));
        self.ingress_sent_at.lock().insert(source.gateway, now);
        self.published.send_platform(&store);
    }

    /// Drops the reports from `gateway`.
    pub(super) fn on_session_closed(&self, gateway: NodeId, now: Instant) {
        let mut store = self.store.lock();
        store.outdated.retain(|outdated| outdated.gateway != gateway);
        self.ingress_sent_at.lock().remove(&gateway);
        store.ingress.withdraw(gateway, now);
        if store.assigned.withdraw(gateway, now) | store.placement.withdraw(gateway, now) {
            store.record_assignment();
            self.storage.save_now();
        }
        self.published.send_platform(&store);
    }

    /// Gives up platform revisions that no gateway has reached within the grace period. Returns
    /// whether there were any.
    pub(super) fn expire(&self, now: Instant) -> bool {
        let mut store = self.store.lock();
        let mut sent_at = self.ingress_sent_at.lock();
        for (gateway, at) in sent_at.extract_if(.., |_, at| *at + PLATFORM_GRACE < now) {
            store.ingress.withdraw(gateway, at);
        }
        let placement = store.placement.expire(now);
        let ingress = store.ingress.expire(now);
        self.published.send_platform(&store);
        let has_expired = placement || ingress;
        if has_expired {
            tracing::debug!(
                placement,
                ingress,
                "accepted an older revision of the platform, because no gateway has the newer one"
            );
            self.storage.save_now();
        }
        has_expired
    }

    /// Logs a decision and saves its result. A restart must not open what has just been closed.
    fn record(
        &self,
        kind: &str,
        service: Option<&ServiceName>,
        delivery: Delivery,
        decision: Decision,
    ) {
        log_decision(kind, service, delivery, decision);
        match decision {
            Ok(Accepted::Changed) => self.storage.save_now(),
            Ok(Accepted::Confirmed) => self.storage.save_later(),
            Ok(Accepted::Repeated) | Err(_) => {}
        }
    }
}

fn deactivate_outdated(store: &mut ConfigStore) {
    for outdated in &store.outdated {
        if outdated.is_used_by(store) {
            let service = &outdated.access.service;
            tracing::warn!(
                %service, gateway = %outdated.gateway,
                "refusing calls, because the gateway has missed a change of the service's access \
                 policies: restore the registry's quorum"
            );
            store.access.keep_active(|name| name != service);
        }
    }
}
