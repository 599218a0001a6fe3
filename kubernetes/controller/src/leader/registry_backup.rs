//! Backs up the registry to Secrets. The first gateway restores it if all gateways have lost their
//! disks. A Secret that is deleted or changed is written again, with the seal key of this pod.

use crate::backup_secrets::{self, MAX_BACKUP_BYTES, PART_BYTES, StoredBackup};
use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use crate::secrets::{SEAL_KEY, STATE_SECRET, SecretStore};
use causeway_api::StatusResponse;
use http::Method;
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct BackupReconciler {
    /// The registry revision of `backup`.
    revision: Option<u64>,
    backup: Vec<u8>,
    /// Rounds to skip before the next backup. This limits writes to one Secret per round on
    /// average, because etcd keeps every version for minutes.
    pause: usize,
    /// The versions of the Secrets that are known to hold `backup` and `seal_key`.
    verified: Vec<(String, Option<String>)>,
    seal_key: Vec<u8>,
    /// When `backup` was last known to be current.
    current_at: Option<Instant>,
    /// Changes before this time are in the Secrets, or are too large to ever be there.
    pub(super) backed_up: watch::Sender<Option<Instant>>,
}

impl Reconcile for BackupReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        let began = Instant::now();
        let revision = leader.admin.get::<StatusResponse>("/v1/status").await?.registry.revision;
        if self.pause > 0 {
            self.pause -= 1;
        } else if self.revision != Some(revision) {
            let backup = leader.admin.send(Method::GET, "/v1/backup", Vec::new()).await?;
            self.revision = Some(revision);
            self.pause = backup.len() / PART_BYTES;
            self.backup = backup.into();
            self.verified.clear();
        }
        if self.revision == Some(revision) {
            self.current_at = Some(began);
        }
        let path = &leader.seal_key_file;
        let seal_key = std::fs::read(path)
            .map_err(|source| ReconcileError::SealKey { path: path.clone(), source })?;
        self.store(&SecretStore::new(&leader.client, &leader.install), &seal_key).await?;
        if !self.verified.is_empty() || self.backup.len() > MAX_BACKUP_BYTES {
            self.backed_up.send_replace(self.current_at);
        }
        match self.backup.len() {
            0..=MAX_BACKUP_BYTES => Ok(()),
            size => Err(ReconcileError::BackupTooLarge { size, limit: MAX_BACKUP_BYTES }),
        }
    }
}

impl BackupReconciler {
    /// Writes the Secrets if they differ.
    async fn store(&mut self, secrets: &SecretStore, seal_key: &[u8]) -> kube::Result<()> {
        if self.seal_key == seal_key && self.is_unchanged(secrets).await? {
            return Ok(());
        }
        let state = secrets.get(STATE_SECRET).await?;
        let stored_key = state.as_ref().and_then(|state| state.get(SEAL_KEY));
        let has_key = stored_key == Some(seal_key);
        // A rotation adds a line at the start.
        let earlier = stored_key.map(<[u8]>::trim_ascii).filter(|key| !key.is_empty());
        let is_lost = !earlier.is_some_and(|key| seal_key.trim_ascii().ends_with(key));
        if has_key && self.backup.len() > MAX_BACKUP_BYTES {
            return Ok(());
        }
        let stored = backup_secrets::read(secrets, state.as_ref()).await?;
        if let StoredBackup::Complete { bytes, versions } = stored
            && has_key
            && bytes == self.backup
        {
            self.verified = versions;
            self.seal_key = seal_key.to_vec();
        } else if backup_secrets::write(secrets, state, seal_key, &self.backup).await? {
            self.backed_up.send_replace(self.current_at);
            if is_lost {
                tracing::warn!("the Secret with the seal key was deleted or changed: restored it");
            }
        }
        Ok(())
    }

    async fn is_unchanged(&self, secrets: &SecretStore) -> kube::Result<bool> {
        for (name, version) in &self.verified {
            if secrets.metadata(name).await?.and_then(|secret| secret.version()) != *version {
                return Ok(false);
            }
        }
        Ok(!self.verified.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup_secrets::tests::stored;
    use crate::secrets::SecretData;
    use crate::secrets::tests::TestSecrets;
    use std::sync::Arc;

    #[tokio::test]
    async fn a_missing_or_emptied_secret_is_restored() {
        let large = PART_BYTES + 1;
        let cases =
            [(1, "state"), (large, "state"), (large, "state-a1"), (MAX_BACKUP_BYTES + 1, "state")];
        for (size, name) in cases {
            for damage in ["missing", "emptied"] {
                let server = Arc::new(TestSecrets::default());
                let secrets = server.store(None).await;
                let mut backups = BackupReconciler { backup: vec![0; size], ..Default::default() };
                backups.store(&secrets, b"key").await.unwrap();
                let written = server.0.lock().unwrap().clone();
                backups.store(&secrets, b"key").await.unwrap();
                assert_eq!(*server.0.lock().unwrap(), written, "written again without a change");

                if damage == "missing" {
                    server.0.lock().unwrap().remove(&format!("causeway-{name}")).unwrap();
                } else {
                    let old = secrets.get(name).await.unwrap();
                    secrets.put(name, old, SecretData::new()).await.unwrap();
                }
                assert_eq!(stored(&secrets).await, None);
                backups.store(&secrets, b"key").await.unwrap();
                let state = secrets.get(STATE_SECRET).await.unwrap().unwrap();
                assert_eq!(state.get(SEAL_KEY), Some(&b"key"[..]), "{name} {damage}");
                let expected = (size <= MAX_BACKUP_BYTES).then_some(backups.backup);
                assert_eq!(stored(&secrets).await, expected, "{name} {damage}");
            }
        }
    }
}
