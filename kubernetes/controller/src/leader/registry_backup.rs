//! Backs up the registry to a Secret. The first gateway restores it if all gateways have lost their
//! disks.

use crate::admin::GatewayAdminApi;
use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use crate::secrets::{REGISTRY_BACKUP, SEAL_KEY, STATE_SECRET, SecretStore};
use causeway_api::StatusResponse;
use http::Method;

/// The size limit of a Secret, minus room for the seal key.
const MAX_BACKUP_BYTES: usize = (1 << 20) - 4096;

pub(crate) struct BackupReconciler {
    admin: GatewayAdminApi,
    secrets: SecretStore,
    /// The revision of the last backup.
    saved_revision: Option<u64>,
}

impl BackupReconciler {
    pub(crate) fn new(leader: &LeaderContext) -> Self {
        let secrets = SecretStore::new(&leader.client, &leader.install);
        Self { admin: leader.admin.clone(), secrets, saved_revision: None }
    }
}

impl Reconcile for BackupReconciler {
    async fn reconcile(&mut self) -> Result<(), ReconcileError> {
        let revision = self.admin.get::<StatusResponse>("/v1/status").await?.registry.revision;
        if self.saved_revision == Some(revision) {
            return Ok(());
        }
        let backup = self.admin.send(Method::GET, "/v1/backup", Vec::new()).await?;
        if backup.len() > MAX_BACKUP_BYTES {
            return Err(ReconcileError::BackupTooLarge {
                size: backup.len(),
                limit: MAX_BACKUP_BYTES,
            });
        }
        let stored = self.secrets.get(STATE_SECRET).await?;
        let seal_key = stored.as_ref().and_then(|stored| stored.get(SEAL_KEY)).map(<[u8]>::to_vec);
        let data = [(REGISTRY_BACKUP, Some(backup.to_vec())), (SEAL_KEY, seal_key)];
        let data =
            data.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        if self.secrets.put(STATE_SECRET, stored, data).await? {
            self.saved_revision = Some(revision);
        }
        Ok(())
    }
}
