//! Decides what to send next to a linked gateway, except service updates (`service_updates.rs`).

use super::LinkedGateway;
use super::descriptions::DescriptionUpdates;
use crate::introduction::advertised_gateways;
use causeway_gateway_state::instance_watch::WatchedInstances;
use causeway_gateway_state::throttle::UpdateThrottle;
use causeway_gateway_state::{ClusterReplica, GatewayState, LinkTable, LiveWorkloads, StateChange};
use causeway_model::{Epoch, GatewayFacts, Revision, WorkloadId};
use causeway_wire::link::{
    Facts, FactsTaken, HaveExports, LinkMessage, PeerInstancesGone, SendSnapshot, UseServices,
};
use causeway_wire::view::BundleView;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

/// Minimum time between two lists of services in use.
const USES_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum time between two lists of watched instances, which are long.
const WATCHES_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum time between two facts messages.
const FACTS_INTERVAL: Duration = Duration::from_millis(100);

/// Pending output of one connection, tracked as what changed and what was last sent.
pub(super) struct OutgoingQueue<'h> {
    replica: &'h ClusterReplica,
    workloads: &'h LiveWorkloads,
    links: &'h LinkTable,
    peer: &'h LinkedGateway,

    descriptions: DescriptionUpdates<'h>,
    facts: UpdateThrottle,
    facts_sent: Option<(BundleView, Vec<GatewayFacts>, bool, Option<Revision>)>,
    uses: UpdateThrottle,
    uses_sent: Option<UseServices>,
    watches: UpdateThrottle,
    watches_sent: Option<u64>,

    watched: WatchedInstances,
    /// A snapshot request is pending.
    snapshot_needed: bool,
    /// Pending acknowledgment of the peer's exports up to this position.
    have: Option<(Epoch, Revision)>,
    /// Whether an acknowledgment was sent. It is only repeated after exports arrive from another
    /// source.
    have_sent: bool,
    /// Pending confirmation that this whole cluster applied the peer's facts of this revision.
    applied_facts: Option<Revision>,
}

impl<'h> OutgoingQueue<'h> {
    /// Starts with everything pending.
    pub(super) fn new(state: &'h GatewayState, peer: &'h LinkedGateway, now: Instant) -> Self {
        let mut queue = Self {
            replica: &state.replica,
            workloads: &state.workloads,
            links: &state.links,
            peer,

            descriptions: DescriptionUpdates::new(state, peer),
            facts: UpdateThrottle::new(Duration::ZERO, FACTS_INTERVAL),
            facts_sent: None,
            uses: UpdateThrottle::new(Duration::ZERO, USES_INTERVAL),
            uses_sent: None,
            watches: UpdateThrottle::new(Duration::ZERO, WATCHES_INTERVAL),
            watches_sent: None,

            watched: WatchedInstances::default(),
            snapshot_needed: false,
            have: None,
            have_sent: false,
            applied_facts: None,
        };
        queue.resync(now);
        queue
    }

    /// Schedules a comparison of everything with what was last sent.
    pub(super) fn resync(&mut self, now: Instant) {
        self.descriptions.schedule(now);
        for throttle in [&mut self.facts, &mut self.uses, &mut self.watches] {
            throttle.schedule(now);
        }

        self.watched.check(|instance| self.workloads.is_dead(instance));
    }

    /// Schedules the updates that `change` may require.
    pub(super) fn handle_change(&mut self, now: Instant, change: &StateChange) {
        match change {
            StateChange::Catalog => {
                self.facts.schedule(now);

                self.descriptions.schedule(now);
            }

            StateChange::WorkloadGone(instance) => self.watched.handle_gone(*instance),
            StateChange::Demand(cluster) if *cluster == self.peer.cluster.id => {
                self.uses.schedule(now);
                self.watches.schedule(now);
            }
            StateChange::Descriptions => self.descriptions.schedule(now),
            StateChange::Demand(_)
            | StateChange::Service(_)
            | StateChange::PeerWorkloadGone(..)
            | StateChange::Ingress(_)
            | StateChange::Taps(_)
            | StateChange::LogFilter(_)
            | StateChange::Assignments(_)
            | StateChange::Inventory(_) => {}
        }
    }

    /// Replaces the set of local instances that the peer watches.
    pub(super) fn set_watched_instances(&mut self, instances: Vec<WorkloadId>) {
        self.watched.set(instances, |instance| self.workloads.is_dead(instance));
    }

    /// Queues a confirmation that this cluster applied the peer's trust bundle of `revision`.
    pub(super) fn confirm_facts(&mut self, revision: Revision) {
        self.applied_facts = Some(revision);
    }

    /// Queues a request for all exports, because our copy differs from the peer's.
    pub(super) fn request_snapshot(&mut self) {
        self.snapshot_needed = true;
    }

    /// Queues an acknowledgment that our copy of the peer's exports matches `at`. Sent once unless
    /// `force` is set.
    pub(super) fn confirm_exports(&mut self, at: (Epoch, Revision), force: bool) {
        if !std::mem::replace(&mut self.have_sent, true) || force {
            self.have = Some(at);
        }
    }

    /// The next timer deadline.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let throttles = [&self.facts, &self.uses, &self.watches];
        let due = throttles.into_iter().filter_map(UpdateThrottle::due);
        due.chain(self.descriptions.poll_timeout()).min()
    }

    /// The next message, the most urgent first.
    pub(super) fn next(&mut self, now: Instant) -> Option<LinkMessage> {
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
        self.next_facts(now).or_else(|| self.next_uses(now)).or_else(|| self.next_watches(now))
    }

    /// The next descriptions, which are less urgent than service updates.
    pub(super) fn next_descriptions(&mut self, now: Instant) -> Option<LinkMessage> {
        self.descriptions.next(now)
    }

    fn next_facts(&mut self, now: Instant) -> Option<LinkMessage> {
        if !self.facts.take(now) {
            return None;
        }
        let catalog = self.replica.catalog();
        // An empty replica only knows the seed gateways.
        catalog.cluster()?;
        let paused = catalog.link_by_id(self.peer.cluster.id).is_some_and(|link| link.paused);
        let gateways = advertised_gateways(catalog.gateways().cloned().collect());
        // Roots that changed back to an earlier list must be confirmed too.
        let roots = catalog.cluster().map(|cluster| cluster.ca.roots_changed);
        let current = (self.replica.own_bundle(&catalog), gateways, paused, roots);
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
        let uses = self.links.refresh_used_services(self.peer.cluster.id);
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
        let watches = self.links.demand.watched_instances(self.peer.cluster.id);
        let hash = hash(&watches.instances);
        if self.watches_sent.replace(hash) == Some(hash) {
            return None;
        }
        Some(watches.into())
    }
}

/// A non-cryptographic hash for change detection within this process.
pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
