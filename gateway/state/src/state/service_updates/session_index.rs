//! Delivers each change to the sidecar sessions that it concerns, without waking the others.
//!
//! A session must follow a topic before it reads the state, so that it misses no change. Keys are
//! compared by hash, so a session may receive a change that it does not need.

use super::StateChange;
use causeway_inventory::InventoryChange;
use causeway_model::ServiceName;
use causeway_wire::control::MAX_SUBSCRIPTIONS;
use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicU64,
    Ordering::{AcqRel, Relaxed},
};
use std::time::Duration;
use tokio::sync::Notify;

/// How many updates other than services a session may lag behind before it must resync.
const MAX_PENDING: usize = 1024;
/// How many sessions are woken at a time. Thousands of runnable sessions would delay Raft's
/// heartbeats and the reading of packets, which share their threads.
const WAKE_BATCH: usize = 16;
/// How long each batch may wait for the gateway to catch up, in steps of a millisecond.
const MAX_WAKE_DELAY_MS: usize = 10;

/// What a session can follow, and the type of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeTopic {
    /// What concerns every sidecar: `()`.
    Cluster,
    /// The offers of a service: `ServiceName`.
    UsedService,
    /// The export of a service: `ServiceName`.
    ServedService,
    /// Requests for one sidecar: `WorkloadId`.
    OwnWorkload,
    /// The end of a workload of this cluster: `WorkloadId`.
    LocalInstance,
    /// The end of a workload of a linked cluster: `(ClusterId, WorkloadId)`.
    RemoteInstance,
    /// What the platform says about one of its instances: `str`.
    PlatformInstance,
    /// What it says about an address: `IpAddr`.
    Address,
    /// What it says about a port of its nodes: `u16`.
    NodePort,
    /// Every change of its inventory: `()`.
    Inventory,
    /// The configuration of an ingress: `ServiceName`.
    Ingress,
}

/// The part of the catalog that has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatalogPart {
    /// Anything.
    All,
    /// The cluster's gateways.
    Gateways,
    /// Access and egress policies.
    Policies,
    /// Routes.
    Routes,
    /// The export of a served service.
    Exports,
}

/// What a session must look at again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionUpdate {
    /// A part of the catalog.
    Catalog(CatalogPart),
    /// Other state.
    State(StateChange),
    /// Everything, because updates were dropped.
    Resync,
}

/// The updates that wait for one session, in order.
#[derive(Default)]
struct PendingUpdates {
    queue: VecDeque<SessionUpdate>,
    /// The services and parts in the queue. Each is there once.
    services: BTreeSet<ServiceName>,
    parts: BTreeSet<CatalogPart>,
}

impl PendingUpdates {
    fn push(&mut self, update: &SessionUpdate) {
        let services = self.services.len();
        if self.queue.len() - services >= MAX_PENDING || services > MAX_SUBSCRIPTIONS {
            *self = Self { queue: [SessionUpdate::Resync].into(), ..Self::default() };
        }
        let is_new = match update {
            SessionUpdate::Catalog(part) => self.parts.insert(*part),
            SessionUpdate::State(StateChange::Service(name)) => self.services.insert(name.clone()),
            _ => true,
        };
        if is_new {
            self.queue.push_back(update.clone());
        }
    }
}

#[derive(Default)]
struct SessionInbox {
    pending: Mutex<PendingUpdates>,
    added: Notify,
    /// Whether it is in [`SessionIndex::wake_queue`].
    is_queued: AtomicBool,
}

/// A topic and the hash of a key.
type TopicKey = (ChangeTopic, u64);

fn topic_key(topic: ChangeTopic, key: impl Hash) -> TopicKey {
    (topic, FxBuildHasher.hash_one(key))
}

fn topic_keys(topic: ChangeTopic, keys: impl IntoIterator<Item: Hash>) -> Vec<TopicKey> {
    keys.into_iter().map(|key| topic_key(topic, key)).collect()
}

/// The sidecar sessions of a gateway, by what they follow.
#[derive(Default)]
pub struct SessionIndex {
    /// By key and session number.
    followers: Mutex<BTreeMap<(TopicKey, u64), Arc<SessionInbox>>>,
    next_session: AtomicU64,
    /// The sessions with updates that have not been woken yet.
    wake_queue: Mutex<VecDeque<Arc<SessionInbox>>>,
    queued: Notify,
}

impl SessionIndex {
    /// Wakes the sessions that have updates, more slowly while the gateway `is_behind`. Runs until
    /// it is dropped.
    pub(in crate::state) async fn wake_sessions(&self, is_behind: impl Fn() -> bool) {
        loop {
            self.queued.notified().await;
            while self.wake_batch() {
                tokio::task::yield_now().await;
                for _ in (0..MAX_WAKE_DELAY_MS).take_while(|_| is_behind()) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        }
    }

    /// Returns whether more sessions are waiting.
    fn wake_batch(&self) -> bool {
        let mut queue = self.wake_queue.lock();
        let count = queue.len().min(WAKE_BATCH);
        for inbox in queue.drain(..count) {
            inbox.is_queued.swap(false, AcqRel);
            inbox.added.notify_one();
        }
        !queue.is_empty()
    }

    /// Adds a session that follows [`ChangeTopic::Cluster`], until the result is dropped.
    pub fn subscribe(&self) -> SessionFeed<'_> {
        let session = self.next_session.fetch_add(1, Relaxed);
        let mut feed =
            SessionFeed { index: self, session, inbox: Arc::default(), followed: Vec::new() };
        feed.follow(ChangeTopic::Cluster, [()]);
        feed
    }

    pub(super) fn publish(&self, change: &StateChange) {
        let keys = match change {
            StateChange::Catalog => return self.publish_catalog(CatalogPart::All),
            StateChange::Demand(_) | StateChange::Descriptions => return,
            StateChange::Service(name) => topic_keys(ChangeTopic::UsedService, [name]),
            StateChange::Ingress(name) => topic_keys(ChangeTopic::Ingress, [name]),
            StateChange::WorkloadGone(gone) => topic_keys(ChangeTopic::LocalInstance, [gone]),
            StateChange::PeerWorkloadGone(cluster, gone) => {
                topic_keys(ChangeTopic::RemoteInstance, [(cluster, gone)])
            }
            StateChange::Assignments(Some(instances)) => {
                topic_keys(ChangeTopic::PlatformInstance, instances.iter())
            }
            StateChange::Inventory(Some(change)) => inventory_keys(change),
            StateChange::LogFilter(request) => {
                topic_keys(ChangeTopic::OwnWorkload, request.workloads.iter())
            }
            StateChange::Assignments(None)
            | StateChange::Inventory(None)
            | StateChange::Taps(_) => topic_keys(ChangeTopic::Cluster, [()]),
        };
        self.deliver(&keys, &SessionUpdate::State(change.clone()));
    }

    pub(super) fn publish_catalog(&self, part: CatalogPart) {
        self.deliver(&[topic_key(ChangeTopic::Cluster, ())], &SessionUpdate::Catalog(part));
    }

    pub(super) fn publish_export(&self, service: &ServiceName) {
        let key = topic_key(ChangeTopic::ServedService, service);
        self.deliver(&[key], &SessionUpdate::Catalog(CatalogPart::Exports));
    }

    /// Queues `update` once for each session that follows any of `keys`.
    fn deliver(&self, keys: &[TopicKey], update: &SessionUpdate) {
        let followers = self.followers.lock();
        let found = keys.iter().flat_map(|&key| followers.range((key, 0)..=(key, u64::MAX)));
        let inboxes: BTreeMap<_, _> =
            found.map(|(&(_, session), inbox)| (session, inbox.clone())).collect();
        drop(followers);
        for inbox in inboxes.into_values() {
            inbox.pending.lock().push(update);
            if !inbox.is_queued.swap(true, AcqRel) {
                self.wake_queue.lock().push_back(inbox);
                self.queued.notify_one();
            }
        }
    }
}

fn inventory_keys(change: &InventoryChange) -> Vec<TopicKey> {
    let changes_summary =
        change.has_ports || change.has_service_networks || !change.blocks.is_empty();
    if change.is_global || changes_summary || change.has_closed_sockets {
        return topic_keys(ChangeTopic::Cluster, [()]);
    }
    [
        topic_keys(ChangeTopic::Inventory, [()]),
        topic_keys(ChangeTopic::Address, &change.addresses),
        topic_keys(ChangeTopic::NodePort, &change.ports),
        topic_keys(ChangeTopic::PlatformInstance, &change.instances),
    ]
    .concat()
}

/// The updates of one session.
pub struct SessionFeed<'a> {
    index: &'a SessionIndex,
    session: u64,
    inbox: Arc<SessionInbox>,
    /// In ascending order.
    followed: Vec<TopicKey>,
}

impl SessionFeed<'_> {
    /// Replaces the followed keys of `topic`.
    pub fn follow(&mut self, topic: ChangeTopic, keys: impl IntoIterator<Item: Hash>) {
        let mut new = topic_keys(topic, keys);
        new.sort_unstable();
        new.dedup();
        let start = self.followed.partition_point(|key| key.0 < topic);
        let end = self.followed.partition_point(|key| key.0 <= topic);
        let old = &self.followed[start..end];
        for &key in old.iter().filter(|key| new.binary_search(key).is_err()) {
            self.index.followers.lock().remove(&(key, self.session));
        }
        for &key in new.iter().filter(|key| old.binary_search(key).is_err()) {
            self.index.followers.lock().insert((key, self.session), self.inbox.clone());
        }
        self.followed.splice(start..end, new);
    }

    /// Waits until there may be updates. Cancel safe.
    pub async fn changed(&self) {
        self.inbox.added.notified().await;
    }

    /// Takes the updates.
    pub fn take(&self) -> VecDeque<SessionUpdate> {
        std::mem::take(&mut *self.inbox.pending.lock()).queue
    }
}

impl Drop for SessionFeed<'_> {
    fn drop(&mut self) {
        for &key in &self.followed {
            self.index.followers.lock().remove(&(key, self.session));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::WorkloadId;
    use futures_util::FutureExt;
    use proptest::prelude::*;
    use std::net::IpAddr;

    fn gone(workload: u64) -> StateChange {
        StateChange::WorkloadGone(WorkloadId(workload))
    }

    proptest! {
        #[test]
        fn a_change_wakes_exactly_its_followers(
            steps in prop::collection::vec(
                (0usize..4, any::<bool>(), prop::collection::vec(0u64..6, 0..5), 0u64..6), 1..50
            ),
        ) {
            let index = SessionIndex::default();
            let mut sessions: Vec<_> = (0..4).map(|_| (index.subscribe(), Vec::new())).collect();
            for (session, is_watch, keys, published) in steps {
                let (feed, watched) = &mut sessions[session];
                let ids = keys.iter().copied().map(WorkloadId);
                if is_watch {
                    feed.follow(ChangeTopic::LocalInstance, ids);
                    *watched = keys;
                } else {
                    feed.follow(ChangeTopic::OwnWorkload, ids);
                }
                index.publish(&gone(published));
                for (feed, watched) in &sessions {
                    while index.wake_batch() {}
                    let is_woken = feed.changed().now_or_never().is_some();
                    prop_assert_eq!(is_woken, watched.contains(&published));
                }
            }
            drop(sessions);
            prop_assert!(index.followers.lock().is_empty());
        }
    }

    #[test]
    fn a_slow_session_skips_repeated_changes_and_resyncs_after_too_many() {
        let index = SessionIndex::default();
        let name = "pay.shop".parse::<ServiceName>().unwrap();
        let mut feed = index.subscribe();
        feed.follow(ChangeTopic::UsedService, [&name]);
        feed.follow(ChangeTopic::LocalInstance, [WorkloadId(1)]);
        let service = StateChange::Service(name);
        for _ in 0..2 * MAX_PENDING {
            index.publish(&StateChange::Catalog);
            index.publish(&service);
        }
        let once = [SessionUpdate::Catalog(CatalogPart::All), SessionUpdate::State(service)];
        assert_eq!(feed.take(), once);
        (0..=MAX_PENDING).for_each(|_| index.publish(&gone(1)));
        assert_eq!(feed.take(), [SessionUpdate::Resync, SessionUpdate::State(gone(1))]);
    }

    #[test]
    fn only_a_change_of_the_summary_reaches_every_instance() {
        let index = SessionIndex::default();
        let ip = IpAddr::from([192, 0, 2, 1]);
        let mut concerned = index.subscribe();
        let other = index.subscribe();
        concerned.follow(ChangeTopic::Address, [ip]);
        concerned.follow(ChangeTopic::Inventory, [()]);
        let publish = |change| index.publish(&StateChange::Inventory(Some(Arc::new(change))));
        publish(InventoryChange { addresses: [ip].into(), ..Default::default() });
        assert_eq!((concerned.take().len(), other.take().len()), (1, 0));
        publish(InventoryChange { blocks: [ip].into(), ..Default::default() });
        assert_eq!((concerned.take().len(), other.take().len()), (1, 1));
    }

    #[test]
    fn changes_for_all_sessions_wake_each_once_and_a_few_at_a_time() {
        let index = SessionIndex::default();
        let feeds: Vec<_> = (0..2 * WAKE_BATCH + 1).map(|_| index.subscribe()).collect();
        let woken = || feeds.iter().filter_map(|feed| feed.changed().now_or_never()).count();
        for _ in 0..2 {
            index.publish_catalog(CatalogPart::Routes);
            index.publish_catalog(CatalogPart::Policies);
            assert_eq!(woken(), 0);
            let batches = [(); 3].map(|()| (index.wake_batch(), woken()));
            assert_eq!(batches, [(true, WAKE_BATCH), (true, WAKE_BATCH), (false, 1)]);
        }
    }
}
