//! The seal keys that this gateway has, and their files.
//!
//! The key file may be read-only or get overwritten by a secret store. So the keys of rotations are
//! also kept in the data directory, from before the registry depends on them.

use causeway_identity::SealKey;
use causeway_runtime::DiskError;
use causeway_runtime::files::{read_limited, write_private};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};

/// More than the registry accepts rotations.
const MAX_KEYS: usize = 2048;

/// The keys from the key file, and those that came with rotations, whether they succeeded or not.
pub struct SealKeyStore {
    key_file: PathBuf,
    rotated_file: PathBuf,
    /// The newest first.
    known: Mutex<Vec<SealKey>>,
    /// Serializes writers, so that readers do not wait for the disk.
    writing: Mutex<()>,
}

impl SealKeyStore {
    pub(super) fn new(known: Vec<SealKey>, key_file: PathBuf, rotated_file: PathBuf) -> Self {
        Self { key_file, rotated_file, known: Mutex::new(known), writing: Mutex::default() }
    }

    /// Empty on a forwarder.
    pub fn known(&self) -> Vec<SealKey> {
        self.known.lock().clone()
    }

    /// The file that operators back up.
    pub fn key_file(&self) -> &Path {
        &self.key_file
    }

    /// The file in the data directory that has the keys of rotations.
    pub fn rotated_file(&self) -> &Path {
        &self.rotated_file
    }

    /// Stores a key durably. Blocks.
    pub(crate) fn add(&self, key: SealKey) -> Result<(), DiskError> {
        let _writing = self.writing.lock();
        let mut keys = self.known();
        keys.retain(|other| *other != key);
        keys.insert(0, key);
        keys.truncate(MAX_KEYS);
        write_private(&self.rotated_file, SealKey::to_lines(&keys).as_bytes())?;
        *self.known.lock() = keys;
        Ok(())
    }

    /// Whether the key file has `key`. Blocks.
    pub fn is_in_key_file(&self, key: &SealKey) -> bool {
        self.read_key_file().contains(key)
    }

    /// Adds `keys` to the start of the key file. It loses none, because backups may need them, and
    /// other gateways may share the file. Blocks.
    pub(crate) fn update_key_file(&self, keys: &[SealKey]) -> Result<(), DiskError> {
        let stored = self.read_key_file();
        if keys.first().is_none_or(|current| stored.contains(current)) {
            return Ok(());
        }
        let others = stored.into_iter().filter(|key| !keys.contains(key));
        let all: Vec<SealKey> = keys.iter().cloned().chain(others).collect();
        let target = self.key_file.canonicalize().unwrap_or_else(|_| self.key_file.clone());
        write_private(target, SealKey::to_lines(&all).as_bytes())
    }

    fn read_key_file(&self) -> Vec<SealKey> {
        let bytes = read_limited(&self.key_file, 1 << 20)
            .inspect_err(|error| {
                tracing::debug!(%error, "cannot read the seal key file");
            })
            .unwrap_or_default();
        SealKey::from_lines(&String::from_utf8_lossy(&bytes))
            .inspect_err(|error| {
                tracing::debug!(%error, "the seal key file is invalid");
            })
            .unwrap_or_default()
    }
}
