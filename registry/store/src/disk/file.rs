//! The database file's name, permissions and creation.

use super::copy_on_write::CopyOnWriteFile;
use super::{DatabaseError, LOG, STATE, check, put, to_store_error};
use crate::StoreError;
use crate::member::{DatabaseOwner, DiskId};
use crate::record::RecordKind;
use causeway_model::NodeId;
use redb::backends::FileBackend;
use redb::{Builder, Database, StorageBackend, WriteTransaction};
use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Owner-only, because the file contains connection ID and probe keys.
const MODE: u32 = 0o600;
/// redb's cache size: enough for the end of the log. The catalog is in memory anyway, and the
/// kernel caches older entries. redb keeps every written page until its cache is full.
const CACHE_BYTES: usize = 256 << 10;

pub(crate) fn path_in(dir: &Path) -> PathBuf {
    dir.join("registry.redb")
}

/// The settings for every open. All pages are verified, because redb otherwise trusts a cleanly
/// closed file.
pub(super) fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    builder
}

pub(super) fn open_or_create(
    dir: &Path,
    node: NodeId,
) -> Result<(Database, DatabaseOwner), StoreError> {
    let path = path_in(dir);
    refuse_symlink(&path)?;
    let exists = path.try_exists().map_err(|error| to_store_error(&path, "find", error.into()))?;
    if !exists {
        create(dir, &path, node, |_, _| Ok(()))?;
    }
    let database = open(&path).map_err(|fault| to_store_error(&path, "open", fault))?;
    let found = check::check(&database).map_err(|fault| to_store_error(&path, "read", fault))?;
    if found.node != node {
        return Err(StoreError::WrongNode { path, found: found.node, expected: node });
    }
    Ok((database, found))
}

/// Refuses a database path that is a symbolic link.
pub(super) fn refuse_symlink(path: &Path) -> Result<(), StoreError> {
    if path.is_symlink() { Err(StoreError::Link { path: path.to_owned() }) } else { Ok(()) }
}

fn open(path: &Path) -> Result<Database, DatabaseError> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let metadata = file.metadata()?;
    if metadata.len() == 0 {
        // redb would initialize a new database, and this node would lose its votes
        return Err(empty_file_error());
    }
    if metadata.permissions().mode() & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(MODE))?;
    }
    Ok(builder().create_with_backend(FileBackend::new(file))?)
}

/// Opens the database at `path` without modifying it. Returns its size and the result of `read`.
pub(super) fn inspect<T>(
    path: &Path,
    read: impl FnOnce(&Database) -> T,
) -> Result<(u64, T), StoreError> {
    refuse_symlink(path)?;
    let failed = |fault: DatabaseError| to_store_error(path, "open", fault);
    let locked = || StoreError::Locked { path: path.to_owned() };
    let file = File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => StoreError::Missing { path: path.to_owned() },
        _ => failed(error.into()),
    })?;
    let state = || file.metadata().and_then(|metadata| Ok((metadata.len(), metadata.modified()?)));
    let before = state().map_err(|error| failed(error.into()))?;
    if before.0 == 0 {
        return Err(failed(empty_file_error()));
    }
    let used = || file.try_clone().is_ok_and(is_in_use);
    if used() {
        return Err(locked());
    }
    let looked = || -> Result<T, DatabaseError> {
        let database = builder().create_with_backend(CopyOnWriteFile::new(file.try_clone()?)?)?;
        Ok(read(&database))
    };
    let looked = looked();
    // concurrent writes by a gateway would look like corruption
    if used() || state().ok() != Some(before) {
        return Err(locked());
    }
    Ok((before.0, looked.map_err(failed)?))
}

/// Whether another process has the database open. Queries the lock without taking it where
/// possible.
fn is_in_use(file: File) -> bool {
    let probe = file.try_clone();
    match FileBackend::new(file).query_lock_range(Bound::Unbounded, Bound::Unbounded) {
        Ok(used) => used,
        // the file system has no range locks
        Err(_) => probe.is_ok_and(|file| is_locked(&file)),
    }
}

/// Whether another process holds an exclusive lock. The probe's lock is released immediately:
/// cloned handles share it, and it would block a starting gateway.
fn is_locked(file: &File) -> bool {
    match file.try_lock_shared() {
        Ok(()) => {
            // if this fails, closing the file releases the lock
            let _ = file.unlock();
            false
        }
        Err(error) => matches!(error, TryLockError::WouldBlock),
    }
}

fn empty_file_error() -> DatabaseError {
    DatabaseError::damaged("pages", "the file is empty")
}

/// Creates and fills the database under a temporary name, then renames it, so that a crash leaves
/// either no file or a complete one.
pub(super) fn create(
    dir: &Path,
    path: &Path,
    node: NodeId,
    content: impl FnOnce(&WriteTransaction, DiskId) -> Result<(), DatabaseError>,
) -> Result<(), StoreError> {
    let new = dir.join("registry.redb.new");
    let fill = || -> Result<(), DatabaseError> {
        let owner = DatabaseOwner {
            node,
            disk: DiskId(getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?),
        };
        match fs::remove_file(&new) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        let file =
            OpenOptions::new().read(true).write(true).create_new(true).mode(MODE).open(&new)?;
        let database = builder().create_with_backend(FileBackend::new(file))?;
        prepare(&database, owner)?;
        let mut transaction = database.begin_write()?;
        transaction.set_two_phase_commit(true);
        content(&transaction, owner.disk)?;
        transaction.commit()?;
        database.close()?;
        Ok(())
    };
    fill().map_err(|fault| to_store_error(&new, "make", fault))?;
    let place = || -> io::Result<()> {
        fs::rename(&new, path)?;
        File::open(dir)?.sync_all()
    };
    place().map_err(|error| to_store_error(path, "make", error.into()))
}

/// Creates the tables and owner record of a new database.
pub(super) fn prepare(database: &Database, owner: DatabaseOwner) -> Result<(), DatabaseError> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true);
    transaction.open_table(LOG)?;
    transaction.open_table(STATE)?;
    put(&transaction, RecordKind::Identity, &owner)?;
    transaction.commit()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_behind_a_symlink_is_neither_opened_nor_created() {
        let dir = tempfile::tempdir().unwrap();
        let other = dir.path().join("other");
        let path = path_in(dir.path());
        std::os::unix::fs::symlink(&other, &path).unwrap();
        for _ in 0..2 {
            let opened = open_or_create(dir.path(), NodeId(1)).err().unwrap();
            let made = super::super::create(dir.path(), NodeId(1), |_, _| Ok(())).unwrap_err();
            for error in [opened, made, inspect(&path, |_| ()).unwrap_err()] {
                let said = error.to_string();
                assert!(said.contains("registry.redb") && said.contains("symbolic link"), "{said}");
            }
            fs::write(&other, "somebody else's").unwrap();
        }
        assert_eq!(fs::read(&other).unwrap(), b"somebody else's");
    }

    #[test]
    fn checking_for_a_lock_leaves_none() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, [1]).unwrap();
        let looks = File::open(&path).unwrap();
        let other = File::open(&path).unwrap();
        assert!(!is_locked(&looks.try_clone().unwrap()));
        other.try_lock().unwrap();
        assert!(is_locked(&looks));
        other.unlock().unwrap();
        assert!(!is_locked(&looks));
    }
}
