//! The files of a gateway's data directory.

use super::seal_store::SealKeyStore;
use super::{NodeError, NodeFile};
use causeway_identity::{KeyPair, SealKey, Svid};
use causeway_model::{GatewayRole, SpiffeId};
use causeway_runtime::files::{
    check_owner, create_private_dir, lock_dir, read_limited, reject_symlink, write_private,
};
use causeway_runtime::{DirLock, DiskError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Maximum size of a state file.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// File with the private key for the join request.
const JOIN_KEY_FILE: &str = "join-key.der";
/// File with the seal keys that came with rotations.
const ROTATED_KEYS_FILE: &str = "seal-rotated.key";

/// Entries that a gateway creates in its data directory. None may be a symlink. The lock file is
/// checked separately.
const OWNED_ENTRIES: [&str; 9] = [
    "node.json",
    "seal.key",
    ROTATED_KEYS_FILE,
    "identity.pem",
    "incarnation",
    JOIN_KEY_FILE,
    "registry",
    "contexts",
    "recovered",
];

/// An open data directory, locked for this process.
pub(crate) struct GatewayDataDir {
    dir: PathBuf,
    lock: DirLock,
}

impl Drop for GatewayDataDir {
    /// Closing the file is not enough while a child process that is being started has a copy of it.
    fn drop(&mut self) {
        self.lock.unlock();
    }
}

impl GatewayDataDir {
    pub(crate) fn open(dir: &Path) -> Result<Self, NodeError> {
        create_private_dir(dir)?;
        check_owner(dir)?;
        // Created first, so that an error below unlocks the directory too.
        let opened = Self { dir: dir.to_owned(), lock: lock_dir(dir)? };
        // The directory itself may be a symlink, since the operator chose it.
        OWNED_ENTRIES.iter().try_for_each(|name| reject_symlink(dir.join(name)))?;
        Ok(opened)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn registry_dir(&self) -> PathBuf {
        self.path("registry")
    }

    /// Loads `node.json`, or returns `None` for an unused directory.
    pub(crate) fn load_node(&self) -> Result<Option<NodeFile>, NodeError> {
        let path = self.path("node.json");
        let Some(bytes) = read_optional(&path)? else {
            return self.check_no_orphan_registry().map(|()| None);
        };
        let damaged = |error: serde_json::Error| {
            self.damaged(
                "node.json",
                error.to_string(),
                "restore it from a backup, or join with a new --data-dir",
            )
        };
        serde_json::from_slice(&bytes).map(Some).map_err(damaged)
    }

    /// `node.json` is written last, so a registry without it indicates an interrupted first start.
    fn check_no_orphan_registry(&self) -> Result<(), NodeError> {
        let registry = self.registry_dir();
        let started =
            std::fs::read_dir(&registry).is_ok_and(|mut entries| entries.next().is_some());
        if !started {
            return Ok(());
        }
        let cause = "it is missing although a registry exists: it was lost, or the first start was \
            interrupted";
        let fix = "if this gateway was ever ready, restore the file from a backup; otherwise \
            remove the directory and start again";
        Err(self.damaged("node.json", cause.into(), fix))
    }

    /// Checks that the registry database still exists. The cluster's first gateway cannot start
    /// without it. Other gateways get a copy from the leader, unless they are voters.
    pub(super) fn check_registry(&self, file: &NodeFile) -> Result<(), NodeError> {
        let dir = self.registry_dir();
        if causeway_store::has_database(&dir) {
            return Ok(());
        }
        if file.seeds.iter().any(|seed| seed.node != file.node) {
            tracing::warn!(
                path = %dir.display(),
                "the registry is missing here: the leader will resend it, unless this gateway is a \
                 voter"
            );
            return Ok(());
        }
        Err(NodeError::Damaged {
            path: dir.display().to_string(),
            cause: "the registry is missing".into(),
            fix: "restore the directory; if it is lost and other gateways are running, remove this \
                one there (`causeway gateways remove NODE`) and rejoin with a new --data-dir; if \
                it was the only gateway, `causeway restore` a backup",
        })
    }

    fn damaged(&self, name: &str, cause: String, fix: &'static str) -> NodeError {
        NodeError::Damaged { path: self.path(name).display().to_string(), cause, fix }
    }

    pub(crate) fn save_node(&self, file: &NodeFile) -> Result<(), NodeError> {
        let text = serde_json::to_vec_pretty(file).map_err(|error| {
            self.damaged("node.json", error.to_string(), "report this as a bug")
        })?;
        Ok(write_private(self.path("node.json"), &text)?)
    }

    /// Loads the SVID, which must belong to `expected`.
    pub(crate) fn load_identity(&self, expected: &SpiffeId) -> Result<Svid, NodeError> {
        const FIX: &str = "restore it from a backup, or join with a new --data-dir and a new token";
        let damaged = |cause: String| self.damaged("identity.pem", cause, FIX);
        let bytes = read_optional(&self.path("identity.pem"))?;
        let bytes = bytes.ok_or_else(|| damaged("it is missing".into()))?;
        let text = String::from_utf8(bytes).map_err(|error| damaged(error.to_string()))?;
        let svid = Svid::from_pem(&text).map_err(|error| damaged(error.to_string()))?;
        if svid.id() == expected {
            return Ok(svid);
        }
        let cause = format!("it is the SVID of {}, but node.json expects {expected}", svid.id());
        Err(damaged(cause))
    }

    pub(crate) fn save_identity(&self, svid: &Svid) -> Result<(), NodeError> {
        Ok(write_private(self.path("identity.pem"), svid.to_pem().as_bytes())?)
    }

    /// Loads the join key of an interrupted start, or generates and saves a new one.
    pub(super) fn join_key(&self) -> Result<KeyPair, NodeError> {
        let path = self.path(JOIN_KEY_FILE);
        if let Some(bytes) = read_optional(&path)? {
            let fix = "delete it, and join with a new token if the cluster reports that this one \
                is used up";
            return KeyPair::from_pkcs8(&bytes)
                .map_err(|error| self.damaged(JOIN_KEY_FILE, error.to_string(), fix));
        }
        let key =
            KeyPair::generate().map_err(NodeError::identity("generating this gateway's key"))?;
        write_private(&path, &key.pkcs8())?;
        Ok(key)
    }

    /// Removes the join key once it is stored in the identity.
    pub(super) fn remove_join_key(&self) {
        let path = self.path(JOIN_KEY_FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(path = %path.display(), %error, "cannot remove the join key");
            }
            _ => {}
        }
    }

    /// Loads the seal keys from `named` or the data directory, and those of rotations. Forwarders
    /// have none.
    pub(crate) fn load_seal(
        &self,
        named: Option<&Path>,
        role: GatewayRole,
    ) -> Result<Vec<SealKey>, NodeError> {
        if role == GatewayRole::Forwarder {
            return Ok(Vec::new());
        }
        let mut given = read_seal_keys(&self.seal_key_file(named))?;
        let rotated = read_optional_keys(&self.path(ROTATED_KEYS_FILE))?.unwrap_or_default();
        given.retain(|key| !rotated.contains(key));
        Ok([rotated, given].concat())
    }

    pub(crate) fn seal_key_file(&self, named: Option<&Path>) -> PathBuf {
        named.map_or_else(|| self.path("seal.key"), Path::to_owned)
    }

    pub(super) fn seal_store(&self, named: Option<&Path>, known: Vec<SealKey>) -> SealKeyStore {
        SealKeyStore::new(known, self.seal_key_file(named), self.path(ROTATED_KEYS_FILE))
    }

    /// Allocates the number of this start. It always increases, even if the clock was set back.
    pub(super) fn next_incarnation(&self, now_ms: u64) -> Result<u64, NodeError> {
        let last = read_optional(&self.path("incarnation"))?;
        let last = last.and_then(|bytes| String::from_utf8(bytes).ok()?.trim().parse::<u64>().ok());
        let next = last.map_or(now_ms, |last| now_ms.max(last.saturating_add(1)));
        write_private(self.path("incarnation"), format!("{next}\n").as_bytes())?;
        Ok(next)
    }

    pub(crate) fn save_seal(&self, keys: &[SealKey]) -> Result<(), NodeError> {
        Ok(write_private(self.path("seal.key"), SealKey::to_lines(keys).as_bytes())?)
    }
}

/// Hex-encodes root certificates.
pub(crate) fn encode_roots(roots: &[Vec<u8>]) -> Vec<String> {
    roots.iter().map(|root| data_encoding::HEXLOWER.encode(root)).collect()
}

/// Decodes the root certificates in `node.json`.
pub(super) fn decode_roots(
    files: &GatewayDataDir,
    file: &NodeFile,
) -> Result<Vec<Vec<u8>>, NodeError> {
    let decode = |root: &String| data_encoding::HEXLOWER.decode(root.as_bytes());
    file.roots.iter().map(decode).collect::<Result<_, _>>().map_err(|error| {
        files.damaged(
            "node.json",
            format!("roots: {error}"),
            "restore it from a backup, or join with a new --data-dir",
        )
    })
}

fn read_optional(path: &Path) -> Result<Option<Vec<u8>>, DiskError> {
    match read_limited(path, MAX_FILE_BYTES) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads a file with seal keys.
pub(crate) fn read_seal_keys(path: &Path) -> Result<Vec<SealKey>, NodeError> {
    read_optional_keys(path)?.ok_or_else(|| damaged_keys(path, "the seal key is missing".into()))
}

fn read_optional_keys(path: &Path) -> Result<Option<Vec<SealKey>>, NodeError> {
    let keys =
        read_optional(path)?.map(|bytes| SealKey::from_lines(&String::from_utf8_lossy(&bytes)));
    keys.transpose().map_err(|error| damaged_keys(path, error.to_string()))
}

fn damaged_keys(path: &Path, cause: String) -> NodeError {
    NodeError::Damaged {
        path: path.display().to_string(),
        cause,
        fix: "provide the cluster's seal key: 64 hexadecimal digits, seal.key in the data \
            directory of any signing gateway",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_data_directory_itself_may_be_a_symbolic_link() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let linked = folder.path().join("linked");
        std::fs::create_dir(&data).unwrap();
        std::os::unix::fs::symlink(&data, &linked).unwrap();
        drop(GatewayDataDir::open(&linked).unwrap());
        for name in OWNED_ENTRIES {
            let link = linked.join(name);
            let target = folder.path().join(name);
            std::os::unix::fs::symlink(&target, &link).unwrap();
            let said = GatewayDataDir::open(&linked).err().unwrap().to_string();
            assert!(said.contains(link.to_str().unwrap()) && said.contains("remove it"), "{said}");
            assert!(!target.exists(), "{name}");
            std::fs::remove_file(link).unwrap();
        }
        drop(GatewayDataDir::open(&linked).unwrap());
    }

    #[test]
    fn the_lock_is_released_while_a_copy_of_its_descriptor_is_open() {
        let folder = tempfile::tempdir().unwrap();
        let files = GatewayDataDir::open(folder.path()).unwrap();
        let _inherited = files.lock.share().unwrap();
        drop(files);
        GatewayDataDir::open(folder.path()).unwrap();
    }

    #[test]
    fn incarnation_increases_even_if_the_clock_was_set_back() {
        let folder = tempfile::tempdir().unwrap();
        let files = GatewayDataDir::open(folder.path()).unwrap();
        assert_eq!(files.next_incarnation(1_000).unwrap(), 1_000);
        assert_eq!(files.next_incarnation(500).unwrap(), 1_001);
        assert_eq!(files.next_incarnation(5_000).unwrap(), 5_000);
        std::fs::write(folder.path().join("incarnation"), "damaged").unwrap();
        assert_eq!(files.next_incarnation(6_000).unwrap(), 6_000);
    }
}
