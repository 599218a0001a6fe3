//! Stores a registry backup in Secrets.
//!
//! A small backup is in the state Secret. A larger one is split over one of two sets of further
//! Secrets, and the state Secret holds an index in its place. A new backup goes to the other set
//! before the index changes, so an interrupted write leaves the previous backup complete.

use crate::secrets::{
    REGISTRY_BACKUP, SEAL_KEY, STATE_SECRET, SecretData, SecretStore, StoredSecret,
};
use serde::{Deserialize, Serialize};

/// The size limit of a Secret, minus room for its other keys. Unit tests use small parts.
pub(crate) const PART_BYTES: usize = if cfg!(test) { 256 } else { (1 << 20) - 4096 };
/// The most parts of a backup. The chart permits updates of this many Secrets per set.
const MAX_PARTS: u8 = 64;
/// The size limit of a backup.
pub(crate) const MAX_BACKUP_BYTES: usize = MAX_PARTS as usize * PART_BYTES;
/// The key of the random ID of the write that last changed a Secret.
const WRITE_ID: &str = "write";

/// Where the parts of a backup are.
#[derive(Serialize, Deserialize)]
struct BackupIndex {
    set: char,
    parts: u8,
    write: String,
}

impl BackupIndex {
    fn of(state: &StoredSecret) -> Option<Self> {
        serde_json::from_slice(state.get(REGISTRY_BACKUP)?)
            .inspect_err(|error| {
                tracing::debug!(%error, "ignoring an invalid backup index");
            })
            .ok()
    }

    fn names(&self) -> impl Iterator<Item = String> {
        (0..self.parts).map(|part| format!("{STATE_SECRET}-{}{part}", self.set))
    }
}

/// What the Secrets hold.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StoredBackup {
    Absent,
    /// The Secret `PREFIX-NAME` is missing, or belongs to another backup.
    Incomplete(String),
    Complete {
        bytes: Vec<u8>,
        /// The names and resource versions of the Secrets that were read.
        versions: Vec<(String, Option<String>)>,
    },
}

/// Reads the backup that the `state` Secret holds or refers to.
pub(crate) async fn read(
    secrets: &SecretStore,
    state: Option<&StoredSecret>,
) -> kube::Result<StoredBackup> {
    let Some(state) = state else { return Ok(StoredBackup::Absent) };
    let Some(value) = state.get(REGISTRY_BACKUP) else { return Ok(StoredBackup::Absent) };
    let mut versions = vec![(STATE_SECRET.to_owned(), state.version())];
    let Some(index) = BackupIndex::of(state) else {
        return Ok(StoredBackup::Complete { bytes: value.to_vec(), versions });
    };
    let mut bytes = Vec::new();
    for name in index.names() {
        let part = secrets.get(&name).await?;
        let Some(part) = part.filter(|part| part.get(WRITE_ID) == Some(index.write.as_bytes()))
        else {
            return Ok(StoredBackup::Incomplete(name));
        };
        bytes.extend_from_slice(part.get(REGISTRY_BACKUP).unwrap_or_default());
        versions.push((name, part.version()));
    }
    Ok(StoredBackup::Complete { bytes, versions })
}

/// Replaces the contents of `state`. A backup over [`MAX_BACKUP_BYTES`] leaves the previous one.
/// Returns false on a conflict with another writer.
pub(crate) async fn write(
    secrets: &SecretStore,
    state: Option<StoredSecret>,
    seal_key: &[u8],
    backup: &[u8],
) -> kube::Result<bool> {
    let state_data = |value: Option<&[u8]>| {
        let mut data = SecretData::from([(SEAL_KEY.to_owned(), seal_key.to_vec())]);
        data.extend(value.map(|value| (REGISTRY_BACKUP.to_owned(), value.to_vec())));
        data
    };
    let mut previous = state_data(state.as_ref().and_then(|state| state.get(REGISTRY_BACKUP)));
    let parts = match u8::try_from(backup.len().div_ceil(PART_BYTES)) {
        Ok(0 | 1) => return secrets.put(STATE_SECRET, state, state_data(Some(backup))).await,
        Ok(parts @ 2..=MAX_PARTS) => parts,
        _ => return secrets.put(STATE_SECRET, state, previous).await,
    };
    let in_use = state.as_ref().and_then(BackupIndex::of).map(|index| index.set);
    let set = if in_use == Some('a') { 'b' } else { 'a' };
    let index = BackupIndex { set, parts, write: format!("{:016x}", rand::random::<u64>()) };
    let id = (WRITE_ID.to_owned(), index.write.clone().into_bytes());

    // A former leader may still be writing. Its writes to the parts conflict with these versions,
    // and the ID in the state Secret keeps it from storing its index.
    let mut old_parts = Vec::new();
    for name in index.names() {
        old_parts.push(secrets.metadata(&name).await?);
    }
    previous.extend([id.clone()]);
    secrets.put(STATE_SECRET, state, previous).await?;
    let state = secrets.get(STATE_SECRET).await?;
    if state.as_ref().and_then(|state| state.get(WRITE_ID)) != Some(index.write.as_bytes()) {
        return Ok(false);
    }
    for ((name, old), part) in index.names().zip(old_parts).zip(backup.chunks(PART_BYTES)) {
        let data = [id.clone(), (REGISTRY_BACKUP.to_owned(), part.to_vec())];
        if !secrets.put(&name, old, data.into()).await? {
            return Ok(false);
        }
    }
    let index = serde_json::to_vec(&index).map_err(kube::Error::SerdeError)?;
    secrets.put(STATE_SECRET, state, state_data(Some(&index))).await
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::secrets::tests::TestSecrets;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use std::sync::Arc;
    use tokio::sync::mpsc;

    pub(crate) async fn stored(secrets: &SecretStore) -> Option<Vec<u8>> {
        let state = secrets.get(STATE_SECRET).await.unwrap();
        match read(secrets, state.as_ref()).await.unwrap() {
            StoredBackup::Complete { bytes, .. } => Some(bytes),
            _ => None,
        }
    }

    async fn store(secrets: SecretStore, backup: Vec<u8>) -> bool {
        let state = secrets.get(STATE_SECRET).await.unwrap();
        write(&secrets, state, b"key", &backup).await.unwrap()
    }

    #[tokio::test]
    async fn a_backup_grows_and_shrinks_across_the_size_of_a_secret() {
        let secrets = Arc::new(TestSecrets::default()).store(None).await;
        for size in [1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES, 2 * PART_BYTES, 2] {
            let backup: Vec<u8> = (0..251).cycle().take(size).collect();
            assert!(store(secrets.clone(), backup.clone()).await);
            assert!(stored(&secrets).await == Some(backup), "{size} bytes");
        }
        store(secrets.clone(), vec![7; MAX_BACKUP_BYTES + 1]).await;
        assert_eq!(stored(&secrets).await, Some(vec![0, 1]));
    }

    #[tokio::test]
    async fn a_backup_is_complete_after_every_request_of_two_writers() {
        let backups = [0, 1, 2].map(|byte| vec![byte; 2 * PART_BYTES + 1]);
        for seed in 0..100 {
            let server = Arc::new(TestSecrets::default());
            let mut rng = StdRng::seed_from_u64(seed);
            let reader = server.store(None).await;
            assert!(store(reader.clone(), backups[0].clone()).await);
            let mut writers = Vec::new();
            for backup in &backups[1..] {
                let (gate, requests) = mpsc::channel(1);
                let task = tokio::spawn(store(server.store(Some(gate)).await, backup.clone()));
                writers.push((task, requests));
            }
            let mut turn = 0;
            while !writers.is_empty() {
                turn = (turn + usize::from(rng.random_bool(0.2))) % writers.len();
                let (task, requests) = &mut writers[turn];
                tokio::select! {
                    Some(process) = requests.recv() => process(),
                    result = task => drop((result.unwrap(), writers.remove(turn))),
                }
                let found = stored(&reader).await;
                assert!(found.is_some_and(|found| backups.contains(&found)), "seed {seed}");
            }
        }
    }
}
