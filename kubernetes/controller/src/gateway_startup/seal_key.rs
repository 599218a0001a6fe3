//! Finds or creates the key that seals the CA key.

use super::{GatewayPrepareError, has_data, has_run, other_gateways};
use crate::install_scope::InstallScope;
use crate::secrets::{REGISTRY_BACKUP, SEAL_KEY, STATE_SECRET, SecretStore};
use kube::Client;
use std::path::{Path, PathBuf};

/// The key's file in the run directory, given the gateway's context `RUN-DIR/contexts/NAME.toml`.
pub(crate) fn file_beside(context: &Path) -> PathBuf {
    context.parent().unwrap_or(context).with_file_name(SEAL_KEY)
}

/// Reads the key from the Secret. Creates one only if nothing indicates that a cluster exists,
/// because no other key can open that cluster's CA.
pub(super) async fn load(
    client: &Client,
    install: &InstallScope,
    data_dir: &Path,
) -> Result<Vec<u8>, GatewayPrepareError> {
    let secrets = SecretStore::new(client, install);
    let stored = secrets.get(STATE_SECRET).await?;
    if let Some(key) = stored.as_ref().and_then(|stored| stored.get(SEAL_KEY)) {
        return Ok(key.to_vec());
    }
    let cluster_exists = has_data(data_dir)
        || stored.as_ref().is_some_and(|stored| stored.get(REGISTRY_BACKUP).is_some())
        || other_gateways(client, install).await?.iter().any(has_run);
    if !cluster_exists {
        let key = data_encoding::HEXLOWER.encode(&rand::random::<[u8; 32]>());
        secrets.put(STATE_SECRET, stored, [(SEAL_KEY.to_owned(), key.into_bytes())].into()).await?;
    }
    // Another pod may have written its key first.
    let stored = secrets.get(STATE_SECRET).await?;
    let key = stored.and_then(|stored| stored.get(SEAL_KEY).map(<[u8]>::to_vec));
    key.ok_or_else(|| GatewayPrepareError::NoSealKey(install.object_name(STATE_SECRET)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::tests::installation;
    use serde_json::json;

    #[tokio::test]
    async fn a_key_is_created_only_for_a_new_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let is_missing = |loaded| matches!(loaded, Err(GatewayPrepareError::NoSealKey(_)));
        let (client, install) = installation(json!([])).await;
        let key = load(&client, &install, dir.path()).await.unwrap();
        assert_eq!(load(&client, &install, dir.path()).await.unwrap(), key);

        let backup = [(REGISTRY_BACKUP.to_owned(), vec![1])].into();
        let secrets = SecretStore::new(&client, &install);
        secrets.put(STATE_SECRET, secrets.get(STATE_SECRET).await.unwrap(), backup).await.unwrap();
        assert!(is_missing(load(&client, &install, dir.path()).await), "there is a backup");

        let status = json!({ "conditions": [{ "type": "Initialized", "status": "True" }] });
        let (client, install) = installation(json!([{ "metadata": {}, "status": status }])).await;
        assert!(is_missing(load(&client, &install, dir.path()).await), "another gateway runs");

        let (client, install) = installation(json!([])).await;
        std::fs::write(dir.path().join("node.json"), "").unwrap();
        assert!(is_missing(load(&client, &install, dir.path()).await), "this gateway has data");
    }
}
