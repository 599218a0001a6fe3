//! Registry settings and their translation to openraft's.

use crate::StoreError;
use causeway_catalog::CommandBody;
use causeway_model::NodeId;
use openraft::{Config, SnapshotPolicy};
use std::path::PathBuf;
use std::time::Duration;

/// Timeout per snapshot chunk. The last chunk's includes installing the snapshot and syncing the
/// disk.
const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// How late a heartbeat or its reply may be before it counts as missed.
const HEARTBEAT_MARGIN: Duration = Duration::from_millis(40);

/// Raft timing. All members of a group use the same heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// The leader's heartbeat interval, within which it also repeats a call. Default: 110 ms.
    pub heartbeat: Duration,
    /// Minimum time from the end of a leader's lease to an election, and between elections. Must
    /// exceed the heartbeat interval. Default: 225 ms.
    pub election_min: Duration,
    /// Maximum election timeout, and the length of the leader's lease, during which no other node
    /// is elected. A dead leader is replaced after about twice this. Default: 300 ms.
    pub election_max: Duration,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(110),
            election_min: Duration::from_millis(225),
            election_max: Duration::from_millis(300),
        }
    }
}

impl RaftTiming {
    /// The default timing with a longer maximum election timeout. Votes may take that much longer
    /// too. The heartbeat stays the same, so members with either timing can form a group.
    pub fn with_election_timeout(timeout: Duration) -> Self {
        let default = Self::default();
        let extra = timeout.saturating_sub(default.election_max);
        Self {
            election_min: default.election_min + extra,
            election_max: default.election_max + extra,
            ..default
        }
    }

    /// The silence after which a heartbeat has been missed.
    pub(crate) fn heartbeat_timeout(&self) -> Duration {
        self.heartbeat + HEARTBEAT_MARGIN
    }

    /// Worst-case election time when a majority is available. After this, the group is reported as
    /// having no leader.
    pub(crate) fn leaderless_timeout(&self) -> Duration {
        // the lease, one election timeout, and another in case the first candidate's log was behind
        self.election_max * 3 + self.heartbeat_timeout()
    }
}

/// Registry settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// The database directory. It must exist and be used by this node only.
    pub dir: PathBuf,
    /// This node. The database is bound to it at creation.
    pub node: NodeId,
    /// Raft timing.
    pub timing: RaftTiming,
    /// The number of log entries between snapshots; at least 1. Default: 5,000.
    pub snapshot_every: u64,
    /// All members are assumed to support the commands up to this number. Default:
    /// [`CommandBody::FIRST_RELEASE`].
    pub known_to_all: u16,
    /// The number of log entries kept after a snapshot covers them, so that a briefly absent member
    /// needs no snapshot. Default: 1,000.
    pub keep_entries: u64,
}

impl StoreConfig {
    /// The default settings for `node`, with its database in `dir`.
    pub fn new(dir: impl Into<PathBuf>, node: NodeId) -> Self {
        Self {
            dir: dir.into(),
            node,
            timing: RaftTiming::default(),
            snapshot_every: 5_000,
            known_to_all: CommandBody::FIRST_RELEASE,
            keep_entries: 1_000,
        }
    }

    pub(crate) fn raft_config(&self) -> Result<Config, StoreError> {
        if self.node == NodeId::ANY {
            return Err(StoreError::Config {
                cause: "node id 0 is reserved and means any gateway: use a unique id".into(),
            });
        }
        if self.snapshot_every == 0 {
            return Err(StoreError::Config {
                cause: "the snapshot interval is 0 entries: use 1 or more".into(),
            });
        }
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: "registry".to_owned(),
            heartbeat_interval: ms(self.timing.heartbeat),
            election_timeout_min: ms(self.timing.election_min),
            election_timeout_max: ms(self.timing.election_max),
            install_snapshot_timeout: ms(SNAPSHOT_CHUNK_TIMEOUT),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: self.keep_entries,
            // a learner that lost its disk rejoins with the same ID
            allow_log_reversion: Some(true),
            // a restarted leader that campaigns at once can depose its successor
            enable_leader_restore: Some(false),
            // until this database has a vote
            enable_elect: false,
            ..Config::default()
        };
        config.validate().map_err(|error| StoreError::Config { cause: error.to_string() })
    }
}
