//! Corrupt database files.

use super::mesh::{Mesh, init, set_port};
use crate::disk::{LOG, RegistryDisk, STATE};
use crate::member::{DatabaseOwner, DiskId};
use crate::record::{RecordKind, encode_record};
use crate::{StoreConfig, StoreError, examine};
use causeway_model::NodeId;
use redb::{Database, ReadableTable};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// A closed database with a few changes.
pub(super) async fn written() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let mesh = Arc::new(Mesh::default());
    let config = StoreConfig {
        snapshot_every: 8,
        keep_entries: 2,
        ..StoreConfig::new(dir.path(), NodeId(1))
    };
    let registry = mesh.open_with(config).await.unwrap();
    registry.initialise(init()).await.unwrap();
    for port in 2..=12 {
        registry.propose(set_port(port)).await.unwrap();
    }
    mesh.stop(1).await;
    let path = dir.path().join("registry.redb");
    (dir, path)
}

async fn open_error(dir: &Path) -> Option<StoreError> {
    RegistryDisk::open(dir, NodeId(1)).await.err()
}

fn assert_named(error: &StoreError, path: &Path) {
    assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
}

/// Every row of a database.
#[derive(Debug, PartialEq)]
struct Rows {
    log: Vec<(u64, Vec<u8>)>,
    state: Vec<(String, Vec<u8>)>,
}

async fn rows(disk: &Arc<RegistryDisk>) -> Rows {
    let read = disk.read(|transaction| {
        let mut rows = Rows { log: Vec::new(), state: Vec::new() };
        for row in transaction.open_table(LOG)?.iter()? {
            let (index, record) = row?;
            rows.log.push((index.value(), record.value().to_vec()));
        }
        for row in transaction.open_table(STATE)?.iter()? {
            let (name, record) = row?;
            rows.state.push((name.value().to_owned(), record.value().to_vec()));
        }
        Ok(rows)
    });
    read.await.unwrap()
}

/// Writes `bytes` as the database and opens it. It must be refused with its path, or hold exactly
/// the acknowledged rows. Returns true if it was refused.
async fn refused_or_whole(dir: &Path, bytes: &[u8], whole: &Rows, what: &str) -> bool {
    let path = dir.join("registry.redb");
    std::fs::write(&path, bytes).unwrap();
    // `examine` must report the same fault and leave the file unchanged.
    let report = examine(dir);
    assert!(std::fs::read(&path).unwrap() == bytes, "{what}: it was changed");
    match RegistryDisk::open(dir, NodeId(1)).await {
        Err(error) => {
            assert_eq!(error.reason().as_str(), "corrupt", "{what}: {error}");
            assert_named(&error, &path);
            assert_eq!(report.faults.first(), Some(&error), "{what}");
            true
        }
        Ok(disk) => {
            assert_eq!(report.faults, [], "{what}");
            assert_eq!(rows(&disk).await, *whole, "{what}");
            disk.close().await.unwrap();
            false
        }
    }
}

/// The file's bytes and rows after one more open and close, which each check also does.
async fn settled(dir: &Path, path: &Path) -> (Vec<u8>, Rows) {
    let disk = RegistryDisk::open(dir, NodeId(1)).await.unwrap();
    let whole = rows(&disk).await;
    disk.close().await.unwrap();
    (std::fs::read(path).unwrap(), whole)
}

#[tokio::test]
async fn any_bit_flip_is_refused_or_harmless() {
    let (dir, path) = written().await;
    let (bytes, whole) = settled(dir.path(), &path).await;
    // Skip pages that were never written, which make up most of the file.
    let used = |at: &usize| bytes[at / 4096 * 4096..].iter().take(4096).any(|byte| *byte != 0);
    let mut refused = 0;
    let mut checked = 0;
    for at in (0..bytes.len()).step_by(3 * 64).filter(used) {
        let mut changed = bytes.clone();
        changed[at] ^= 1 << (at / 64 % 8);
        checked += 1;
        refused += usize::from(
            refused_or_whole(dir.path(), &changed, &whole, &format!("byte {at}")).await,
        );
    }
    println!("{refused} of {checked} changed bits were refused");
    assert!(refused > 20, "only {refused} of {checked} refused");
}

#[tokio::test]
async fn a_truncated_file_is_refused_or_intact() {
    let (dir, path) = written().await;
    let (bytes, whole) = settled(dir.path(), &path).await;
    let pages = (0..bytes.len()).step_by(1024);
    let odd = [1, 63, 64, 511, 4095, bytes.len() - 4096, bytes.len() - 1];
    let mut refused = 0;
    for length in pages.chain(odd) {
        let what = format!("{length} of {} bytes", bytes.len());
        refused += usize::from(refused_or_whole(dir.path(), &bytes[..length], &whole, &what).await);
    }
    assert!(refused > 5, "only {refused} refused");
}

#[tokio::test]
async fn a_file_that_is_not_a_database_is_refused() {
    let (dir, path) = written().await;
    for bytes in [&b""[..], &b"not a database"[..], &[0; 8192][..]] {
        std::fs::write(&path, bytes).unwrap();
        let error = open_error(dir.path()).await.unwrap();
        assert_eq!(error.reason().as_str(), "corrupt", "{} bytes: {error}", bytes.len());
        assert_named(&error, &path);
    }
}

/// Edits the database directly, bypassing the store. Page checksums stay valid.
pub(super) fn with_database(path: &Path, change: impl FnOnce(&redb::WriteTransaction)) {
    let database = Database::open(path).unwrap();
    let transaction = database.begin_write().unwrap();
    change(&transaction);
    transaction.commit().unwrap();
}

#[tokio::test]
async fn a_damaged_log_entry_is_refused_by_name() {
    let (dir, path) = written().await;
    with_database(&path, |transaction| {
        let mut log = transaction.open_table(LOG).unwrap();
        let mut record = log.get(12).unwrap().unwrap().value().to_vec();
        *record.last_mut().unwrap() ^= 1;
        log.insert(12, record.as_slice()).unwrap();
    });
    let error = open_error(dir.path()).await.unwrap();
    let StoreError::Corrupt { what, cause, .. } = &error else { panic!("{error}") };
    assert_eq!((what.as_str(), cause.as_str()), ("log entry 12", "its checksum does not match"));
    assert_named(&error, &path);
}

#[tokio::test]
async fn a_missing_log_entry_is_refused() {
    let (dir, path) = written().await;
    with_database(&path, |transaction| {
        transaction.open_table(LOG).unwrap().remove(12).unwrap().unwrap();
    });
    let error = open_error(dir.path()).await.unwrap();
    assert!(error.to_string().contains("entry 12 is missing"), "{error}");
}

#[tokio::test]
async fn a_missing_owner_or_snapshot_is_refused() {
    for kind in [RecordKind::Identity, RecordKind::Snapshot, RecordKind::SnapshotMeta] {
        let (dir, path) = written().await;
        with_database(&path, |transaction| {
            transaction.open_table(STATE).unwrap().remove(kind.name()).unwrap().unwrap();
        });
        let error = open_error(dir.path()).await.unwrap();
        assert_eq!(error.reason().as_str(), "corrupt", "{kind:?}: {error}");
        assert_named(&error, &path);
    }
}

#[tokio::test]
async fn a_later_release_is_not_reported_as_damage() {
    let (dir, path) = written().await;
    with_database(&path, |transaction| {
        let record = crate::record::seal_as(RecordKind::Vote, 200, b"something else");
        transaction
            .open_table(STATE)
            .unwrap()
            .insert(RecordKind::Vote.name(), record.as_slice())
            .unwrap();
    });
    let error = open_error(dir.path()).await.unwrap();
    assert_eq!(
        error,
        StoreError::Newer {
            path,
            what: "vote".into(),
            found: 200,
            known: RecordKind::Vote.version()
        }
    );
}

#[tokio::test]
async fn a_record_under_the_wrong_key_is_refused() {
    let (dir, path) = written().await;
    with_database(&path, |transaction| {
        let owner = DatabaseOwner { node: NodeId(1), disk: DiskId(1) };
        let record = encode_record(RecordKind::Identity, &owner).unwrap();
        transaction
            .open_table(STATE)
            .unwrap()
            .insert(RecordKind::Vote.name(), record.as_slice())
            .unwrap();
    });
    let error = open_error(dir.path()).await.unwrap();
    assert_eq!(error.reason().as_str(), "corrupt", "{error}");
}

#[tokio::test]
async fn a_partially_created_database_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("registry.redb.new"), b"half").unwrap();
    let disk = RegistryDisk::open(dir.path(), NodeId(1)).await.unwrap();
    disk.close().await.unwrap();
    assert!(!dir.path().join("registry.redb.new").exists());
}
