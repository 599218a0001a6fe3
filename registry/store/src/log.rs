//! openraft's log and vote storage. Owns the tables' contents, not the file.

use crate::disk::{DatabaseError, LOG, RegistryDisk, STATE, get, put, unencodable};
use crate::format::{EntryId, LogEntry, StoredVote};
use crate::message;
use crate::raft::{LogId, RaftEntry, RaftVote, TypeConfig};
use crate::record::{RecordKind, decode_record, encode_record};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use redb::ReadableTable;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// The log of this node. Clones are handles to the same log.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    disk: Arc<RegistryDisk>,
}

impl LogStore {
    pub(crate) fn new(disk: Arc<RegistryDisk>) -> Self {
        Self { disk }
    }

    /// The entries in `range`, in order, up to `budget` bytes but at least one.
    async fn entries(
        &self,
        range: (Bound<u64>, Bound<u64>),
        budget: usize,
    ) -> io::Result<Vec<RaftEntry>> {
        let read = self.disk.read(move |transaction| {
            let mut entries = Vec::new();
            let mut size = 0usize;
            for row in transaction.open_table(LOG)?.range(range)? {
                let (index, record) = row?;
                let record = record.value();
                size = size.saturating_add(record.len());
                if size > budget && !entries.is_empty() {
                    break;
                }
                entries.push(decode_entry(index.value(), record)?.into());
            }
            Ok(entries)
        });
        Ok(read.await?)
    }

    async fn state<T: serde::de::DeserializeOwned + Send + 'static>(
        &self,
        kind: RecordKind,
    ) -> io::Result<Option<T>> {
        let read = self.disk.read(move |transaction| get(&transaction.open_table(STATE)?, kind));
        Ok(read.await?)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftEntry>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.entries(range, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        Ok(self.state::<StoredVote>(RecordKind::Vote).await?.map(Into::into))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        // the result is sent in one call, which has a size limit
        self.entries((Bound::Included(start), Bound::Excluded(end)), message::MAX_ENTRIES_LEN).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let read = self.disk.read(|transaction| {
            let purged = get::<EntryId>(&transaction.open_table(STATE)?, RecordKind::Purged)?;
            let last = match transaction.open_table(LOG)?.last()? {
                None => purged,
                Some((index, record)) => Some(decode_entry(index.value(), record.value())?.id),
            };
            Ok(LogState {
                last_purged_log_id: purged.map(Into::into),
                last_log_id: last.map(Into::into),
            })
        });
        Ok(read.await?)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let ballot = StoredVote::from(*vote);
        let write = self.disk.write(move |transaction| put(transaction, RecordKind::Vote, &ballot));
        Ok(write.await?)
    }

    /// Synced before the entries are applied. A node that restarts without a quorum serves the log
    /// up to this mark, and must not go back behind what it has served.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed.map(EntryId::from) else { return Ok(()) };
        let write =
            self.disk.write(move |transaction| put(transaction, RecordKind::Committed, &committed));
        Ok(write.await?)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.state::<EntryId>(RecordKind::Committed).await?.map(Into::into))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftEntry> = entries.into_iter().collect();
        let insert = self.disk.write(move |transaction| {
            let mut log = transaction.open_table(LOG)?;
            for entry in entries {
                let index = entry.log_id.index;
                let record = encode_record(RecordKind::Entry, &LogEntry::from(entry))
                    .map_err(|error| unencodable(RecordKind::Entry, &error))?;
                log.insert(index, record.as_slice())?;
            }
            Ok(())
        });
        let inserted = insert.await;
        callback.io_completed(inserted.clone().map_err(Into::into));
        Ok(inserted?)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let since = last.map_or(0, |last| last.index + 1);
        let write = self.disk.write(move |transaction| {
            Ok(transaction.open_table(LOG)?.retain_in(since.., |_, _| false)?)
        });
        Ok(write.await?)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let write = self.disk.write(move |transaction| {
            transaction.open_table(LOG)?.retain_in(..=upto.index, |_, _| false)?;
            put(transaction, RecordKind::Purged, &EntryId::from(upto))
        });
        Ok(write.await?)
    }
}

fn decode_entry(index: u64, record: &[u8]) -> Result<LogEntry, DatabaseError> {
    decode_record(RecordKind::Entry, record)
        .map_err(|error| DatabaseError::record(format!("log entry {index}"), &error))
}
