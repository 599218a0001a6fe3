//! The state machine: applies the log to the catalog, and builds and installs snapshots.
//!
//! The catalog is in memory. At startup it is rebuilt from the last snapshot and the log after it.

use crate::StoreError;
use crate::disk::{DatabaseError, RegistryDisk, STATE, get, put};
use crate::format::SnapshotHeader;
use crate::log::storage_error;
use crate::raft::{
    ApplyResult, EntryPayload, LogId, RaftEntry, RaftSnapshot, SnapshotMeta, StorageError,
    StoredMembership, TypeConfig,
};
use crate::record::{RecordError, RecordKind, decode_record, encode_record};
use crate::replica::CatalogReplica;
use causeway_catalog::{Catalog, CatalogEvent};
use causeway_model::Revision;
use openraft::storage::RaftStateMachine;
use openraft::{ErrorSubject, ErrorVerb, OptionalSend, RaftSnapshotBuilder};
use redb::WriteTransaction;
use std::io::Cursor;
use std::sync::Arc;

/// This node's catalog and last applied log entry.
#[derive(Clone, Debug)]
pub(crate) struct StateMachine {
    disk: Arc<RegistryDisk>,
    replica: Arc<CatalogReplica>,
    catalog: Arc<Catalog>,
    last_applied: Option<LogId>,
    membership: StoredMembership,
}

impl StateMachine {
    /// Loads the last snapshot.
    pub(crate) async fn load(
        disk: Arc<RegistryDisk>,
        replica: Arc<CatalogReplica>,
    ) -> Result<Self, StoreError> {
        let stored = disk.read(|transaction| {
            let state = transaction.open_table(STATE)?;
            Ok((
                get::<SnapshotHeader>(&state, RecordKind::SnapshotMeta)?,
                get::<Catalog>(&state, RecordKind::Snapshot)?,
            ))
        });
        let (head, catalog) = stored.await?;
        let meta = head.map(SnapshotMeta::from).unwrap_or_default();
        let mut machine = Self {
            disk,
            replica,
            catalog: Arc::default(),
            last_applied: None,
            membership: StoredMembership::default(),
        };
        machine.restore(&meta, catalog.unwrap_or_default());
        Ok(machine)
    }

    fn restore(&mut self, meta: &SnapshotMeta, catalog: Catalog) {
        self.catalog = Arc::new(catalog);
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.replica.replace(&self.catalog, revision(self.last_applied));
    }

    fn apply_one(
        &mut self,
        entry: RaftEntry,
        events: &mut Vec<(Revision, Vec<CatalogEvent>)>,
    ) -> ApplyResult {
        self.last_applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(command) => {
                let at = Revision(entry.log_id.index);
                let applied = Arc::make_mut(&mut self.catalog).apply(at, &command);
                events.push((at, applied.events));
                Some(applied.outcome)
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                None
            }
        }
    }
}

fn revision(applied: Option<LogId>) -> Revision {
    Revision(applied.map_or(0, |id| id.index))
}

/// Decodes the catalog in a snapshot, which may come from another node.
pub(crate) fn decode_snapshot(bytes: &[u8]) -> Result<Catalog, RecordError> {
    decode_record(RecordKind::Snapshot, bytes)
}

/// Stores a snapshot unless a newer one exists. One from the leader can overtake a local build.
fn store(
    transaction: &WriteTransaction,
    head: &SnapshotHeader,
    record: &[u8],
) -> Result<(), DatabaseError> {
    let index = |head: &SnapshotHeader| head.last.map(|last| last.index);
    let stored = get::<SnapshotHeader>(&transaction.open_table(STATE)?, RecordKind::SnapshotMeta)?;
    if stored.is_some_and(|stored| index(&stored) > index(head)) {
        return Ok(());
    }
    put(transaction, RecordKind::SnapshotMeta, head)?;
    transaction.open_table(STATE)?.insert(RecordKind::Snapshot.name(), record)?;
    Ok(())
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, StorageError> {
        let subject = || ErrorSubject::Snapshot(None);
        let name = self.last_applied.map_or_else(|| "empty".to_owned(), |id| id.to_string());
        let meta = SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
            snapshot_id: name,
        };
        let (catalog, head) = (self.catalog.clone(), SnapshotHeader::from(&meta));
        let build = self.disk.write(move |transaction| {
            let record = encode_record(RecordKind::Snapshot, &catalog)
                .map_err(|error| crate::disk::unencodable(RecordKind::Snapshot, &error))?;
            store(transaction, &head, &record)?;
            Ok(record)
        });
        let record =
            build.await.map_err(|error| storage_error(subject(), ErrorVerb::Write, &error))?;
        tracing::info!(
            applied = %revision(self.last_applied), bytes = record.len(),
            "took a snapshot of the registry"
        );
        Ok(RaftSnapshot { meta, snapshot: Box::new(Cursor::new(record)) })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<ApplyResult>, StorageError>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut events = Vec::new();
        let responses =
            entries.into_iter().map(|entry| self.apply_one(entry, &mut events)).collect();
        self.replica.publish(&self.catalog, revision(self.last_applied), &events);
        Ok(responses)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        // shares the current catalog; the next batch modifies a copy
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let subject = ErrorSubject::Snapshot(Some(meta.signature()));
        let (head, record) = (SnapshotHeader::from(meta), snapshot.into_inner());
        let install = self.disk.write(move |transaction| {
            let catalog = decode_snapshot(&record)
                .map_err(|error| DatabaseError::record("snapshot from the leader", &error))?;
            store(transaction, &head, &record)?;
            Ok(catalog)
        });
        let catalog =
            install.await.map_err(|error| storage_error(subject, ErrorVerb::Write, &error))?;
        self.restore(meta, catalog);
        tracing::info!(
            applied = %revision(self.last_applied),
            "installed a snapshot of the registry"
        );
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, StorageError> {
        let read = self.disk.read(|transaction| {
            let state = transaction.open_table(STATE)?;
            let Some(head) = get::<SnapshotHeader>(&state, RecordKind::SnapshotMeta)? else {
                return Ok(None);
            };
            let missing = || DatabaseError::damaged(RecordKind::Snapshot.name(), "it is missing");
            let record =
                state.get(RecordKind::Snapshot.name())?.ok_or_else(missing)?.value().to_vec();
            Ok(Some((head, record)))
        });
        let read = read.await;
        let stored = read.map_err(|error| {
            storage_error(ErrorSubject::Snapshot(None), ErrorVerb::Read, &error)
        })?;
        Ok(stored.map(|(head, record)| RaftSnapshot {
            meta: head.into(),
            snapshot: Box::new(Cursor::new(record)),
        }))
    }
}
