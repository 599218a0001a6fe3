//! The registry: the catalog, replicated by Raft and stored on disk.
//!
//! This crate owns the log, votes, snapshots, their file, and forwarding changes to the leader. It
//! is the only user of openraft. Calls between gateways go through a [`RaftTransport`]. Command
//! semantics belong to the catalog crate, and liveness to the presence crate.
//!
//! # Guarantees
//! - A change that [`Registry::propose`] reports as committed is on disk on a majority of voters.
//! - A node never restarts with a catalog older than one that it has published.
//! - The outcome of a change that times out is *unknown*.
//! - [`Registry::catalog`] is committed but may be stale; [`Registry::current`] is up to date.
//! - Corrupt or foreign files are refused with an error that names the file.
//! - After a disk error the node stops participating; see [`Registry::failure`].
//! - The last catalog stays readable after a failure.
//!
//! # Storage
//! Everything is in one redb database, `registry.redb`. redb is small and pure Rust, uses a single
//! file and no background threads, fsyncs every commit, and is crash-safe through checksummed
//! copy-on-write pages. By comparison, RocksDB is a large C++ library with compaction threads, sled
//! is unmaintained, fjall uses many files and threads and targets far more than these few
//! megabytes, and a custom log would need its own recovery.
//!
//! Commits are two-phase. With one-phase commits, redb silently rolls back when the newest page is
//! corrupt, and Raft must never forget what it acknowledged. For the same reason, every page is
//! verified at open.
//!
//! [`examine`] checks the file of a stopped node and reports all errors, not just the first.
//!
//! # Lost disks
//! The leader refills a learner that returns with an empty disk. A *voter* with an empty disk has
//! forgotten its acknowledgments and votes, and could help form a majority that loses both. The
//! group therefore records each voter's database ID, and every call to a voter includes it. A voter
//! with another database refuses all calls (`wrong-disk`) and counts as dead until it is removed
//! and added again.
//!
//! # Leadership
//! openraft uses a leader lease: after a message from the leader, a voter elects nobody else for
//! the maximum election timeout. [`Registry::transfer_leadership`] overrides the lease. Members of
//! release 0.1 cannot do that, so a transfer that needs them waits for it to expire.

mod backup;
mod call_error;
mod config;
mod disk;
mod error;
mod examine;
mod format;
mod log;
mod machine;
mod member;
mod member_tracker;
mod message;
mod network;
mod propose;
mod raft;
mod record;
mod registry;
mod replica;
mod snapshot;
mod status;
#[cfg(test)]
mod tests;
mod voters;

/// Whether `dir` contains a registry database.
pub fn has_database(dir: &std::path::Path) -> bool {
    disk::path_in(dir).exists()
}

pub use backup::{BackupError, RegistryBackup, restore};
pub use call_error::RaftCallError;
pub use config::{RaftTiming, StoreConfig};
pub use error::StoreError;
pub use examine::{DatabaseReport, examine, salvage};
pub use message::MAX_BODY;
pub use network::{RaftCallFuture, RaftTransport};
pub use propose::{CommittedChange, ProposeError};
pub use record::required_format;
pub use registry::{InitError, Registry, ReplicaLagError};
pub use status::{LearnerLag, MemberStatus, RegistryRole, RegistryStatus};
pub use voters::{MAX_VOTER_LAG, VOTER_DEAD_TIMEOUT, VoterCandidate, voters_after_shutdown};
