//! Runs before the gateway starts. Decides whether it resumes from its data, joins the other
//! gateways, restores the registry backup or creates the cluster, and writes the
//! Kubernetes-specific configuration.

use crate::external_addresses::ExternalAddresses;
use crate::gateway_join::AUDIENCE;
use crate::install_scope::InstallScope;
use crate::registry_backup::{REGISTRY, SEAL_KEY, SECRET};
use crate::secrets::SecretStore;
use crate::webhook_certificate;
use anyhow::{Context, Result, bail, ensure};
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderValue, Request};
use http_body_util::BodyExt;
use k8s_openapi::api::core::v1::{ContainerStatus, Node, Pod};
use kube::api::ListParams;
use kube::client::Body;
use kube::{Api, Client, Config, ResourceExt};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LOG_TARGET: &str = "causeway_controller::prepare";

/// Delay between join attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout of one attempt.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The topology labels of a node.
const REGION_LABEL: &str = "topology.kubernetes.io/region";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The zone of nodes without a zone label.
const DEFAULT_ZONE: &str = "default";

/// Settings of the `prepare` command.
pub struct PrepareConfig {
    /// The gateway's data directory.
    pub data_dir: PathBuf,
    /// The pod-local directory for its configuration.
    pub run_dir: PathBuf,
    /// The region; defaults to the node's label.
    pub region: Option<String>,
    /// The file with the service-account token for the join request.
    pub token_file: PathBuf,
    /// The addresses of the pod.
    pub pod_ips: Vec<IpAddr>,
    /// Whether gateways keep their data when their pods are replaced.
    pub persistent: bool,
}

/// The ports for the overlay and for metrics and readiness.
const OVERLAY_PORT: u16 = 7443;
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
pub(crate) async fn run(prepare: &PrepareConfig, external: &ExternalAddresses) -> Result<()> {
    let (client, install) = (&external.client, &external.install);
    let secrets = SecretStore::new(client, install);
    let seal_key = seal_key(&secrets).await?;
    let seal_file = prepare.run_dir.join(SEAL_KEY);
    write_private(&seal_file, seal_key.as_bytes())?;
    let start = start(prepare, client, install, &secrets, &seal_file).await?;
    let locality = locality(client, &external.node, prepare.region.as_deref()).await?;
    // A load balancer may take minutes. The controller sends its address later.
    let link = external.addresses().await.unwrap_or_else(|error| {
        tracing::info!(
            target: LOG_TARGET,
            "other clusters cannot reach this gateway yet: {error:#}"
        );
        Vec::new()
    });
    let join_file = prepare.run_dir.join("join-token");
    if let GatewayStartMode::Join(token) = &start {
        write_private(&join_file, token.as_bytes())?;
    }
    let listen: Vec<String> =
        prepare.pod_ips.iter().map(|ip| SocketAddr::new(*ip, OVERLAY_PORT).to_string()).collect();
    let telemetry = prepare.pod_ips.first().context("this pod has no address")?;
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
    put("region", locality.0.into());
    put("zone", locality.1.into());
    put("listen", listen.into());
    put("telemetry", SocketAddr::new(*telemetry, TELEMETRY_PORT).to_string().into());
    put("advertise", advertise.into());
    put("seal-key-file", seal_file.display().to_string().into());
    if matches!(start, GatewayStartMode::Join(_)) {
        put("join-file", join_file.display().to_string().into());
    }
    write_private(&prepare.run_dir.join("gateway.toml"), toml::to_string(&table)?.as_bytes())
}

async fn start(
    prepare: &PrepareConfig,
    client: &Client,
    install: &InstallScope,
    secrets: &SecretStore,
    seal_file: &Path,
) -> Result<GatewayStartMode> {
    let mut last_logged = String::new();
    loop {
        if prepare.data_dir.join("node.json").exists() {
            return Ok(GatewayStartMode::Resume);
        }
        let join_error = match request_join_token(prepare, install, secrets).await {
            Ok(token) => {
                tracing::info!(target: LOG_TARGET, "joining the existing cluster");
                return Ok(GatewayStartMode::Join(token));
            }
            Err(error) => format!("{error:#}"),
        };
        let stored = secrets.get(SECRET).await?;
        let backup = stored.as_ref().and_then(|stored| stored.get(REGISTRY));
        let others = others(client, install, prepare.persistent && backup.is_some()).await?;
        if others.is_empty() && install.pod.ends_with("-0") {
            let Some(backup) = backup else {
                tracing::info!(target: LOG_TARGET, "no cluster exists yet: creating it");
                return Ok(GatewayStartMode::Create);
            };
            restore(prepare, backup, seal_file).await?;
            continue;
        }
        if last_logged != join_error {
            let others =
                if others.is_empty() { "the first gateway".to_owned() } else { others.join(", ") };
            tracing::info!(target: LOG_TARGET, "cannot join {others} yet, retrying: {join_error}");
            last_logged = join_error;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Requests a join token from a controller with a working gateway.
async fn request_join_token(
    prepare: &PrepareConfig,
    install: &InstallScope,
    secrets: &SecretStore,
) -> Result<String> {
    let trusted =
        webhook_certificate::trusted(secrets).await?.context("there is no other gateway yet")?;
    let roots: Result<Vec<Vec<u8>>, _> = CertificateDer::pem_slice_iter(trusted.as_bytes())
        .map(|root| root.map(|root| root.to_vec()))
        .collect();
    let token = std::fs::read_to_string(&prepare.token_file).with_context(|| {
        format!(
            "reading the service-account token for {AUDIENCE} from {}",
            prepare.token_file.display()
        )
    })?;
    let service = format!("{}.{}.svc", install.object_name("controller"), install.namespace);
    let mut config = Config::new(format!("https://{service}").parse()?);
    config.root_cert = Some(roots?);
    config.connect_timeout = Some(Duration::from_secs(3));
    config.default_retry = false;
    let mut credential = HeaderValue::try_from(format!("Bearer {}", token.trim()))?;
    credential.set_sensitive(true);
    let request = Request::post("/join").header(HOST, service).header(AUTHORIZATION, credential);
    let client = Client::try_from(config)?;
    let exchange = async {
        let response = client.send(request.body(Body::empty())?).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        let text = String::from_utf8_lossy(&body).into_owned();
        ensure!(status.is_success(), "{text}");
        anyhow::Ok(text)
    };
    tokio::time::timeout(JOIN_TIMEOUT, exchange).await.context("the join request timed out")?
}

/// The other gateway pods that may hold the registry, or all of them if `all`. The backup is not
/// restored while there is one, because that would create two conflicting registries.
async fn others(client: &Client, install: &InstallScope, all: bool) -> Result<Vec<String>> {
    let selector = format!("app.kubernetes.io/name={}", install.object_name("gateway"));
    let pods = install.api::<Pod>(client).list(&ListParams::default().labels(&selector)).await?;
    let others =
        pods.items.iter().filter(|pod| pod.name_any() != install.pod && (all || has_run(pod)));
    Ok(others.map(ResourceExt::name_any).collect())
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
async fn restore(prepare: &PrepareConfig, backup: &[u8], seal_file: &Path) -> Result<()> {
    let file = prepare.run_dir.join(REGISTRY);
    write_private(&file, backup)?;
    let mut command = tokio::process::Command::new("causeway");
    command.arg("restore").arg(&file).arg("--data-dir").arg(&prepare.data_dir);
    let status = command
        .arg("--seal-key-file")
        .arg(seal_file)
        .status()
        .await
        .context("running causeway restore")?;
    if !status.success() {
        bail!(
            "cannot restore the cluster from the registry backup in the Secret: see the output \
             above"
        );
    }
    tracing::warn!(
        target: LOG_TARGET,
        "all gateways have lost their data: restored the registry from its backup in the Secret"
    );
    Ok(())
}

/// Loads the key that seals the CA key. The first gateway creates it.
async fn seal_key(secrets: &SecretStore) -> Result<String> {
    loop {
        if let Some(key) =
            secrets.get(SECRET).await?.as_ref().and_then(|stored| stored.get(SEAL_KEY))
        {
            return Ok(String::from_utf8(key.to_vec())?);
        }
        let key = data_encoding::HEXLOWER.encode(&rand::random::<[u8; 32]>());
        let data = [(SEAL_KEY.to_owned(), key.clone().into_bytes())].into();
        if secrets.put(SECRET, None, data).await? {
            return Ok(key);
        }
    }
}

/// Region and zone of a node.
async fn locality(client: &Client, node: &str, region: Option<&str>) -> Result<(String, String)> {
    let node = Api::<Node>::all(client.clone()).get_metadata(node).await?;
    let label = |name: &str| node.labels().get(name).cloned();
    let region = region.map(str::to_owned).or_else(|| label(REGION_LABEL));
    let region = region.with_context(|| {
        format!(
            "no region: install the chart with --set region=NAME, or label nodes with \
             {REGION_LABEL}"
        )
    })?;
    Ok((region, label(ZONE_LABEL).unwrap_or_else(|| DEFAULT_ZONE.to_owned())))
}

/// Writes a file that only the current user can read.
fn write_private(path: &Path, bytes: &[u8]) -> Result<()> {
    let mut options = std::fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(bytes))
        .with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_gateway_that_has_run_may_have_the_registry() {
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
        // its node was started again, and it is being prepared
        assert!(has_run(&pod("False", json!({ "restartCount": 1 }))));
        assert!(has_run(&pod(
            "False",
            json!({ "lastState": { "terminated": { "exitCode": 137 } } })
        )));
    }
}
