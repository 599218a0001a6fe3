//! Runs before the gateway starts. Decides whether it resumes from its data, joins the other
//! gateways, restores the registry backup or creates the cluster, and writes the
//! Kubernetes-specific configuration.

mod join_request;
pub(crate) mod seal_key;
pub(crate) mod token_refresh;

use crate::backup_secrets::{self, StoredBackup};
use crate::config::Installation;
use crate::error_chain::with_causes;
use crate::external_addresses::ExternalAddresses;
use crate::install_scope::InstallScope;
use crate::leader::LeaderLease;
use crate::pending_restore::{self, WAIT_FILE};
use crate::retry::RetrySchedule;
use crate::secrets::{REGISTRY_BACKUP, SEAL_KEY, STATE_SECRET, SecretStore};
use k8s_openapi::api::core::v1::{ContainerStatus, Node, Pod};
use kube::{Api, Client, ResourceExt};
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The topology labels of a node.
const REGION_LABEL: &str = "topology.kubernetes.io/region";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The zone of nodes without a zone label.
const DEFAULT_ZONE: &str = "default";
/// In the run directory.
const JOIN_TOKEN_FILE: &str = "join-token";

/// Settings of the `prepare` command.
#[derive(clap::Args)]
pub struct PrepareConfig {
    /// Settings shared with the `run` command.
    #[command(flatten)]
    pub installation: Installation,
    /// The gateway's data directory
    #[arg(long)]
    pub data_dir: PathBuf,
    /// The directory to write the gateway's configuration to
    #[arg(long)]
    pub run_dir: PathBuf,
    /// The region [default: the node's label topology.kubernetes.io/region]
    #[arg(long)]
    pub region: Option<String>,
    /// The file with the service-account token for the join request
    #[arg(long)]
    pub token_file: PathBuf,
    /// Gateways keep their data when their pods are replaced
    #[arg(long)]
    pub persistent: bool,
}

/// Why the gateway's configuration was not written.
#[derive(Debug, thiserror::Error)]
pub enum GatewayPrepareError {
    /// A request to the API server failed.
    #[error(transparent)]
    Kubernetes(#[from] kube::Error),
    /// A cluster exists, but its seal key is not in this Secret.
    #[error(
        "the Secret {0} has no {SEAL_KEY}: a running gateway restores it within seconds. If none \
         runs, restore the Secret from a backup, or delete it along with all gateway pods and \
         their volumes to create a new cluster"
    )]
    NoSealKey(String),
    /// This Secret lacks its part of the registry backup.
    #[error(
        "the registry backup is incomplete, because the Secret {0} is missing or from another \
         time: restore the Secrets of this namespace from one backup"
    )]
    IncompleteBackup(String),
    /// No other gateway has issued a join token.
    #[error("cannot join {others} yet, retrying: {cause}")]
    Join {
        /// The gateways that may have the registry.
        others: String,
        /// Why the request failed.
        cause: String,
    },
    /// No pod address was given.
    #[error("this pod has no address")]
    NoAddress,
    /// Neither the flags nor the node's labels name the region.
    #[error(
        "no region: install the chart with --set region=NAME, or label nodes with {REGION_LABEL}"
    )]
    NoRegion,
    /// `causeway restore` cannot be started.
    #[error("running causeway restore")]
    Spawn(#[source] std::io::Error),
    /// `causeway restore` failed.
    #[error(
        "cannot restore the cluster from the registry backup in the Secret: see the output above"
    )]
    Restore,
    /// A file cannot be written.
    #[error("writing {}", .0.display())]
    Write(PathBuf, #[source] std::io::Error),
}

/// The ports for the overlay and for metrics and readiness.
pub(crate) const OVERLAY_PORT: u16 = 7443;
const TELEMETRY_PORT: u16 = 7445;

/// How the gateway starts.
#[derive(Debug, PartialEq, Eq)]
enum GatewayStartMode {
    /// From its data directory.
    Resume,
    /// With this join token.
    Join(String),
    /// As the first gateway of a new cluster.
    Create,
}

/// Writes the gateway's configuration. Waits indefinitely until the gateway can start.
pub(crate) async fn run(
    prepare: &PrepareConfig,
    external: &ExternalAddresses,
) -> Result<(), GatewayPrepareError> {
    // Exiting instead would leave the pod in the kubelet's backoff for minutes after an outage.
    let mut failures = RetrySchedule::default();
    loop {
        let Err(error) = attempt(prepare, external).await else { return Ok(()) };
        let cause = with_causes(&error);
        match error {
            GatewayPrepareError::Join { .. } => {
                if failures.should_log(&cause) {
                    tracing::info!("{cause}");
                }
            }
            GatewayPrepareError::Kubernetes(_)
            | GatewayPrepareError::NoSealKey(_)
            | GatewayPrepareError::IncompleteBackup(_) => {
                if failures.should_log(&cause) {
                    tracing::warn!("cannot start yet, retrying: {cause}");
                }
            }
            error => return Err(error),
        }
        failures.wait().await;
    }
}

async fn attempt(
    prepare: &PrepareConfig,
    external: &ExternalAddresses,
) -> Result<(), GatewayPrepareError> {
    let client = &external.client;
    let install = &external.install;
    let secrets = SecretStore::new(client, install);
    let seal_key = seal_key::load(client, install, &prepare.data_dir).await?;
    let seal_file = prepare.run_dir.join(SEAL_KEY);
    write_private(&seal_file, &seal_key)?;
    let region = prepare.region.as_deref().filter(|region| !region.is_empty());
    let (region, zone) = locality(client, &external.node, region).await?;
    let start = start_mode(prepare, client, install, &secrets, &seal_file).await?;
    // A load balancer may take minutes. The controller sends its address later.
    let link = external.addresses().await.unwrap_or_else(|error| {
        tracing::info!("other clusters cannot reach this gateway yet: {}", with_causes(&error));
        Vec::new()
    });
    let join_file = prepare.run_dir.join(JOIN_TOKEN_FILE);
    if let GatewayStartMode::Join(token) = &start {
        write_private(&join_file, token.as_bytes())?;
    }
    let wait_file = prepare.run_dir.join(WAIT_FILE);
    if start != GatewayStartMode::Resume {
        pending_restore::finish(client, install).await?;
    } else if pending_restore::is_pending(client, install).await? {
        write_private(&wait_file, b"")?;
    }
    let listen: Vec<String> = prepare
        .installation
        .pod_ips
        .iter()
        .map(|ip| SocketAddr::new(*ip, OVERLAY_PORT).to_string())
        .collect();
    let telemetry = prepare.installation.pod_ips.first().ok_or(GatewayPrepareError::NoAddress)?;
    // The DNS name survives pod replacement.
    let name = format!(
        "{}.{}.{}.svc:{OVERLAY_PORT}",
        install.pod,
        install.object_name("gateway"),
        install.namespace
    );
    let mut advertise: Vec<String> =
        listen.iter().chain([&name]).map(|address| format!("cluster={address}")).collect();
    advertise.extend(link.iter().map(|address| format!("link={address}")));
    let mut table = toml::Table::new();
    let mut put = |key: &str, value: toml::Value| drop(table.insert(key.to_owned(), value));
    // Only a configured name is stored in the registry, where `gateway_removal` needs it.
    put("name", install.pod.as_str().into());
    put("region", region.into());
    put("zone", zone.into());
    // Gateways share their nodes, and need their leader most when many pods start there.
    put("election-timeout", "750ms".into());
    put("listen", listen.into());
    put("telemetry", SocketAddr::new(*telemetry, TELEMETRY_PORT).to_string().into());
    put("advertise", advertise.into());
    put("seal-key-file", seal_file.display().to_string().into());
    put("wait-file", wait_file.display().to_string().into());
    if matches!(start, GatewayStartMode::Join(_)) {
        put("join-file", join_file.display().to_string().into());
    }
    write_private(&prepare.run_dir.join("gateway.toml"), table.to_string().as_bytes())
}

async fn start_mode(
    prepare: &PrepareConfig,
    client: &Client,
    install: &InstallScope,
    secrets: &SecretStore,
    seal_file: &Path,
) -> Result<GatewayStartMode, GatewayPrepareError> {
    if has_data(&prepare.data_dir) {
        return Ok(GatewayStartMode::Resume);
    }
    let token = join_request::request_token(&prepare.token_file, install, secrets).await;
    let others = other_gateways(client, install).await?;
    let join_error = match token {
        Ok(token) => return join(token, &others),
        Err(error) => with_causes(&error),
    };
    let stored = secrets.get(STATE_SECRET).await?;
    let backup = stored.as_ref().and_then(|stored| stored.get(REGISTRY_BACKUP));
    // With persistent volumes, a pod that has not run yet may still have a registry.
    let any_may_have_registry = prepare.persistent && backup.is_some();
    let others = others.iter().filter(|pod| any_may_have_registry || has_run(pod));
    let others: Vec<String> = others.map(ResourceExt::name_any).collect();
    // Restoring while another gateway has the registry would create two conflicting ones.
    if others.is_empty() && install.pod.ends_with("-0") {
        return match backup_secrets::read(secrets, stored.as_ref()).await? {
            StoredBackup::Absent => {
                tracing::info!("no cluster exists yet: creating it");
                Ok(GatewayStartMode::Create)
            }
            StoredBackup::Incomplete(part) => {
                Err(GatewayPrepareError::IncompleteBackup(install.object_name(&part)))
            }
            StoredBackup::Complete { bytes, .. } => {
                pending_restore::begin(client, install).await?;
                restore(prepare, &bytes, seal_file).await?;
                // Its holder is gone, and the gateway waits for the next one.
                LeaderLease::new(client, install).release_if(|_| true).await;
                Ok(GatewayStartMode::Resume)
            }
        };
    }
    let others = if others.is_empty() { "the first gateway".to_owned() } else { others.join(", ") };
    Err(GatewayPrepareError::Join { others, cause: join_error })
}

/// Deleted pods issue tokens until their processes have stopped. A pod that started with such a
/// token could never join, and would keep the first gateway from restoring the backup.
fn join(token: String, others: &[Pod]) -> Result<GatewayStartMode, GatewayPrepareError> {
    if !others.iter().any(|pod| has_run(pod) && pod.metadata.deletion_timestamp.is_none()) {
        return Err(GatewayPrepareError::Join {
            others: "the cluster".to_owned(),
            cause: "all gateways that have its registry are being deleted".to_owned(),
        });
    }
    tracing::info!("joining the existing cluster");
    Ok(GatewayStartMode::Join(token))
}

fn has_data(data_dir: &Path) -> bool {
    data_dir.join("node.json").exists()
}

/// The pods of the other gateways.
async fn other_gateways(client: &Client, install: &InstallScope) -> kube::Result<Vec<Pod>> {
    let pods = install.gateway_pods(client).await?;
    Ok(pods.into_iter().filter(|pod| pod.name_any() != install.pod).collect())
}

/// Whether this pod's gateway has ever run. After a node restart the pod is prepared again but
/// keeps its data.
fn has_run(pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    let is_prepared = status
        .conditions
        .iter()
        .flatten()
        .any(|condition| condition.type_ == "Initialized" && condition.status == "True");
    let containers = status.container_statuses.iter().flatten();
    let has_ended = |container: &ContainerStatus| {
        container.restart_count > 0
            || container.last_state.as_ref().is_some_and(|state| state.terminated.is_some())
    };
    is_prepared || containers.into_iter().any(has_ended)
}

/// Restores the data directory from the registry backup.
async fn restore(
    prepare: &PrepareConfig,
    backup: &[u8],
    seal_file: &Path,
) -> Result<(), GatewayPrepareError> {
    let file = prepare.run_dir.join(REGISTRY_BACKUP);
    write_private(&file, backup)?;
    let mut command = tokio::process::Command::new("causeway");
    command.arg("restore").arg(&file).arg("--data-dir").arg(&prepare.data_dir);
    let status = command
        .arg("--seal-key-file")
        .arg(seal_file)
        .status()
        .await
        .map_err(GatewayPrepareError::Spawn)?;
    if !status.success() {
        return Err(GatewayPrepareError::Restore);
    }
    // The run directory is in memory.
    let _ = std::fs::remove_file(&file);
    tracing::warn!(
        "all gateways have lost their data: restored the registry from its backup in the Secret"
    );
    Ok(())
}

/// Region and zone of a node.
async fn locality(
    client: &Client,
    node: &str,
    region: Option<&str>,
) -> Result<(String, String), GatewayPrepareError> {
    let node = Api::<Node>::all(client.clone()).get_metadata(node).await?;
    let label = |name: &str| node.labels().get(name).cloned();
    let region = region.map(str::to_owned).or_else(|| label(REGION_LABEL));
    let region = region.ok_or(GatewayPrepareError::NoRegion)?;
    Ok((region, label(ZONE_LABEL).unwrap_or_else(|| DEFAULT_ZONE.to_owned())))
}

/// Writes a file that only the current user can read.
fn write_private(path: &Path, bytes: &[u8]) -> Result<(), GatewayPrepareError> {
    let mut options = std::fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(bytes))
        .map_err(|source| GatewayPrepareError::Write(path.to_owned(), source))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn an_initialized_or_restarted_gateway_pod_counts_as_having_run() {
        let pod = |initialized: &str, gateway: Value| -> Pod {
            let conditions = json!([{ "type": "Initialized", "status": initialized }]);
            let mut container = json!({
                "name": "gateway", "image": "", "imageID": "", "ready": false, "restartCount": 0
            });
            container.as_object_mut().unwrap().extend(gateway.as_object().unwrap().clone());
            let status = json!({ "conditions": conditions, "containerStatuses": [container] });
            serde_json::from_value(json!({ "metadata": {}, "status": status })).unwrap()
        };
        assert!(!has_run(&pod("False", json!({}))));
        assert!(has_run(&pod("True", json!({}))));
        // The pod's node restarted, and the pod is initializing again.
        assert!(has_run(&pod("False", json!({ "restartCount": 1 }))));
        assert!(has_run(&pod(
            "False",
            json!({ "lastState": { "terminated": { "exitCode": 137 } } })
        )));
    }

    #[test]
    fn a_token_is_used_only_if_a_gateway_with_the_registry_remains() {
        let pod = |initialized: &str, deleted: Option<&str>| -> Pod {
            let status =
                json!({ "conditions": [{ "type": "Initialized", "status": initialized }] });
            let metadata = json!({ "deletionTimestamp": deleted });
            serde_json::from_value(json!({ "metadata": metadata, "status": status })).unwrap()
        };
        let new = pod("False", None);
        let terminating = pod("True", Some("2027-01-01T00:00:00Z"));
        let joins = |others: &[Pod]| join(String::new(), others).is_ok();
        assert!(!joins(&[]));
        assert!(!joins(&[new.clone(), new.clone()]));
        assert!(!joins(&[new, terminating.clone()]));
        assert!(joins(&[terminating, pod("True", None)]));
    }
}
