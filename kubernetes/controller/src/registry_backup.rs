//! Backs up the registry to a Secret. The first gateway restores it if all gateways have lost their
//! disks.

use crate::admin::GatewayAdminApi;
use crate::leader::{LeaderContext, Reconcile};
use crate::secrets::SecretStore;
use anyhow::{Result, ensure};
use causeway_api::StatusResponse;
use http::Method;

/// The Secret, and the key that holds the backup.
pub(crate) const SECRET: &str = "state";
pub(crate) const REGISTRY: &str = "registry";
/// The Secret key that holds the seal key, which all gateways share.
pub(crate) const SEAL_KEY: &str = "seal.key";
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
    async fn reconcile(&mut self) -> Result<()> {
        let revision = self.admin.get::<StatusResponse>("/v1/status").await?.registry.revision;
        if self.saved_revision == Some(revision) {
            return Ok(());
        }
        let backup = self.admin.send(Method::GET, "/v1/backup", Vec::new()).await?;
        ensure!(
            backup.len() <= MAX_BACKUP_BYTES,
            "the registry backup has {} bytes, but a Secret holds at most {MAX_BACKUP_BYTES}: give \
             gateways persistent volumes (storage.size)",
            backup.len()
        );
        let stored = self.secrets.get(SECRET).await?;
        let seal_key = stored.as_ref().and_then(|stored| stored.get(SEAL_KEY)).map(<[u8]>::to_vec);
        let data = [(REGISTRY, Some(backup.to_vec())), (SEAL_KEY, seal_key)];
        let data =
            data.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        if self.secrets.put(SECRET, stored, data).await? {
            self.saved_revision = Some(revision);
        }
        Ok(())
    }
}
