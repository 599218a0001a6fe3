//! The state machine: applies the log to the catalog, and builds and installs snapshots.
//!
//! The catalog is in memory. At startup it is rebuilt from the last snapshot and the log after it.

use crate::StoreError;
use crate::disk::{DatabaseError, RegistryDisk, STATE, get, put};
use crate::format::SnapshotHeader;
use crate::raft::{
    ApplyResult, EntryPayload, LogId, RaftEntry, RaftSnapshot, SnapshotMeta, StoredMembership,
    TypeConfig,
};
use crate::record::{
    RecordError, RecordKind, decode_record, encode_record, required_format, version_of,
};
use crate::replica::CatalogReplica;
use causeway_catalog::{Catalog, CatalogEvent};
use causeway_model::Revision;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use redb::{ReadableTable, WriteTransaction};
use std::io;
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
                state.get(RecordKind::Snapshot.name())?.map(|record| version_of(record.value())),
            ))
        });
        let (head, catalog, version) = stored.await?;
        replica.require_format(version.unwrap_or_default());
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
                self.replica.require_format(required_format(&command.body));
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
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let meta = SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
        };
        let catalog = self.catalog.clone();
        let head = SnapshotHeader::from(&meta);
        let build = self.disk.write(move |transaction| {
            let record = encode_record(RecordKind::Snapshot, &catalog)
                .map_err(|error| crate::disk::unencodable(RecordKind::Snapshot, &error))?;
            store(transaction, &head, &record)?;
            Ok(record)
        });
        let record = build.await?;
        tracing::info!(
            applied = %revision(self.last_applied), bytes = record.len(),
            "took a snapshot of the registry"
        );
        Ok(RaftSnapshot { meta, snapshot: record })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut events = Vec::new();
        let mut responses = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let result = self.apply_one(entry, &mut events);
            responses.extend(responder.map(|responder| (responder, result)));
        }
        // publish first, so that a proposer can read its own change
        self.replica.publish(&self.catalog, revision(self.last_applied), &events);
        for (responder, result) in responses {
            responder.send(result);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        // shares the current catalog; the next batch modifies a copy
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, record: Vec<u8>) -> io::Result<()> {
        let head = SnapshotHeader::from(meta);
        let version = version_of(&record);
        let install = self.disk.write(move |transaction| {
            let catalog = decode_snapshot(&record)
                .map_err(|error| DatabaseError::record("snapshot from the leader", &error))?;
            store(transaction, &head, &record)?;
            Ok(catalog)
        });
        let catalog = install.await?;
        self.replica.require_format(version);
        self.restore(meta, catalog);
        tracing::info!(
            applied = %revision(self.last_applied),
            "installed a snapshot of the registry"
        );
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let read = self.disk.read(|transaction| {
            let state = transaction.open_table(STATE)?;
            let Some(head) = get::<SnapshotHeader>(&state, RecordKind::SnapshotMeta)? else {
                return Ok(None);
            };
            let missing = || DatabaseError::damaged(RecordKind::Snapshot.name(), "it is missing");
            let record =
                state.get(RecordKind::Snapshot.name())?.ok_or_else(missing)?.value().to_vec();
            Ok(Some(RaftSnapshot { meta: head.into(), snapshot: record }))
        });
        Ok(read.await?)
    }
}
