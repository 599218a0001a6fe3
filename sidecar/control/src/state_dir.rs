//! The state directory, which keeps the identity and cached state across restarts.
//!
//! `identity.pem` holds the key and SVID. `state.json` holds the cluster, trust bundles, gateways,
//! services, the configuration store and virtual addresses. While joining, `join-key.der` holds the
//! key, so that a restart after a lost response counts as the same use of the token. All files have
//! mode 0600 and are written atomically.
//!
//! The directory is locked for the life of the process. During a hot restart both processes hold
//! the lock, but only one writes.

mod compat;
mod error;
mod saved_store;

pub use error::StateDirError;
pub(crate) use saved_store::{SavedLookups, SavedStore};

use crate::access_policies::ServedPolicies;
use crate::routes::RouteCache;
use causeway_identity::{KeyPair, Svid, TrustBundle};
use causeway_model::{ClusterFacts, GatewayFacts, Revision, Vip, VipName};
use causeway_runtime::files::{self, DirLock};
use causeway_wire::addresses::{AddressSummary, Placement};
use causeway_wire::control::{Assigned, EgressPolicies};
use causeway_wire::view::ServiceView;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The file with the key and SVID.
const IDENTITY_FILE: &str = "identity.pem";
/// The file with the key of a join in progress.
const JOIN_KEY_FILE: &str = "join-key.der";
/// The file with all other state.
const STATE_FILE: &str = "state.json";
/// The format version that this release reads and writes.
const FORMAT_VERSION: u32 = 1;
/// Maximum size of the identity file, in bytes.
const MAX_IDENTITY_SIZE: u64 = 1 << 20;
/// Maximum size of the state file, in bytes.
const MAX_STATE_SIZE: usize = 64 << 20;

/// Whether `dir` contains a saved identity, which makes a token unnecessary. Does not check expiry.
pub fn has_identity(dir: &Path) -> bool {
    dir.join(IDENTITY_FILE).is_file()
}

/// The summary of meshed addresses that the last process saved in `dir`. Joining reports a file
/// that cannot be read.
pub fn saved_address_summary(dir: &Path) -> Option<AddressSummary> {
    let bytes = read_optional(&dir.join(STATE_FILE), MAX_STATE_SIZE as u64).ok()??;
    serde_json::from_slice::<StateFile<StateSnapshot>>(&bytes).ok()?.known.addresses.summary
}

/// The egress policies that the last process saved in `dir`, whatever else is in the file.
pub fn saved_egress_policies(dir: &Path) -> Option<Arc<EgressPolicies>> {
    #[derive(Deserialize)]
    struct SavedEgress {
        egress: Option<Arc<EgressPolicies>>,
    }
    let bytes = read_optional(&dir.join(STATE_FILE), MAX_STATE_SIZE as u64).ok()??;
    serde_json::from_slice::<StateFile<SavedEgress>>(&bytes).ok()?.known.egress
}

/// What gateways last said about the platform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedAddresses {
    pub(crate) summary: Option<AddressSummary>,
    pub(crate) placement: Option<Placement>,
}

/// The cached control plane state that is saved to disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StateSnapshot {
    /// The local cluster.
    pub(crate) cluster: ClusterFacts,
    /// Trust bundles of the local and linked clusters, with their revocations.
    pub(crate) bundles: Vec<TrustBundle>,
    /// Registry revision of the bundles; 0 until a gateway reports one. Older bundles are rejected
    /// after a restart.
    #[serde(default)]
    pub(crate) trust: Revision,
    /// The cluster's gateways.
    pub(crate) gateways: Vec<GatewayFacts>,
    /// The services that were in use.
    #[serde(default)]
    pub(crate) services: Vec<ServiceView>,
    /// Access policies of the served services.
    #[serde(default)]
    pub(crate) access: ServedPolicies,
    /// Routes of the used and served services.
    #[serde(default)]
    pub(crate) routes: RouteCache,
    /// The assignment from a platform controller.
    #[serde(default)]
    pub(crate) assigned: Option<Arc<Assigned>>,
    /// Cached virtual addresses.
    #[serde(default)]
    pub(crate) vips: Vec<(VipName, Vip)>,
    /// The platform's addresses.
    #[serde(default)]
    pub(crate) addresses: SavedAddresses,
    /// The egress policies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) egress: Option<Arc<EgressPolicies>>,
    /// The rest of the configuration store.
    #[serde(default)]
    pub(crate) store: SavedStore,
}

/// The on-disk form of [`StateSnapshot`].
#[derive(Serialize, Deserialize)]
struct StateFile<K> {
    format: u32,
    known: K,
}

/// Only the format version, to distinguish another release's file from a damaged one.
#[derive(Deserialize)]
struct StateFileHeader {
    format: u32,
}

/// The contents of a state directory.
#[derive(Debug, Default)]
pub(crate) struct SavedState {
    /// The identity, which may have expired.
    pub(crate) identity: Option<Svid>,
    /// The cached state.
    pub(crate) snapshot: Option<StateSnapshot>,
}

/// A locked state directory.
#[derive(Debug)]
pub(crate) struct StateDir {
    dir: PathBuf,
    _lock: Arc<DirLock>,
    /// Another process has taken over writing.
    released: AtomicBool,
}

impl StateDir {
    /// Creates the directory if needed, locks it unless `lock` is given, and reads its contents.
    pub(crate) fn open(
        dir: &Path,
        lock: Option<Arc<DirLock>>,
    ) -> Result<(Self, SavedState), StateDirError> {
        files::create_private_dir(dir)?;
        let lock = lock.map_or_else(|| files::lock_dir(dir).map(Arc::new), Ok)?;
        let state = Self { dir: dir.to_owned(), _lock: lock, released: AtomicBool::new(false) };
        let saved =
            SavedState { identity: state.read_identity()?, snapshot: state.read_snapshot()? };
        Ok((state, saved))
    }

    /// Stops writing, because another process has taken over the directory.
    pub(crate) fn release(&self) {
        self.released.store(true, Relaxed);
    }

    /// Saves the key and SVID.
    pub(crate) fn save_identity(&self, svid: &Svid) -> Result<(), StateDirError> {
        if self.released.load(Relaxed) {
            return Ok(());
        }
        Ok(files::write_private(self.dir.join(IDENTITY_FILE), svid.to_pem().as_bytes())?)
    }

    /// Reads the key of an interrupted join.
    pub(crate) fn read_join_key(&self) -> Result<Option<KeyPair>, StateDirError> {
        let path = self.dir.join(JOIN_KEY_FILE);
        let key = read_optional(&path, MAX_IDENTITY_SIZE)?.map(|bytes| KeyPair::from_pkcs8(&bytes));
        key.transpose().map_err(|error| StateDirError::Damaged { path, cause: error.to_string() })
    }

    /// Saves the key of a join in progress.
    pub(crate) fn save_join_key(&self, key: &KeyPair) -> Result<(), StateDirError> {
        Ok(files::write_private(self.dir.join(JOIN_KEY_FILE), &key.pkcs8())?)
    }

    /// Removes the join key once the identity file contains it.
    pub(crate) fn remove_join_key(&self) {
        let path = self.dir.join(JOIN_KEY_FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!(path = %path.display(), %error, "cannot remove the join key file");
            }
            _ => {}
        }
    }

    /// Saves the cached state. Services and routes are omitted if the file would be too large to
    /// read back.
    pub(crate) fn save_snapshot(&self, known: &StateSnapshot) -> Result<(), StateDirError> {
        if self.released.load(Relaxed) {
            return Ok(());
        }
        let path = self.dir.join(STATE_FILE);
        let mut text = encode(&path, known)?;
        if text.len() > MAX_STATE_SIZE {
            tracing::warn!(
                path = %path.display(), size = text.len(),
                "the state file would be too large, saving it without services and routes"
            );
            text = encode(&path, &known.without_services())?;
        }
        Ok(files::write_private(&path, &text)?)
    }

    fn read_identity(&self) -> Result<Option<Svid>, StateDirError> {
        let path = self.dir.join(IDENTITY_FILE);
        let Some(bytes) = read_optional(&path, MAX_IDENTITY_SIZE)? else { return Ok(None) };
        let damaged = |cause: String| StateDirError::Damaged { path: path.clone(), cause };
        let text = std::str::from_utf8(&bytes).map_err(|error| damaged(error.to_string()))?;
        Svid::from_pem(text).map(Some).map_err(|error| damaged(error.to_string()))
    }

    fn read_snapshot(&self) -> Result<Option<StateSnapshot>, StateDirError> {
        let path = self.dir.join(STATE_FILE);
        let Some(bytes) = read_optional(&path, MAX_STATE_SIZE as u64)? else { return Ok(None) };
        let damaged = |error: serde_json::Error| StateDirError::Damaged {
            path: path.clone(),
            cause: error.to_string(),
        };
        let StateFileHeader { format } = serde_json::from_slice(&bytes).map_err(damaged)?;
        if format != FORMAT_VERSION {
            return Err(StateDirError::UnsupportedFormat { path, format });
        }
        let known = match serde_json::from_slice::<StateFile<StateSnapshot>>(&bytes) {
            Ok(on_disk) => on_disk.known,
            Err(_) => compat::read(&bytes, &path).map_err(damaged)?,
        };
        Ok(Some(known))
    }
}

fn encode(path: &Path, known: &StateSnapshot) -> Result<Vec<u8>, StateDirError> {
    serde_json::to_vec(&StateFile { format: FORMAT_VERSION, known })
        .map_err(|error| StateDirError::Encode { path: path.to_owned(), cause: error.to_string() })
}

/// Reads a file. Returns `None` if it does not exist.
fn read_optional(path: &Path, max: u64) -> Result<Option<Vec<u8>>, StateDirError> {
    match files::read_limited(path, max) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.source.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
