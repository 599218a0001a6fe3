//! Keeps a restored registry from sidecars until the Kubernetes objects are applied to it, because
//! its backup may lack the latest policies.
//!
//! A key in the ConfigMap of the documents names the restored pod, so that it also waits after its
//! node restarts. As the leader, it clears the key, and then deletes its gateway's wait file.

use crate::error_chain::with_causes;
use crate::install_scope::InstallScope;
use crate::retry::RetrySchedule;
use kube::Client;
use std::path::PathBuf;
use std::time::Duration;

/// In the run directory.
pub(crate) const WAIT_FILE: &str = "restore-pending";
const CONFIG_MAP: &str = "documents";
const KEY: &str = "restore-pending";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Records that this pod is about to restore the registry.
pub(crate) async fn begin(client: &Client, install: &InstallScope) -> kube::Result<()> {
    install.apply_config_map(client, CONFIG_MAP, KEY, install.pod.clone()).await
}

/// Whether the gateway of this pod must wait.
pub(crate) async fn is_pending(client: &Client, install: &InstallScope) -> kube::Result<bool> {
    Ok(install.read_config_map(client, CONFIG_MAP, KEY).await? == install.pod)
}

/// Records that this pod's registry has the current objects.
pub(crate) async fn finish(client: &Client, install: &InstallScope) -> kube::Result<()> {
    if !is_pending(client, install).await? {
        return Ok(());
    }
    install.apply_config_map(client, CONFIG_MAP, KEY, String::new()).await
}

/// Deletes `wait_file` when the restore has finished.
pub(crate) async fn release_gateway(client: Client, install: InstallScope, wait_file: PathBuf) {
    if !wait_file.exists() {
        return;
    }
    tracing::info!("the restored gateway waits until the Kubernetes objects are applied");
    let mut failures = RetrySchedule::default();
    while wait_file.exists() {
        let failure = match is_pending(&client, &install).await {
            Ok(true) => None,
            Ok(false) => std::fs::remove_file(&wait_file).err().map(|error| with_causes(&error)),
            Err(error) => Some(with_causes(&error)),
        };
        if let Some(cause) = failure
            && failures.should_log(&cause)
        {
            tracing::warn!("cannot finish the registry restore, retrying: {cause}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
