//! Read-only examination of a stopped node's database.
//!
//! redb always writes when it opens a file, so it gets a copy-on-write layer. No lock is taken. If
//! a gateway has the file open, or opens it during the scan, that is reported instead, because the
//! pages may be changing.

use crate::disk::{self, DatabaseContents, DatabaseError};
use crate::format::LogEntry;
use crate::raft::{EntryPayload, RaftEntry, RaftMembership, SnapshotMeta};
use crate::record::RecordKind;
use crate::{RegistryBackup, StoreError};
use causeway_catalog::{Catalog, Command, CommandRefusal};
use causeway_model::{ClusterName, NodeId, Revision};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// The contents and errors of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseReport {
    /// The file.
    pub path: PathBuf,
    /// Its size in bytes.
    pub bytes: u64,
    /// The node it was created for.
    pub node: Option<NodeId>,
    /// The database ID, to which the node's vote is bound.
    pub disk: Option<String>,
    /// The catalog's cluster; `None` before the first command is committed.
    pub cluster: Option<ClusterName>,
    /// The newest term in which the node voted, and for whom.
    pub vote: Option<(u64, NodeId)>,
    /// The number of log entries.
    pub entries: u64,
    /// The index of the first entry.
    pub first: Option<u64>,
    /// The index of the last entry.
    pub last: Option<u64>,
    /// The highest index known to be committed. For a sole voter, the whole log is.
    pub committed: Option<u64>,
    /// The last index in the snapshot.
    pub snapshot: Option<Revision>,
    /// The catalog's revision after replaying the committed log onto the snapshot.
    pub revision: Revision,
    /// The voters in the latest membership.
    pub voters: Vec<NodeId>,
    /// The learners in the latest membership.
    pub learners: Vec<NodeId>,
    /// Whether a voter change is incomplete.
    pub changing_voters: bool,
    /// The errors found, starting with the one that would stop the gateway. Only
    /// [`StoreError::Locked`] if a gateway has the file open.
    pub faults: Vec<StoreError>,
}

/// Examines the database in the registry directory `dir`. Verifies every page and record and their
/// consistency, replays the log onto the snapshot, and compares the snapshot's audit log with the
/// entries it covers. Blocks while it reads the whole file.
pub fn examine(dir: &Path) -> DatabaseReport {
    examine_with_catalog(dir).0
}

/// Recovers the catalog in `dir` for a cluster that lost a majority of its voters. Replays the
/// whole log, including entries not known to be committed, because they may have been acknowledged.
/// Blocks.
///
/// # Errors
/// The first error found in the database, or it has no cluster yet.
pub fn salvage(dir: &Path) -> Result<RegistryBackup, StoreError> {
    let (report, catalog) = replay_database(dir, ReplayScope::All);
    if let Some(fault) = report.faults.into_iter().next() {
        return Err(fault);
    }
    let catalog = catalog.ok_or(StoreError::NotInitialised)?;
    let facts = catalog.cluster().ok_or(StoreError::NotInitialised)?.facts.clone();
    Ok(RegistryBackup {
        created_at: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()),
        cluster: facts.name,
        id: facts.id,
        trust_domain: facts.trust_domain,
        revision: catalog.revision(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        catalog,
    })
}

/// Which log entries to replay.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplayScope {
    /// Those known to be committed.
    Committed,
    All,
}

/// Returns the report and the replayed catalog.
pub(crate) fn examine_with_catalog(dir: &Path) -> (DatabaseReport, Option<Catalog>) {
    replay_database(dir, ReplayScope::Committed)
}

fn replay_database(dir: &Path, scope: ReplayScope) -> (DatabaseReport, Option<Catalog>) {
    let mut report = DatabaseReport { path: disk::path_in(dir), ..DatabaseReport::default() };
    let mut members = None;
    let inspected =
        disk::inspect(&report.path, |found, entry| visit_entry(found, entry, &mut members, scope));
    match inspected {
        Ok((bytes, found, faults)) => {
            report.bytes = bytes;
            report.faults = faults;
            report.fill_from(&found, members);
            (report, found.catalog)
        }
        Err(error) => {
            report.bytes = std::fs::metadata(&report.path).map_or(0, |metadata| metadata.len());
            report.faults = vec![error];
            (report, None)
        }
    }
}

/// Replays an entry, or checks it against the snapshot that covers it.
fn visit_entry(
    found: &mut DatabaseContents,
    entry: LogEntry,
    members: &mut Option<RaftMembership>,
    scope: ReplayScope,
) -> Option<DatabaseError> {
    let entry = RaftEntry::from(entry);
    let index = entry.log_id.index;
    match entry.payload {
        EntryPayload::Blank => None,
        EntryPayload::Membership(membership) => {
            *members = Some(membership);
            None
        }
        EntryPayload::Normal(command)
            if found.snapshot_index().is_some_and(|covered| index <= covered) =>
        {
            check_against_audit(found, index, &command)
        }
        EntryPayload::Normal(command) => {
            let known = found.committed.is_some_and(|committed| index <= committed.index);
            let known =
                known || scope == ReplayScope::All || is_sole_voter(found, members.as_ref());
            known.then(|| replay(found, index, &command)).flatten()
        }
    }
}

/// Checks that the snapshot's audit log has the command, if it goes back that far.
fn check_against_audit(
    found: &DatabaseContents,
    index: u64,
    command: &Command,
) -> Option<DatabaseError> {
    let catalog = found.catalog.as_ref()?;
    let mut audit = catalog.audit().skip_while(|entry| entry.revision.0 < index);
    catalog.audit().next().filter(|oldest| oldest.revision.0 <= index)?;
    let noted = audit.next().filter(|entry| entry.revision.0 == index);
    let body = &command.body;
    if !body.is_audited() {
        return None;
    }
    if noted.is_some_and(|noted| noted.command == body.name() && noted.at == command.at) {
        return None;
    }
    let cause = format!("its audit log does not contain log entry {index}, {}", body.name());
    Some(DatabaseError::damaged(RecordKind::Snapshot.name(), cause))
}

/// Whether this node is the only voter. Its whole log is then committed, even if the commit
/// mark is behind.
fn is_sole_voter(found: &DatabaseContents, newest: Option<&RaftMembership>) -> bool {
    let Some(owner) = found.owner else { return false };
    let alone = |members: &RaftMembership| members.voter_ids().eq([owner.node.0]);
    match newest {
        Some(members) => alone(members),
        None => snapshot_membership(found).is_some_and(|members| alone(&members)),
    }
}

/// The membership in the snapshot.
fn snapshot_membership(found: &DatabaseContents) -> Option<RaftMembership> {
    Some(SnapshotMeta::from(found.head.clone()?).last_membership.membership().clone())
}

fn replay(found: &mut DatabaseContents, index: u64, command: &Command) -> Option<DatabaseError> {
    // cannot replay onto an unreadable snapshot
    if found.head.is_some() && found.catalog.is_none() {
        return None;
    }
    let applied = found.catalog.get_or_insert_default().apply(Revision(index), command);
    match applied.outcome {
        Err(CommandRefusal::RevisionReplayed { have, .. }) => {
            let cause = format!("the catalog is already at revision {have}");
            Some(DatabaseError::damaged(format!("log entry {index}"), cause))
        }
        _ => None,
    }
}

impl DatabaseReport {
    /// Whether the scan was skipped because a gateway has the file open.
    pub fn is_in_use(&self) -> bool {
        matches!(self.faults[..], [StoreError::Locked { .. }])
    }

    fn fill_from(&mut self, found: &DatabaseContents, members: Option<RaftMembership>) {
        let covered = found.snapshot_index();
        let index = |id: crate::format::EntryId| id.index;
        self.node = found.owner.map(|owner| owner.node);
        self.disk = found.owner.map(|owner| owner.disk.to_string());
        self.vote = found.vote.map(|vote| (vote.term, NodeId(vote.node)));
        self.entries = found.entries;
        self.first = found.first.map(index);
        self.last = found.last.map(index);
        self.committed = found.committed.map(index).max(covered);
        self.snapshot = covered.map(Revision);
        let catalog = found.catalog.as_ref();
        self.cluster = catalog.and_then(|catalog| Some(catalog.cluster()?.facts.name.clone()));
        self.revision = catalog.map_or(Revision(0), |catalog| catalog.revision());
        if is_sole_voter(found, members.as_ref()) {
            self.committed = self.last.max(self.committed);
        }
        let Some(members) = members.or_else(|| snapshot_membership(found)) else { return };
        self.voters = members.voter_ids().map(NodeId).collect();
        self.learners = members.non_write_voter_ids().map(NodeId).collect();
        self.changing_voters = members.get_joint_config().len() > 1;
    }
}

fn join_nodes(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for DatabaseReport {
    /// A one-line summary of the contents, without the errors.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.node, &self.cluster) {
            (Some(node), Some(cluster)) => write!(f, "gateway {node} of cluster {cluster}")?,
            (Some(node), None) => write!(f, "gateway {node}, not in a cluster yet")?,
            (None, _) => write!(f, "unknown owner")?,
        }
        write!(f, ": revision {}", self.revision)?;
        if let Some(snapshot) = self.snapshot {
            write!(f, ", snapshot at {snapshot}")?;
        }
        match (self.first, self.last) {
            (Some(first), Some(last)) => {
                write!(f, ", {} log entries {first} to {last}", self.entries)?
            }
            _ => write!(f, ", no log entries")?,
        }
        let after = self.last.unwrap_or(0).saturating_sub(self.committed.unwrap_or(0));
        if after > 0 {
            write!(f, ", the last {after} not known to be committed")?;
        }
        if let Some((term, node)) = self.vote {
            write!(f, "; term {term}, voted for {node}")?;
        }
        if !self.voters.is_empty() {
            write!(f, "; voters {}", join_nodes(&self.voters))?;
        }
        if !self.learners.is_empty() {
            write!(f, "; learners {}", join_nodes(&self.learners))?;
        }
        if self.changing_voters {
            write!(f, "; a voter change is incomplete")?;
        }
        if let Some(disk) = &self.disk {
            write!(f, "; database {disk}")?;
        }
        write!(f, "; {} bytes", self.bytes)
    }
}
