//! Backs up the registry to a Secret. The first gateway restores it if all gateways have lost their
//! disks.

use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use crate::secrets::{REGISTRY_BACKUP, SEAL_KEY, STATE_SECRET, SecretStore};
use causeway_api::StatusResponse;
use http::Method;

/// The size limit of a Secret, minus room for the seal key.
const MAX_BACKUP_BYTES: usize = (1 << 20) - 4096;

#[derive(Default)]
pub(crate) struct BackupReconciler {
    /// The revision of the last backup.
    saved_revision: Option<u64>,
}

impl Reconcile for BackupReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        let secrets = SecretStore::new(&leader.client, &leader.install);
        let revision = leader.admin.get::<StatusResponse>("/v1/status").await?.registry.revision;
        if self.saved_revision == Some(revision) {
            return Ok(());
        }
        let backup = leader.admin.send(Method::GET, "/v1/backup", Vec::new()).await?;
        if backup.len() > MAX_BACKUP_BYTES {
            return Err(ReconcileError::BackupTooLarge {
                size: backup.len(),
                limit: MAX_BACKUP_BYTES,
            });
        }
        let stored = secrets.get(STATE_SECRET).await?;
        let seal_key = stored.as_ref().and_then(|stored| stored.get(SEAL_KEY)).map(<[u8]>::to_vec);
        let data = [(REGISTRY_BACKUP, Some(backup.to_vec())), (SEAL_KEY, seal_key)];
        let data =
            data.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        if secrets.put(STATE_SECRET, stored, data).await? {
            self.saved_revision = Some(revision);
        }
        Ok(())
    }
}
