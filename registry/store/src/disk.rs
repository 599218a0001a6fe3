//! The database file: creation, opening, checking, transactions and closing. Maps redb errors to
//! errors that name the file, and latches the first failure. Independent of how Raft uses the
//! tables.

mod check;
mod copy_on_write;
mod file;

pub(crate) use check::DatabaseContents;
pub(crate) use file::path_in;

use crate::StoreError;
use crate::format::LogEntry;
use crate::member::DiskId;
use crate::record::{RecordError, RecordKind, decode_record, encode_record};
use causeway_model::NodeId;
use causeway_wire::CodecError;
use parking_lot::RwLock;
use redb::{Database, ReadTransaction, ReadableDatabase, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// The log: records by index.
pub(crate) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// All other records, one per kind, by the kind's name.
pub(crate) const STATE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("state");

/// An error inside a transaction. [`RegistryDisk`] adds the file's path.
#[derive(Debug)]
pub(crate) enum DatabaseError {
    Database(redb::Error),
    Damaged { what: String, cause: String },
    Newer { what: String, found: u16, known: u16 },
}

impl DatabaseError {
    pub(crate) fn damaged(what: impl Into<String>, cause: impl Into<String>) -> Self {
        Self::Damaged { what: what.into(), cause: cause.into() }
    }

    pub(crate) fn record(what: impl Into<String>, error: &RecordError) -> Self {
        match *error {
            RecordError::Version { found, known } => {
                Self::Newer { what: what.into(), found, known }
            }
            _ => Self::damaged(what, error.to_string()),
        }
    }
}

impl<E: Into<redb::Error>> From<E> for DatabaseError {
    fn from(error: E) -> Self {
        Self::Database(error.into())
    }
}

/// A node's open database. Operations run on the blocking pool, one write at a time.
#[derive(Debug)]
pub(crate) struct RegistryDisk {
    path: PathBuf,
    id: DiskId,
    /// `None` once it is closed.
    database: RwLock<Option<Database>>,
    failure: watch::Sender<Option<Arc<StoreError>>>,
}

/// Creates and fills the database of `node` in `dir`, which must not have one. Blocks.
pub(crate) fn create(
    dir: &Path,
    node: NodeId,
    fill: impl FnOnce(&WriteTransaction, DiskId) -> Result<(), DatabaseError>,
) -> Result<(), StoreError> {
    let path = file::path_in(dir);
    file::refuse_symlink(&path)?;
    match path.try_exists() {
        Ok(true) => Err(StoreError::Exists { path }),
        Ok(false) => file::create(dir, &path, node, fill),
        Err(error) => Err(to_store_error(&path, "find", error.into())),
    }
}

/// Reads every record of the database at `path` without modifying it, calling `entry` for each log
/// entry. Returns the file size, the contents and any errors found. Blocks.
pub(crate) fn inspect(
    path: &Path,
    entry: impl FnMut(&mut DatabaseContents, LogEntry) -> Option<DatabaseError>,
) -> Result<(u64, DatabaseContents, Vec<StoreError>), StoreError> {
    let inspected = || file::inspect(path, |database| check::scan_all(database, entry));
    let inspected = std::panic::catch_unwind(std::panic::AssertUnwindSafe(inspected));
    let (bytes, (found, faults)) = inspected.unwrap_or_else(|_| Err(panicked(path)))?;
    Ok((
        bytes,
        found,
        faults.into_iter().map(|fault| to_store_error(path, "read", fault)).collect(),
    ))
}

impl RegistryDisk {
    /// Opens or creates the database of `node` in `dir`, and verifies all of it.
    pub(crate) async fn open(dir: &Path, node: NodeId) -> Result<Arc<Self>, StoreError> {
        let dir = dir.to_owned();
        let path = file::path_in(&dir);
        let opened = tokio::task::spawn_blocking(move || file::open_or_create(&dir, node)).await;
        let (database, owner) = flatten_join(&path, opened)?;
        Ok(Arc::new(Self::new(path, database, owner.disk)))
    }

    fn new(path: PathBuf, database: Database, id: DiskId) -> Self {
        Self { path, id, database: RwLock::new(Some(database)), failure: watch::Sender::new(None) }
    }

    /// A database on a custom backend, for testing disk failures.
    #[cfg(test)]
    pub(crate) fn on_backend(
        path: PathBuf,
        backend: impl redb::StorageBackend,
        node: NodeId,
    ) -> Arc<Self> {
        let database = file::builder().create_with_backend(backend).unwrap();
        let owner = crate::member::DatabaseOwner { node, disk: DiskId(7) };
        file::prepare(&database, owner).unwrap();
        Arc::new(Self::new(path, database, owner.disk))
    }

    /// This database's ID.
    pub(crate) fn id(&self) -> DiskId {
        self.id
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The first failure, after which all reads and writes fail.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<Arc<StoreError>>> {
        self.failure.subscribe()
    }

    /// Records a failure, unless one is already recorded.
    pub(crate) fn fail(&self, error: &StoreError) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                tracing::error!(
                    reason = error.reason().as_str(), %error,
                    "the registry failed and stopped participating in the Raft group"
                );
                *failure = Some(Arc::new(error.clone()));
            }
            first
        });
    }

    /// Runs a read transaction.
    pub(crate) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&ReadTransaction) -> Result<T, DatabaseError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.run("read", move |database| read(&database.begin_read()?)).await
    }

    /// Runs a write transaction, which is durable on return.
    pub(crate) async fn write<T: Send + 'static>(
        self: &Arc<Self>,
        write: impl FnOnce(&WriteTransaction) -> Result<T, DatabaseError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.run("write to", move |database| {
            let mut transaction = database.begin_write()?;
            transaction.set_two_phase_commit(true);
            let value = write(&transaction)?;
            transaction.commit()?;
            Ok(value)
        })
        .await
    }

    async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        action: &'static str,
        work: impl FnOnce(&Database) -> Result<T, DatabaseError> + Send + 'static,
    ) -> Result<T, StoreError> {
        if let Some(error) = &*self.failure.borrow() {
            return Err(StoreError::clone(error));
        }
        let disk = self.clone();
        let done = tokio::task::spawn_blocking(move || {
            let database = disk.database.read();
            let database =
                database.as_ref().ok_or_else(|| StoreError::Closed { path: disk.path.clone() })?;
            work(database).map_err(|fault| to_store_error(&disk.path, action, fault))
        });
        let result = flatten_join(&self.path, done.await);
        if let Err(error) = &result
            && !matches!(error, StoreError::Closed { .. })
        {
            self.fail(error);
        }
        result
    }

    /// Waits for running operations, then closes the file. Later operations fail.
    pub(crate) async fn close(self: &Arc<Self>) -> Result<(), StoreError> {
        let disk = self.clone();
        let closed = tokio::task::spawn_blocking(move || {
            let database = disk.database.write().take();
            let closed = database.map_or(Ok(()), Database::close);
            closed.map_err(|error| to_store_error(&disk.path, "close", error.into()))
        });
        flatten_join(&self.path, closed.await)
    }
}

/// Flattens the result of a blocking task. redb can panic on data that is corrupt in memory or on
/// disk.
fn flatten_join<T>(
    path: &Path,
    done: Result<Result<T, StoreError>, tokio::task::JoinError>,
) -> Result<T, StoreError> {
    done.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(_) => Err(panicked(path)),
        Err(_) => Err(StoreError::Closed { path: path.to_owned() }),
    })
}

fn panicked(path: &Path) -> StoreError {
    let what = "pages".to_owned();
    let cause = "the storage engine panicked".to_owned();
    StoreError::Corrupt { path: path.to_owned(), what, cause }
}

/// The error for `fault` during `action` on `path`.
fn to_store_error(path: &Path, action: &'static str, fault: DatabaseError) -> StoreError {
    let path = path.to_owned();
    let corrupt =
        |cause: String| StoreError::Corrupt { path: path.clone(), what: "pages".to_owned(), cause };
    match fault {
        DatabaseError::Damaged { what, cause } => StoreError::Corrupt { path, what, cause },
        DatabaseError::Newer { what, found, known } => {
            StoreError::Newer { path, what, found, known }
        }
        DatabaseError::Database(
            redb::Error::DatabaseAlreadyOpen | redb::Error::LockProtocolMismatch,
        ) => StoreError::Locked { path },
        // redb reports this kind for a file that is not a database
        DatabaseError::Database(redb::Error::Io(error))
            if error.kind() == ErrorKind::InvalidData =>
        {
            corrupt(error.to_string())
        }
        DatabaseError::Database(redb::Error::Io(error))
            if error.kind() == ErrorKind::UnexpectedEof =>
        {
            corrupt("the file is truncated".to_owned())
        }
        DatabaseError::Database(redb::Error::Io(error)) => {
            StoreError::Disk { action, path, cause: error.to_string() }
        }
        DatabaseError::Database(redb::Error::PreviousIo) => {
            StoreError::Disk { action, path, cause: "an earlier write failed".to_owned() }
        }
        DatabaseError::Database(redb::Error::DatabaseClosed) => StoreError::Closed { path },
        DatabaseError::Database(error) => corrupt(error.to_string()),
    }
}

/// Reads the state record of `kind`, if it exists.
pub(crate) fn get<T: DeserializeOwned>(
    state: &impl redb::ReadableTable<&'static str, &'static [u8]>,
    kind: RecordKind,
) -> Result<Option<T>, DatabaseError> {
    let Some(record) = state.get(kind.name())? else { return Ok(None) };
    decode_record(kind, record.value())
        .map(Some)
        .map_err(|error| DatabaseError::record(kind.name(), &error))
}

/// Writes the record of `kind`.
pub(crate) fn put<T: Serialize>(
    transaction: &WriteTransaction,
    kind: RecordKind,
    value: &T,
) -> Result<(), DatabaseError> {
    let record = encode_record(kind, value).map_err(|error| unencodable(kind, &error))?;
    transaction.open_table(STATE)?.insert(kind.name(), record.as_slice())?;
    Ok(())
}

/// An encoding failure is a bug. It is reported as corruption so that the node stops.
pub(crate) fn unencodable(kind: RecordKind, error: &CodecError) -> DatabaseError {
    DatabaseError::damaged(kind.name(), error.to_string())
}
