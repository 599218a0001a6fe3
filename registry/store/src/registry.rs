//! A registry node: startup, local reads and shutdown. Writes are in `leader_requests`, membership
//! in `members` and `transfer`, and incoming calls in `serve`.

mod command_support;
mod commit_propagation;
mod elections;
mod leader_requests;
mod leadership_check;
mod members;
mod serve;
mod transfer;

use crate::StoreError;
use crate::config::{RaftTiming, StoreConfig};
use crate::disk::RegistryDisk;
use crate::log::LogStore;
use crate::machine::StateMachine;
use crate::member::RaftMember;
use crate::member_tracker::MemberTracker;
use crate::message::{LeaderError, LeaderReply, LeaderRequest};
use crate::network::{RaftClientFactory, RaftTransport};
use crate::propose::{CommittedChange, ProposeError};
use crate::raft::{Metrics, RaftMetricsWatch, StoredMembership, TypeConfig};
use crate::replica::CatalogReplica;
use crate::snapshot::IncomingSnapshot;
use crate::status::RegistryStatus;
use causeway_catalog::{Catalog, Command, CommandBody, CommandSupport, EventReplay};
use causeway_model::{NodeId, Revision};
use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, InitializeError, RaftError};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Timeout for a change or a consistent read.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for each step of creating a group. They wait only for this host's disk and CPU, which
/// can stall for many seconds, and a gateway exits if one fails.
const CREATE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the only voter of a group waits for its log to be applied before it starts anyway.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a cluster was not initialised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitError {
    /// The node is already in a group.
    #[error(
        "this registry is already initialised: use a separate state directory for a new cluster"
    )]
    AlreadyInitialised,
    /// The first command is not init-cluster.
    #[error("the first command of a registry must be init-cluster, not {0}")]
    NotInit(&'static str),
    /// The single-node group did not start.
    #[error("the new registry failed to start: {0}")]
    NotReady(String),
    /// The command failed and can be retried.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// The local replica did not reach a revision in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this gateway's replica is at revision {applied} and did not reach {wanted} in time: the \
     leader may be unreachable"
)]
pub struct ReplicaLagError {
    /// The awaited revision.
    pub wanted: Revision,
    /// The replica's revision.
    pub applied: Revision,
}

/// One node of the registry. Clones are handles to the same node.
#[derive(Clone)]
pub struct Registry {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    timing: RaftTiming,
    /// All members support the commands up to this number.
    known_to_all: u16,
    commands: watch::Sender<CommandSupport>,
    raft: Raft<TypeConfig, StateMachine>,
    metrics: RaftMetricsWatch,
    peers: Arc<dyn RaftTransport>,
    disk: Arc<RegistryDisk>,
    replica: Arc<CatalogReplica>,
    tracker: Arc<MemberTracker>,
    incoming: tokio::sync::Mutex<IncomingSnapshot>,
    /// Held during a membership change.
    membership_lock: tokio::sync::Mutex<()>,
    /// Shared by changes in flight, and held exclusively during a leadership transfer.
    write_gate: tokio::sync::RwLock<()>,
    elections: Mutex<elections::ElectionTimerState>,
    /// The last leader seen, and when.
    leader_last_seen: Mutex<Option<(NodeId, Instant)>>,
    closing: Arc<AtomicBool>,
    /// Set if this node's vote is bound to another database.
    disk_mismatch: watch::Sender<Option<String>>,
}

impl Registry {
    /// Opens or creates the node's database and rejoins its group, if it has one.
    ///
    /// # Errors
    /// The settings are invalid, or the database is unreadable, corrupt, locked, owned by another
    /// node or from a later release.
    pub async fn open(
        config: StoreConfig,
        peers: Arc<dyn RaftTransport>,
    ) -> Result<Self, StoreError> {
        // validate before touching the disk
        config.raft_config()?;
        let disk = RegistryDisk::open(&config.dir, config.node).await?;
        Self::start(&config, disk, peers).await
    }

    pub(crate) async fn start(
        config: &StoreConfig,
        disk: Arc<RegistryDisk>,
        peers: Arc<dyn RaftTransport>,
    ) -> Result<Self, StoreError> {
        let replica = Arc::new(CatalogReplica::new());
        let machine = StateMachine::load(disk.clone(), replica.clone()).await?;
        let commands = watch::Sender::new(command_support::load(&disk).await?);
        let tracker = Arc::<MemberTracker>::default();
        let network = RaftClientFactory {
            me: config.node,
            lease: config.timing.election_max,
            peers: peers.clone(),
            tracker: tracker.clone(),
        };
        let log = LogStore::new(disk.clone());
        let raft =
            Raft::new(config.node.0, Arc::new(config.raft_config()?), network, log, machine).await;
        let raft = raft.map_err(|fatal| stopped(&disk, &fatal))?;
        let closing = Arc::new(AtomicBool::new(false));
        tokio::spawn(monitor_raft(raft.metrics(), disk.clone(), closing.clone()));
        let registry = Self {
            inner: Arc::new(Inner {
                node: config.node,
                timing: config.timing.clone(),
                known_to_all: config.known_to_all,
                commands,
                metrics: raft.metrics(),
                raft,
                peers,
                disk,
                replica,
                tracker,
                incoming: tokio::sync::Mutex::default(),
                membership_lock: tokio::sync::Mutex::default(),
                write_gate: tokio::sync::RwLock::default(),
                elections: Mutex::default(),
                leader_last_seen: Mutex::new(None),
                closing,
                disk_mismatch: watch::Sender::new(None),
            }),
        };
        registry.enable_elections_when_voter();
        registry.wait_started().await?;
        Ok(registry)
    }

    /// Waits for the engine to start. A sole voter also waits until its whole log is applied, since
    /// all of it is committed.
    async fn wait_started(&self) -> Result<(), StoreError> {
        let inner = &self.inner;
        // returns only after the engine has started and published its state
        inner.raft.with_raft_state(|_| ()).await.map_err(|fatal| stopped(&inner.disk, &fatal))?;
        let last = self.metrics().last_log_index;
        let Some(last) = last else { return Ok(()) };
        if !self.is_sole_voter() {
            return Ok(());
        }
        // it is elected again, which appends an entry
        let elected = self.wait_for(|metrics| metrics.state.is_leader());
        let _ = timeout(STARTUP_TIMEOUT, elected).await;
        let last = self.metrics().last_log_index.unwrap_or(last);
        if let Err(lagging) = self.wait_applied(Revision(last), STARTUP_TIMEOUT).await {
            tracing::warn!(%lagging, "the registry is starting before its whole log is applied");
        }
        Ok(())
    }

    /// Whether the node belongs to a group. False if initialization was interrupted before the
    /// first command; [`Registry::initialise`] then completes it.
    pub fn is_initialised(&self) -> bool {
        let voters = self.voters();
        self.catalog().cluster().is_some() || !voters.is_empty() && !self.is_sole_voter()
    }

    /// Forms a group with this node as the only voter and applies `command`, which must be
    /// init-cluster.
    ///
    /// # Errors
    /// The node is already in a group, the command is of another kind or is refused, or the disk
    /// fails.
    pub async fn initialise(&self, command: Command) -> Result<CommittedChange, InitError> {
        if !matches!(command.body, CommandBody::InitCluster(_)) {
            return Err(InitError::NotInit(command.body.name()));
        }
        if self.is_initialised() {
            return Err(InitError::AlreadyInitialised);
        }
        match self.inner.raft.initialize(self.sole_membership()).await {
            // the group was formed by an earlier, interrupted attempt
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(InitError::NotReady(error.to_string())),
        }
        let me = self.inner.node.0;
        let leads =
            |metrics: &Metrics| metrics.current_leader == Some(me) && metrics.state.is_leader();
        match timeout(CREATE_TIMEOUT, self.wait_for(leads)).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return Err(InitError::NotReady(self.stop_cause())),
            Err(_) => {
                return Err(InitError::NotReady(format!(
                    "it did not become leader within {CREATE_TIMEOUT:?}"
                )));
            }
        }
        // the only voter has no majority to confirm
        self.write(&command, Instant::now() + CREATE_TIMEOUT).await.map_err(|error| match error {
            LeaderError::Error(error) => error.into(),
            LeaderError::NotLeader => InitError::NotReady("it lost its leadership".to_owned()),
        })
    }

    /// Commits a change, forwarding it to the leader if necessary. Returns within 3 s.
    ///
    /// # Errors
    /// See [`ProposeError`], which documents when the outcome is unknown.
    pub async fn propose(&self, command: Command) -> Result<CommittedChange, ProposeError> {
        let reply = self.execute_on_leader(LeaderRequest::Propose(command), REQUEST_TIMEOUT).await;
        match reply.inspect_err(|error| tracing::debug!(%error, "a proposal failed"))? {
            LeaderReply::Proposed(proposed) => {
                tracing::debug!(revision = %proposed.revision, "committed a change");
                Ok(proposed)
            }
            _ => Err(ProposeError::failed("unexpected reply from the leader")),
        }
    }

    /// The local replica's newest catalog. It may be behind the leader's.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.inner.replica.catalog()
    }

    /// The revision of [`Registry::catalog`].
    pub fn revision(&self) -> Revision {
        self.catalog().revision()
    }

    /// Watches the catalog, starting with the current one. Rapid updates are coalesced.
    pub fn watch(&self) -> watch::Receiver<Arc<Catalog>> {
        self.inner.replica.watch()
    }

    /// The local replica's events after `revision`, if its event log goes back that far.
    pub fn events_since(&self, revision: Revision) -> EventReplay {
        self.inner.replica.since(revision)
    }

    /// A linearizable read: the catalog includes every change committed before the call. Returns
    /// within 3 s.
    ///
    /// # Errors
    /// As for [`Registry::propose`], except that nothing is changed.
    pub async fn current(&self) -> Result<Arc<Catalog>, ProposeError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let LeaderReply::Index(index) =
            self.execute_on_leader(LeaderRequest::ReadIndex, REQUEST_TIMEOUT).await?
        else {
            return Err(ProposeError::failed("unexpected reply from the leader"));
        };
        let left = deadline.saturating_duration_since(Instant::now());
        self.wait_applied(Revision(index), left)
            .await
            .map_err(|lagging| ProposeError::failed(lagging.to_string()))?;
        Ok(self.catalog())
    }

    /// Waits until the local replica reaches `revision`.
    ///
    /// # Errors
    /// It did not reach it `within` the given time.
    pub async fn wait_applied(
        &self,
        revision: Revision,
        within: Duration,
    ) -> Result<(), ReplicaLagError> {
        let mut applied = self.inner.replica.applied();
        let reached = timeout(within, applied.wait_for(|applied| *applied >= revision)).await;
        if matches!(reached, Ok(Ok(_))) {
            return Ok(());
        }
        let error =
            ReplicaLagError { wanted: revision, applied: *self.inner.replica.applied().borrow() };
        tracing::debug!(%error, "stopped waiting for this replica");
        Err(error)
    }

    /// This node's status.
    pub fn status(&self) -> RegistryStatus {
        let metrics = self.metrics().clone();
        let leader = metrics.current_leader.map(NodeId);
        let leader = leader.filter(|&leader| {
            let own = leader == self.inner.node && metrics.state.is_leader();
            own || self.leader_seen_within(leader, self.inner.timing.leaderless_timeout())
        });
        let failure = self.inner.disk.failure().borrow().as_ref().map(ToString::to_string);
        RegistryStatus::new(&metrics, *self.inner.replica.applied().borrow(), leader, failure)
    }

    /// Why the node stopped participating; `None` while it is healthy. It keeps serving its last
    /// catalog.
    pub fn failure(&self) -> watch::Receiver<Option<Arc<StoreError>>> {
        self.inner.disk.failure()
    }

    /// Set if this node cannot participate, although its database is intact, because its vote is
    /// bound to a lost database.
    pub fn disk_mismatch(&self) -> watch::Receiver<Option<String>> {
        self.inner.disk_mismatch.subscribe()
    }

    /// Stops Raft and closes the database. Later calls fail; the last catalog stays readable.
    ///
    /// # Errors
    /// The database was not closed cleanly. The next open recovers it.
    pub async fn shutdown(&self) -> Result<(), StoreError> {
        self.inner.closing.store(true, Ordering::Relaxed);
        // an error only means that the engine had already stopped
        let _ = self.inner.raft.shutdown().await;
        self.inner.disk.close().await
    }

    /// A membership with only this node.
    fn sole_membership(&self) -> BTreeMap<u64, RaftMember> {
        BTreeMap::from([(self.inner.node.0, RaftMember { disk: Some(self.inner.disk.id()) })])
    }

    /// The voters. During a voter change, both the old and the new ones.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.group().membership().voter_ids().map(NodeId).collect()
    }

    /// Whether a voter change is in progress, so that every commit needs a majority of both old and
    /// new voters. If the leader that started it is gone, [`Registry::set_voters`] with the new
    /// voters completes it.
    pub fn is_changing_voters(&self) -> bool {
        self.group().membership().get_joint_config().len() > 1
    }

    /// The engine's state. Holding it blocks the engine.
    fn metrics(&self) -> impl std::ops::Deref<Target = Metrics> {
        self.inner.metrics.borrow_watched()
    }

    /// The newest membership in the log.
    fn group(&self) -> Arc<StoredMembership> {
        self.metrics().membership_config.clone()
    }

    /// Waits until the engine's state meets `condition`. Fails if the engine stops.
    async fn wait_for(
        &self,
        condition: impl Fn(&Metrics) -> bool + Send + Sync,
    ) -> Result<(), ProposeError> {
        let met = self.inner.raft.metrics().wait_until(condition).await;
        met.map(drop).map_err(|_| ProposeError::failed(self.stop_cause()))
    }

    async fn wait_for_other_leader(&self, former: NodeId) -> Result<(), ProposeError> {
        self.wait_for(|metrics| metrics.current_leader.is_some_and(|node| node != former.0)).await
    }

    fn is_leader(&self) -> bool {
        self.metrics().state.is_leader()
    }

    fn is_sole_voter(&self) -> bool {
        let group = self.group();
        group.membership().voter_ids().count() == 1 && self.owner().has_vote(group.membership())
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.group().membership().get_node(&node.0).is_some()
    }

    fn leader_seen_within(&self, leader: NodeId, time: Duration) -> bool {
        let leader_last_seen = *self.inner.leader_last_seen.lock();
        leader_last_seen.is_some_and(|(who, when)| who == leader && when.elapsed() <= time)
    }

    /// Forms the group without the first command, like an interrupted initialization.
    #[cfg(test)]
    pub(crate) async fn form_group_of_one(&self) {
        self.inner.raft.initialize(self.sole_membership()).await.unwrap();
    }

    /// Why the engine stopped.
    fn stop_cause(&self) -> String {
        let failure = self.inner.disk.failure().borrow().clone();
        failure.map_or_else(|| "the registry was shut down".to_owned(), |error| error.to_string())
    }
}

/// The error for a stopped engine. Prefers the disk's error, which is more specific.
fn stopped(disk: &RegistryDisk, fatal: &impl ToString) -> StoreError {
    let failure = disk.failure().borrow().clone();
    let own = || StoreError::Stopped { path: disk.path().to_owned(), cause: fatal.to_string() };
    failure.map_or_else(own, |error| StoreError::clone(&error))
}

/// Records a failure if the engine stops unexpectedly.
async fn monitor_raft(
    mut metrics: RaftMetricsWatch,
    disk: Arc<RegistryDisk>,
    closing: Arc<AtomicBool>,
) {
    let ended = metrics.wait_until(|metrics| metrics.running_state.is_err()).await;
    let fatal = match ended {
        Ok(metrics) => metrics.running_state.err().unwrap_or(Fatal::Stopped),
        Err(_) => Fatal::Panicked,
    };
    // every handle was dropped, or the node was shut down
    if fatal == Fatal::Stopped || closing.load(Ordering::Relaxed) {
        return;
    }
    let error = stopped(&disk, &fatal);
    disk.fail(&error);
}
