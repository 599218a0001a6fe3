//! What this side says next.

use super::LinkedGateway;
use super::descriptions::DescriptionUpdates;
use super::exports::ExportUpdates;
use super::throttle::UpdateThrottle;
use crate::instance_watch::WatchedInstances;
use crate::links::introduction::advertised_gateways;
use crate::state::{GatewayState, StateChange};
use causeway_catalog::Catalog;
use causeway_model::{Epoch, GatewayFacts, Revision, ServiceHandle, ServiceName, WorkloadId};
use causeway_wire::codec::to_vec;
use causeway_wire::link::{
    Endpoints, Facts, FactsTaken, HaveExports, LinkMessage, PeerInstancesGone, SendSnapshot, UseServices,
    WatchPeerInstances,
};
use causeway_wire::view::BundleView;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

/// Changes of endpoints within this time are told together.
const ENDPOINTS_DELAY: Duration = Duration::from_millis(5);
/// How often it is looked whether a service has an endpoint again after this process was started.
pub(super) const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The least time between two lists of services in use.
const USES_INTERVAL: Duration = Duration::from_millis(50);
/// The least time between two lists of watched instances, which are long.
const WATCHES_INTERVAL: Duration = Duration::from_millis(250);
/// The least time between two messages of facts.
const FACTS_INTERVAL: Duration = Duration::from_millis(100);

/// A service that the peer uses.
#[derive(Default)]
struct UsedService {
    /// What the registry said when the endpoints were last looked up: the export's revision, and the key of the ids.
    version: EndpointsVersion,
    /// A hash of the endpoints that were told.
    sent_hash: Option<u64>,
}

type EndpointsVersion = (Option<Revision>, Option<Epoch>);

/// What one connection is yet to say: what has changed, and what was said last.
pub(super) struct OutgoingQueue<'h> {
    state: &'h GatewayState,
    peer: &'h LinkedGateway,
    pub(super) exports: ExportUpdates<'h>,
    descriptions: DescriptionUpdates<'h>,
    facts: UpdateThrottle,
    facts_sent: Option<(BundleView, Vec<GatewayFacts>, bool, Option<Revision>)>,
    uses: UpdateThrottle,
    uses_sent: Option<UseServices>,
    watches: UpdateThrottle,
    watches_sent: Option<u64>,
    used: BTreeMap<ServiceHandle, UsedService>,
    /// The services in use whose endpoints may have changed.
    changed: BTreeSet<ServiceHandle>,
    endpoints: UpdateThrottle,
    to_send: BTreeSet<ServiceHandle>,
    watched: WatchedInstances,
    /// The peer is to be asked for all exports.
    snapshot_needed: bool,
    /// The peer is to be told that its exports are here up to this position.
    have: Option<(Epoch, Revision)>,
    /// That was said: it needs to know once, and again when something came from elsewhere.
    have_sent: bool,
    /// The peer's facts that everybody here has taken, until it is told.
    applied_facts: Option<Revision>,
}

impl<'h> OutgoingQueue<'h> {
    /// What is to be said to a peer whose copy of our exports ends at `have`: everything, to begin with.
    pub(super) fn new(
        state: &'h GatewayState,
        peer: &'h LinkedGateway,
        have: Option<(Epoch, Revision)>,
        now: Instant,
    ) -> Self {
        let mut queue = Self {
            state,
            peer,
            exports: ExportUpdates::new(state, peer, have, now),
            descriptions: DescriptionUpdates::new(state, peer),
            facts: UpdateThrottle::new(Duration::ZERO, FACTS_INTERVAL),
            facts_sent: None,
            uses: UpdateThrottle::new(Duration::ZERO, USES_INTERVAL),
            uses_sent: None,
            watches: UpdateThrottle::new(Duration::ZERO, WATCHES_INTERVAL),
            watches_sent: None,
            used: BTreeMap::new(),
            changed: BTreeSet::new(),
            endpoints: UpdateThrottle::new(ENDPOINTS_DELAY, ENDPOINTS_DELAY),
            to_send: BTreeSet::new(),
            watched: WatchedInstances::with_uptime(now, state.uptime()),
            snapshot_needed: false,
            have: None,
            have_sent: false,
            applied_facts: None,
        };
        queue.resync(now);
        queue
    }

    /// Anything may have changed: what differs from what was said last is said.
    pub(super) fn resync(&mut self, now: Instant) {
        self.exports.schedule_full_scan(now);
        self.descriptions.schedule(now);
        for throttle in [&mut self.facts, &mut self.uses, &mut self.watches] {
            throttle.schedule(now);
        }
        self.changed.extend(self.used.keys());
        self.endpoints.schedule(now);
        let soft = self.state.soft();
        self.watched.check(now, |instance| soft.presence.is_alive(instance));
    }

    /// Something changed.
    pub(super) fn handle_change(&mut self, now: Instant, change: &StateChange) {
        match change {
            StateChange::Catalog => {
                self.facts.schedule(now);
                self.exports.catalog_changed(now);
                self.descriptions.schedule(now);
                self.catalog_changed(now);
            }
            StateChange::Service(name) => self.service_changed(now, name),
            StateChange::WorkloadGone(instance) => self.watched.handle_gone(*instance),
            StateChange::Demand(cluster) if *cluster == self.peer.cluster.id => {
                self.uses.schedule(now);
                self.watches.schedule(now);
            }
            StateChange::Descriptions => self.descriptions.schedule(now),
            StateChange::Demand(_) | StateChange::PeerWorkloadGone(..) | StateChange::Assignments(_) => {}
        }
    }

    fn service_changed(&mut self, now: Instant, name: &ServiceName) {
        self.exports.service_changed(now, name);
        let catalog = self.state.catalog();
        let Some(export) = catalog.export_of(name).filter(|e| e.to.includes(&self.peer.cluster.name)) else {
            return;
        };
        if self.used.contains_key(&export.handle) {
            self.changed.insert(export.handle);
            self.endpoints.schedule(now);
        }
    }

    /// The endpoints of services in use may have changed by what the registry says now.
    fn catalog_changed(&mut self, now: Instant) {
        let catalog = self.state.catalog();
        let changed = self.used.iter().filter(|(handle, used)| used.version != version(&catalog, **handle));
        self.changed.extend(changed.map(|(handle, _)| handle));
        if !self.changed.is_empty() {
            self.endpoints.schedule(now);
        }
    }

    /// The peer uses these services and no others.
    pub(super) fn set_used_services(&mut self, handles: Vec<ServiceHandle>) {
        let handles: BTreeSet<ServiceHandle> = handles.into_iter().collect();
        self.used.retain(|handle, _| handles.contains(handle));
        for handle in handles {
            if let std::collections::btree_map::Entry::Vacant(entry) = self.used.entry(handle) {
                entry.insert(UsedService::default());
                self.to_send.insert(handle);
            }
        }
    }

    /// The peer watches these instances of this cluster and no others.
    pub(super) fn set_watched_instances(&mut self, now: Instant, instances: Vec<WorkloadId>) {
        let soft = self.state.soft();
        self.watched.set(now, instances, |instance| soft.presence.is_alive(instance));
    }

    /// Everybody here trusts whom the peer said at `revision`.
    pub(super) fn confirm_facts(&mut self, revision: Revision) {
        self.applied_facts = Some(revision);
    }

    /// Our copy of the peer's exports is not what it has: all of them are asked for.
    pub(super) fn request_snapshot(&mut self) {
        self.snapshot_needed = true;
    }

    /// Our copy of the peer's exports is what it has at `at`, wherever it came from.
    pub(super) fn confirm_exports(&mut self, at: (Epoch, Revision), force: bool) {
        if !std::mem::replace(&mut self.have_sent, true) || force {
            self.have = Some(at);
        }
    }

    /// When there is something to say although nothing happens.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let throttles = [&self.facts, &self.uses, &self.watches, &self.endpoints];
        let due = throttles.into_iter().filter_map(UpdateThrottle::due);
        let others =
            [self.watched.poll_timeout(), self.exports.poll_timeout(), self.descriptions.poll_timeout()];
        due.chain(others.into_iter().flatten()).min()
    }

    /// The next message, the most urgent first.
    pub(super) fn next(&mut self, now: Instant) -> Option<LinkMessage> {
        if self.watched.poll_timeout().is_some_and(|due| due <= now) {
            let soft = self.state.soft();
            self.watched.handle_timeout(now, |instance| soft.presence.is_alive(instance));
        }
        if let Some(instances) = self.watched.take_gone() {
            return Some(PeerInstancesGone { instances }.into());
        }
        if let Some((epoch, revision)) = self.have.take() {
            return Some(HaveExports { epoch, revision }.into());
        }
        if std::mem::take(&mut self.snapshot_needed) {
            return Some(SendSnapshot {}.into());
        }
        if let Some(revision) = self.applied_facts.take() {
            return Some(FactsTaken { revision }.into());
        }
        self.next_facts(now)
            .or_else(|| self.next_uses(now))
            .or_else(|| self.next_watches(now))
            .or_else(|| self.next_endpoints(now))
            .or_else(|| self.exports.next(now))
            .or_else(|| self.descriptions.next(now))
    }

    fn next_facts(&mut self, now: Instant) -> Option<LinkMessage> {
        if !self.facts.take(now) {
            return None;
        }
        let catalog = self.state.catalog();
        // a replica that is empty yet knows of no gateway but those it joined through
        catalog.cluster()?;
        let paused = catalog.link_by_id(self.peer.cluster.id).is_some_and(|link| link.paused);
        let gateways = advertised_gateways(catalog.gateways().cloned().collect());
        // a list of roots that changed back has to be confirmed, too
        let roots = catalog.cluster().map(|cluster| cluster.ca.roots_changed);
        let current = (self.state.own_bundle(&catalog), gateways, paused, roots);
        if current.1.is_empty() {
            return None;
        }
        if self.facts_sent.as_ref() == Some(&current) {
            return None;
        }
        let (bundle, gateways, paused, _) = current.clone();
        self.facts_sent = Some(current);
        Some(Facts { revision: catalog.revision(), bundle, gateways, paused }.into())
    }

    fn next_uses(&mut self, now: Instant) -> Option<LinkMessage> {
        if !self.uses.take(now) {
            return None;
        }
        let uses = self.state.refresh_used_services(self.peer.cluster.id);
        if self.uses_sent.as_ref() == Some(&uses) {
            return None;
        }
        self.uses_sent = Some(uses.clone());
        Some(uses.into())
    }

    fn next_watches(&mut self, now: Instant) -> Option<LinkMessage> {
        if !self.watches.take(now) {
            return None;
        }
        let (_, watches): (_, WatchPeerInstances) = self.state.demand(self.peer.cluster.id);
        let hash = hash(&watches.instances);
        if self.watches_sent.replace(hash) == Some(hash) {
            return None;
        }
        Some(watches.into())
    }

    fn next_endpoints(&mut self, now: Instant) -> Option<LinkMessage> {
        if self.endpoints.take(now) {
            self.to_send.append(&mut self.changed);
        }
        while let Some(handle) = self.to_send.pop_first() {
            let Some(used) = self.used.get_mut(&handle) else { continue };
            used.version = version(&self.state.catalog(), handle);
            let endpoints = self.state.endpoints_for(&self.peer.cluster.name, handle);
            if endpoints.is_empty()
                && used.sent_hash.is_none()
                && self.state.is_awaiting_sidecars(self.peer.cluster.id)
            {
                self.changed.insert(handle);
                self.endpoints.schedule(now + STARTUP_POLL_INTERVAL);
                continue;
            }
            // what cannot be encoded is not sent either
            let Ok(bytes) = to_vec(&endpoints) else { continue };
            let hash = hash(&bytes);
            if used.sent_hash.replace(hash) != Some(hash) {
                return Some(Endpoints { handle, endpoints }.into());
            }
        }
        None
    }
}

fn version(catalog: &Catalog, handle: ServiceHandle) -> EndpointsVersion {
    let export = catalog.service_by_handle(handle).map(|export| export.changed);
    let key = catalog.cluster().and_then(|cluster| cluster.newest_cid_key());
    (export, key.map(|(epoch, _)| epoch))
}

/// Tells accidents apart, within this process.
fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
