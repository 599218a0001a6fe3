//! The look at every record of a database: when it is opened, so that damage is found before anything is served from it, and when it
//! is examined, which tells all of it.

use super::{DatabaseError, LOG, STATE, get};
use crate::format::{EntryId, LogEntry, SnapshotHeader, StoredVote};
use crate::member::DatabaseOwner;
use crate::record::{RecordKind, decode_record};
use causeway_catalog::Catalog;
use redb::{Database, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable};

/// The most faults that are told of one database: where there are more, the first ones say enough.
const MAX_FAULTS: usize = 16;

/// What is in a database, as far as it can be read.
#[derive(Debug, Default)]
pub(crate) struct DatabaseContents {
    pub(crate) owner: Option<DatabaseOwner>,
    pub(crate) vote: Option<StoredVote>,
    pub(crate) committed: Option<EntryId>,
    pub(crate) purged: Option<EntryId>,
    pub(crate) head: Option<SnapshotHeader>,
    pub(crate) catalog: Option<Catalog>,
    /// How many entries the log has.
    pub(crate) entries: u64,
    pub(crate) first: Option<EntryId>,
    pub(crate) last: Option<EntryId>,
}

impl DatabaseContents {
    /// The index of the last entry that is in the snapshot.
    pub(crate) fn snapshot_index(&self) -> Option<u64> {
        self.head.as_ref()?.last.map(|last| last.index)
    }
}

/// A look in the making.
struct DatabaseScan<F> {
    found: DatabaseContents,
    faults: Vec<DatabaseError>,
    entry: F,
}

/// Reads everything once and returns whose database it is.
pub(super) fn check(database: &Database) -> Result<DatabaseOwner, DatabaseError> {
    let (found, faults) = scan_all(database, |_, _| None);
    match faults.into_iter().next() {
        Some(fault) => Err(fault),
        None => {
            found.owner.ok_or_else(|| DatabaseError::damaged(RecordKind::Identity.name(), "it is missing"))
        }
    }
}

/// Reads everything once. `entry` is given each entry of the log that can be read, in order, with what was found before it, and may
/// have a fault to add.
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

    /// What was read, or nothing and a fault more.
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
        let owner = get(read_state, RecordKind::Identity).and_then(|owner| owner.ok_or_else(missing));
        self.found.owner = self.ok_or_record(owner.map(Some));
        self.found.vote = self.ok_or_record(get(read_state, RecordKind::Vote));
        self.found.committed = self.ok_or_record(get(read_state, RecordKind::Committed));
        self.found.purged = self.ok_or_record(get(read_state, RecordKind::Purged));
        let (head, catalog) =
            (get(read_state, RecordKind::SnapshotMeta), get(read_state, RecordKind::Snapshot));
        let apart = matches!((&head, &catalog), (Ok(Some(_)), Ok(None)) | (Ok(None), Ok(Some(_))));
        self.found.head = self.ok_or_record(head);
        self.found.catalog = self.ok_or_record(catalog);
        if apart {
            self.add(DatabaseError::damaged(
                RecordKind::Snapshot.name(),
                "it and its description do not come together",
            ));
        }
    }

    /// The log is whole from the entry after the purged ones on, and its terms never go back.
    fn read_log(&mut self, transaction: &ReadTransaction) -> Result<(), DatabaseError> {
        let mut expected = self.found.purged.map_or(0, |purged| purged.index.saturating_add(1));
        for row in transaction.open_table(LOG)?.iter()? {
            let (index, record) = row?;
            let (index, what) = (index.value(), format!("log entry {}", index.value()));
            if index != expected {
                self.add(DatabaseError::damaged(&*what, format!("entry {expected} is missing before it")));
            }
            expected = index.saturating_add(1);
            self.found.entries += 1;
            match decode_record::<LogEntry>(RecordKind::Entry, record.value()) {
                Ok(entry) if entry.id.index == index => self.visit_entry(&what, entry),
                Ok(entry) => {
                    self.add(DatabaseError::damaged(what, format!("it holds entry {}", entry.id.index)));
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
            let cause = format!("its term is {}, and {} before it", id.term, before.term);
            self.add(DatabaseError::damaged(what, cause));
        }
        self.found.first.get_or_insert(id);
        self.found.last = Some(id);
        if let Some(fault) = (self.entry)(&mut self.found, entry) {
            self.add(fault);
        }
    }

    /// Whether the parts fit together.
    fn check_consistency(&mut self) {
        let found = &self.found;
        let snapshot_index = found.snapshot_index();
        let gone = found.purged.is_some_and(|purged| purged.index > snapshot_index.unwrap_or(0));
        let end = found.last.map(|last| last.index).max(snapshot_index);
        let beyond = found.committed.filter(|committed| end.is_none_or(|end| committed.index > end));
        let term = found.vote.map_or(0, |vote| vote.term);
        let ahead_of_vote = found.last.filter(|last| last.term > term);
        // what could not be read is told already
        let readable = self.faults.is_empty();
        if gone && readable {
            self.add(DatabaseError::damaged("log", "entries are gone that no snapshot holds"));
        }
        if let Some(committed) = beyond.filter(|_| readable) {
            let cause = format!("its end is missing: {} was committed", committed.index);
            self.add(DatabaseError::damaged("log", cause));
        }
        if let Some(last) = ahead_of_vote.filter(|_| readable) {
            let cause = format!("it is of term {term}, and log entry {} of term {}", last.index, last.term);
            self.add(DatabaseError::damaged(RecordKind::Vote.name(), cause));
        }
    }
}
