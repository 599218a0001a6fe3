//! Verifies every record of a database. Runs at open, so that corruption is found before anything
//! is served, and for offline examination.

use super::{DatabaseError, LOG, STATE, get};
use crate::format::{EntryId, LogEntry, SnapshotHeader, StoredVote};
use crate::member::DatabaseOwner;
use crate::record::{RecordKind, decode_record};
use causeway_catalog::{Catalog, CommandSupport};
use redb::{Database, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable};

/// Maximum number of errors reported per database.
const MAX_FAULTS: usize = 16;

/// The readable contents of a database.
#[derive(Debug, Default)]
pub(crate) struct DatabaseContents {
    pub(crate) owner: Option<DatabaseOwner>,
    pub(crate) vote: Option<StoredVote>,
    pub(crate) committed: Option<EntryId>,
    pub(crate) purged: Option<EntryId>,
    pub(crate) head: Option<SnapshotHeader>,
    pub(crate) catalog: Option<Catalog>,
    /// The number of log entries.
    pub(crate) entries: u64,
    pub(crate) first: Option<EntryId>,
    pub(crate) last: Option<EntryId>,
}

impl DatabaseContents {
    /// The index of the last entry in the snapshot.
    pub(crate) fn snapshot_index(&self) -> Option<u64> {
        self.head.as_ref()?.last.map(|last| last.index)
    }
}

/// A scan in progress.
struct DatabaseScan<F> {
    found: DatabaseContents,
    faults: Vec<DatabaseError>,
    entry: F,
}

/// Verifies the whole database and returns its owner.
pub(super) fn check(database: &Database) -> Result<DatabaseOwner, DatabaseError> {
    let (found, faults) = scan_all(database, |_, _| None);
    match faults.into_iter().next() {
        Some(fault) => Err(fault),
        None => found
            .owner
            .ok_or_else(|| DatabaseError::damaged(RecordKind::Identity.name(), "it is missing")),
    }
}

/// Reads the whole database. Calls `entry` for each readable log entry in order, with the contents
/// so far; it may return an error to add.
pub(super) fn scan_all(
    database: &Database,
    entry: impl FnMut(&mut DatabaseContents, LogEntry) -> Option<DatabaseError>,
) -> (DatabaseContents, Vec<DatabaseError>) {
    let mut scan = DatabaseScan { found: DatabaseContents::default(), faults: Vec::new(), entry };
    if let Err(fault) = scan.read(database) {
        scan.add(fault);
    }
    (scan.found, scan.faults)
}

impl<F: FnMut(&mut DatabaseContents, LogEntry) -> Option<DatabaseError>> DatabaseScan<F> {
    fn add(&mut self, fault: DatabaseError) {
        if self.faults.len() < MAX_FAULTS {
            self.faults.push(fault);
        }
    }

    /// Returns the value read, or records the error and returns `None`.
    fn ok_or_record<T>(&mut self, read: Result<Option<T>, DatabaseError>) -> Option<T> {
        read.unwrap_or_else(|fault| {
            self.add(fault);
            None
        })
    }

    fn read(&mut self, database: &Database) -> Result<(), DatabaseError> {
        let transaction = database.begin_read()?;
        self.read_state(&transaction.open_table(STATE)?);
        self.read_log(&transaction)?;
        self.check_consistency();
        Ok(())
    }

    fn read_state(&mut self, read_state: &ReadOnlyTable<&'static str, &'static [u8]>) {
        let missing = || DatabaseError::damaged(RecordKind::Identity.name(), "it is missing");
        let owner =
            get(read_state, RecordKind::Identity).and_then(|owner| owner.ok_or_else(missing));
        self.found.owner = self.ok_or_record(owner.map(Some));
        self.found.vote = self.ok_or_record(get(read_state, RecordKind::Vote));
        self.found.committed = self.ok_or_record(get(read_state, RecordKind::Committed));
        self.found.purged = self.ok_or_record(get(read_state, RecordKind::Purged));
        self.ok_or_record(get::<CommandSupport>(read_state, RecordKind::Commands));
        let head = get(read_state, RecordKind::SnapshotMeta);
        let catalog = get(read_state, RecordKind::Snapshot);
        let apart = matches!((&head, &catalog), (Ok(Some(_)), Ok(None)) | (Ok(None), Ok(Some(_))));
        self.found.head = self.ok_or_record(head);
        self.found.catalog = self.ok_or_record(catalog);
        if apart {
            self.add(DatabaseError::damaged(
                RecordKind::Snapshot.name(),
                "only one of the snapshot and its description is present",
            ));
        }
    }

    /// Checks that the log is contiguous after the purged entries and that terms never decrease.
    fn read_log(&mut self, transaction: &ReadTransaction) -> Result<(), DatabaseError> {
        let mut expected = self.found.purged.map_or(0, |purged| purged.index.saturating_add(1));
        for row in transaction.open_table(LOG)?.iter()? {
            let (index, record) = row?;
            let what = format!("log entry {}", index.value());
            let index = index.value();
            if index != expected {
                self.add(DatabaseError::damaged(
                    &*what,
                    format!("entry {expected} is missing before it"),
                ));
            }
            expected = index.saturating_add(1);
            self.found.entries += 1;
            match decode_record::<LogEntry>(RecordKind::Entry, record.value()) {
                Ok(entry) if entry.id.index == index => self.visit_entry(&what, entry),
                Ok(entry) => {
                    self.add(DatabaseError::damaged(
                        what,
                        format!("it contains entry {}", entry.id.index),
                    ));
                }
                Err(error) => self.add(DatabaseError::record(what, &error)),
            }
        }
        Ok(())
    }

    fn visit_entry(&mut self, what: &str, entry: LogEntry) {
        let id = entry.id;
        let before = self.found.last.or(self.found.purged);
        if let Some(before) = before.filter(|before| before.term > id.term) {
            let cause =
                format!("its term is {}, but the previous entry's is {}", id.term, before.term);
            self.add(DatabaseError::damaged(what, cause));
        }
        self.found.first.get_or_insert(id);
        self.found.last = Some(id);
        if let Some(fault) = (self.entry)(&mut self.found, entry) {
            self.add(fault);
        }
    }

    /// Checks that the log, snapshot, commit mark and vote agree.
    fn check_consistency(&mut self) {
        let found = &self.found;
        let snapshot_index = found.snapshot_index();
        let gone = found.purged.is_some_and(|purged| purged.index > snapshot_index.unwrap_or(0));
        let end = found.last.map(|last| last.index).max(snapshot_index);
        let beyond =
            found.committed.filter(|committed| end.is_none_or(|end| committed.index > end));
        let term = found.vote.map_or(0, |vote| vote.term);
        let ahead_of_vote = found.last.filter(|last| last.term > term);
        // unreadable records are already reported
        let readable = self.faults.is_empty();
        if gone && readable {
            self.add(DatabaseError::damaged("log", "purged entries are not covered by a snapshot"));
        }
        if readable && let Some(committed) = beyond {
            let cause = format!("its end is missing: {} was committed", committed.index);
            self.add(DatabaseError::damaged("log", cause));
        }
        if readable && let Some(last) = ahead_of_vote {
            let cause =
                format!("it has term {term}, but log entry {} has term {}", last.index, last.term);
            self.add(DatabaseError::damaged(RecordKind::Vote.name(), cause));
        }
    }
}
