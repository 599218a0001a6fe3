//! Starting and stopping a gateway.

use crate::error::GatewayError;
use crate::{cluster_peers, membership, operator_access, server, svid_renewal, wait_file};
use causeway_catalog::{Command, InitCluster, NameGateway, UpdateGateway};
use causeway_forwarder::{
    BoundForwarder, Forwarder, ForwarderCollector, ForwarderConfig, SourceLimits,
};
use causeway_gateway_links as links;
use causeway_gateway_state::config::GatewayConfig;
use causeway_gateway_state::node::LocalNode;
use causeway_gateway_state::{
    ClusterPeers, ClusterReplica, GatewayCollector, GatewayState, ca_renewal, ca_rotation,
    defaults, disk, seal_rotation, spawn_tasks,
};
use causeway_identity::{ClientAuth, server_config};
use causeway_model::GatewayRole;
use causeway_otlp::{KeyValue, OtlpExporter};
use causeway_runtime::{
    Drain, DrainTrigger, Metrics, Readiness, ReadyGuard, Tasks, TelemetryServer, control_runtime,
    init_logs, shutdown_signal,
};
use causeway_store::{RaftTiming, Registry, StoreConfig};
use causeway_transport::gateway::GatewayEndpoint;
use causeway_wire::{CloseCode, alpn};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for the first round of probes.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// How long a gateway that cannot sign waits for a newer registry or seal key.
const FIRST_SIGNATURE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the first presence sync with the other gateways.
const FIRST_PRESENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// A draining gateway stops after forwarding nothing for this long.
const DRAIN_IDLE_TIME: Duration = Duration::from_millis(300);
/// Delay before retrying to publish this gateway's addresses.
const FACTS_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before retrying to publish its name, which is less urgent.
const NAME_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long tasks have to finish after shutdown is signaled.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the last push of the metrics may delay the exit.
const OTLP_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A running gateway.
pub struct Gateway {
    state: GatewayState,
    drain: DrainTrigger,
    readiness: Readiness,
    otlp: Option<OtlpExporter>,
}

/// Runs a gateway until it receives a shutdown signal.
pub fn run(config: GatewayConfig) -> Result<(), GatewayError> {
    // before any thread gets an arena
    causeway_runtime::memory::fix_thresholds();
    init_logs(config.log.as_deref(), config.log_format)?;
    if let Err(error) = causeway_runtime::limits::raise_nofile() {
        tracing::debug!(%error, "cannot raise the limit of open files");
    }
    let mut signal = std::pin::pin!(shutdown_signal()?);
    let runtime = control_runtime(2).map_err(GatewayError::Runtime)?;
    let drain = config.drain;
    runtime.block_on(async {
        let gateway = tokio::select! {
            gateway = Gateway::start(config) => gateway?,
            name = &mut signal => {
                tracing::info!(signal = name, "stopped during startup");
                return Ok(());
            }
        };
        let tasks = gateway.state.tasks.clone();
        tokio::select! {
            name = signal => tracing::info!(signal = name, "stopping"),
            () = tasks.cancelled() => {}
        }
        if let Some(failure) = tasks.failure() {
            return Err(GatewayError::Task(failure));
        }
        gateway.stop(drain).await
    })
}

impl Gateway {
    /// Starts a gateway on the current runtime.
    pub async fn start(config: GatewayConfig) -> Result<Self, GatewayError> {
        let tasks = Tasks::new();
        let metrics = Metrics::new();
        let readiness = Readiness::new();
        let booting = readiness.block("start");
        let forwarder = BoundForwarder::bind(&ForwarderConfig {
            listen: config.listen.clone(),
            threads: config.forwarder.threads,
            limits: SourceLimits::default(),
        })?;
        let listen = forwarder.local_addrs();
        let (node, init) = LocalNode::open(&config, &listen).await?;
        disk::check_writable(&config.data_dir)?;
        let (own, sockets) = forwarder.control_io().map_err(GatewayError::OverlaySockets)?;
        let forwarder =
            forwarder.start(node.cluster().id, node.id(), LocalNode::random_secret(), &tasks)?;
        forwarder.update(|inputs| inputs.preferred.clone_from(&config.prefer_network));
        if config.transport.tcp_fallback {
            let listeners = crate::tcp_listeners::bind(&config, &listen)?;
            forwarder
                .start_tcp_fallback(listeners, &tasks)
                .map_err(GatewayError::OverlaySockets)?;
        }
        metrics.registry(|registry| {
            forwarder.tunnel_metrics().register(registry);
            registry.register_collector(Box::new(ForwarderCollector(forwarder.clone())))
        });
        let tls = server_config(
            node.svid(),
            node.bundles(),
            &[alpn::RAFT, alpn::LINK, alpn::CTL],
            ClientAuth::Optional,
            node.roots().first().cloned(),
        )?;
        let endpoint = GatewayEndpoint::new(
            &own,
            sockets,
            node.cluster().id,
            node.id(),
            tls,
            &config.transport,
        )?;
        let peers = ClusterPeers::default();
        let registry_dir = node.registry_dir();
        causeway_runtime::files::create_private_dir(&registry_dir)?;
        let timing = config.election_timeout.map(RaftTiming::with_election_timeout);
        let store = StoreConfig {
            timing: timing.unwrap_or_default(),
            ..StoreConfig::new(registry_dir, node.id())
        };
        let registry = Registry::open(store, Arc::new(peers.clone()))
            .await
            .map_err(GatewayError::OpenRegistry)?;
        let is_new_cluster = init.is_some();
        if let Some(init) = init {
            init_cluster(&node, &registry, init).await?;
        }
        // An existing database may open without a write. Checked only now, so that the probe file
        // cannot look like an interrupted start.
        disk::check_writable(&node.registry_dir())?;
        let otlp = OtlpExporter::start(&config.otlp, otlp_resource(&node), &metrics)?;
        let (drain, drained) = Drain::new();
        let state = GatewayState::new(node, registry, forwarder, endpoint, tasks, drained);
        if is_new_cluster {
            state.history.mark_new_cluster();
        }
        let gateway = Self { state, drain, readiness, otlp };
        gateway.serve(&config, &metrics, &peers, booting).await
    }

    async fn serve(
        self,
        config: &GatewayConfig,
        metrics: &Metrics,
        peers: &ClusterPeers,
        booting: ReadyGuard,
    ) -> Result<Self, GatewayError> {
        let state = &self.state;
        let tasks = &state.tasks;
        Box::pin(defaults::apply_at_start(&state.replica)).await;
        let wait_file = config.wait_file.as_deref().filter(|file| wait_file::is_present(file));
        state.status.set_wait_file(wait_file.map(Into::into));
        tasks.spawn_critical(
            "gateways of the cluster",
            cluster_peers::run_dialer(state.clone(), peers.clone()),
        );
        spawn_tasks(state, peers);
        tasks.spawn_critical("registry members", membership::run(state.clone()));
        tasks.spawn("registry majority", membership::quorum::monitor(state.clone()));
        tasks.spawn_critical("own SVID", svid_renewal::run(state.clone(), peers.clone()));
        tasks.spawn_critical("certificate authority", ca_rotation::run(state.clone()));
        tasks.spawn_critical(
            "disk",
            state.status.disk.clone().run(self.readiness.clone(), tasks.token()),
        );
        tasks.spawn_critical("registry failure", watch_registry(state.clone()));
        if wait_file.is_none() {
            self.start_connections(peers);
        }
        metrics.registry(|registry| {
            registry.register_collector(Box::new(links::LinkCollector(state.clone())));
            state.metrics.register(registry);
            registry.register_collector(Box::new(GatewayCollector(state.clone())));
            state.metrics.attestor_keys.register(registry.sub_registry_with_prefix("attestors"));
        });
        if let Some(addr) = config.telemetry {
            let server = TelemetryServer::bind(addr, metrics.clone(), self.readiness.clone())?;
            tasks.spawn_critical("telemetry", server.serve(tasks.token()));
        }
        wait_for_registry(&state.replica, &state.tasks).await?;
        if state.replica.node.role() == GatewayRole::Gateway {
            start_signing(state, peers).await;
            tasks.spawn("defaults", follow_defaults(state.clone()));
        }
        tasks.spawn("own facts", publish_facts(state.clone(), peers.clone()));
        tasks.spawn("own name", publish_name(state.clone(), peers.clone()));
        if config.name_is_configured && state.replica.node.role() == GatewayRole::Gateway {
            tasks.spawn("record name", record_name(state.clone()));
        }
        if let Some(addr) = config.admin {
            operator_access::serve(state, peers, config, addr)?;
        }
        if let Some(file) = wait_file {
            let deleted = wait_file::wait_until_deleted(file, &self.readiness);
            if tasks.token().run_until_cancelled(deleted).await.is_none() {
                return Ok(self);
            }
            state.status.set_wait_file(None);
            state.replica.reset_uptime();
            self.start_connections(peers);
        }
        self.become_ready(booting);
        Ok(self)
    }

    /// Accepts sidecars and gateways, and dials linked clusters.
    fn start_connections(&self, peers: &ClusterPeers) {
        let state = &self.state;
        state.tasks.spawn_critical("control server", server::run(state.clone(), peers.clone()));
        links::start(state);
    }

    /// Reports readiness once the tables exist and the first probes and presence sync have
    /// completed or timed out.
    fn become_ready(&self, booting: ReadyGuard) {
        let state = self.state.clone();
        let tasks = state.tasks.clone();
        tasks.spawn("readiness", async move {
            let stop = state.tasks.token();
            let mut since = Instant::now();
            state.addresses.refresh_tables();
            while !stop.is_cancelled() {
                tokio::time::sleep(Duration::from_millis(25)).await;
                if !state.forwarder.has_tables() {
                    since = Instant::now();
                    continue;
                }
                let paths = state.forwarder.paths();
                let probed = paths.iter().all(|path| path.ports_alive == path.ports);
                if (probed || since.elapsed() > FIRST_PROBE_TIMEOUT)
                    && (state.workloads.is_presence_synced()
                        || since.elapsed() > FIRST_PRESENCE_TIMEOUT)
                {
                    break;
                }
            }
            state.forwarder.update(|inputs| inputs.ready = true);
            drop(booting);
            tracing::info!(
                cluster = %state.replica.node.cluster().name, node = %state.replica.node.id(),
                "the gateway is ready"
            );
        });
    }

    /// Notifies sidecars and gateways, gives them up to `grace` to move elsewhere, then shuts down.
    pub async fn stop(self, grace: Duration) -> Result<(), GatewayError> {
        let state = self.state;
        let stopping = self.readiness.block("stopping");
        // Probe replies report "not ready" from here on and sidecars are notified, so traffic moves
        // within a round trip. Packets in flight are still forwarded. Without a live sibling there
        // is nowhere to move, so the gateway forwards until it exits and does not wait.
        let alone = !state.addresses.has_live_sibling();
        let grace = if alone { Duration::ZERO } else { grace };
        state.forwarder.update(|inputs| inputs.draining = !alone);
        let _ = self.drain.drain(Duration::from_millis(100)).await;
        let (quiet, ()) = tokio::join!(
            wait_until_idle(&state.forwarder, grace),
            membership::leave(&state.replica, &state.siblings)
        );
        tracing::info!(quiet, "drained");
        if let Some(otlp) = self.otlp {
            let _ = tokio::task::spawn_blocking(move || otlp.shutdown(OTLP_FLUSH_TIMEOUT)).await;
        }
        state.endpoint.close(CloseCode::GoingAway, "the gateway is shutting down");
        let _ = tokio::time::timeout(Duration::from_secs(1), state.endpoint.wait_idle()).await;
        if let Err(error) = state.replica.registry.shutdown().await {
            tracing::warn!(
                %error,
                "the registry did not close cleanly; it recovers at the next start"
            );
        }
        drop(stopping);
        state.tasks.shutdown(SHUTDOWN_TIMEOUT).await.map_err(GatewayError::ShutdownTimeout)
    }
}

/// Identifies this gateway's metrics at an OTLP collector.
fn otlp_resource(node: &LocalNode) -> Vec<KeyValue> {
    vec![
        KeyValue::new("service.name", "causeway-gateway"),
        KeyValue::new("service.instance.id", format!("{}/{}", node.cluster().name, node.id())),
        KeyValue::new("causeway.cluster", node.cluster().name.to_string()),
        KeyValue::new("cloud.region", node.locality().region.clone()),
        KeyValue::new("cloud.availability_zone", node.locality().zone.clone()),
    ]
}

/// Waits up to `grace` until no packets are being forwarded.
async fn wait_until_idle(forwarder: &Forwarder, grace: Duration) -> bool {
    if grace.is_zero() {
        return false;
    }
    let deadline = Instant::now() + grace;
    let mut before = forwarder.totals().packets_out;
    loop {
        tokio::time::sleep(DRAIN_IDLE_TIME).await;
        let now = forwarder.totals().packets_out;
        if now == before || Instant::now() >= deadline {
            return now == before;
        }
        before = now;
    }
}

/// On first start, initializes the registry and then marks the data directory as complete.
async fn init_cluster(
    node: &LocalNode,
    registry: &Registry,
    init: InitCluster,
) -> Result<(), GatewayError> {
    let command = Command {
        at: causeway_runtime::clock::unix_now(),
        by: "first start".into(),
        body: init.into(),
    };
    registry.initialise(command).await.map_err(GatewayError::CreateRegistry)?;
    node.finish_first_start()?;
    let cluster = node.cluster();
    tracing::info!(
        cluster = %cluster.name, id = %cluster.id,
        trust_domain = %cluster.trust_domain,
        "cluster created"
    );
    Ok(())
}

/// Starts the tasks that keep the CA and the seal key current. A replica that is catching up may
/// have an expired CA, or need a newer seal key, so this waits until it can sign.
async fn start_signing(state: &GatewayState, peers: &ClusterPeers) {
    let replica = &state.replica;
    let stop = state.tasks.token();
    let renewal = Box::pin(ca_renewal::run(replica.clone()));
    let rotation = Box::pin(seal_rotation::run(replica.clone(), peers.clone()));
    state.tasks.spawn("CA files and seal key", async move {
        stop.run_until_cancelled(async { tokio::join!(renewal, rotation) }).await;
    });
    let deadline = Instant::now() + FIRST_SIGNATURE_TIMEOUT;
    let has_siblings =
        || replica.gateways().iter().any(|gateway| gateway.node != replica.node.id());
    while replica.ca().is_err() && has_siblings() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until the local replica contains the cluster. Only a newly joined gateway has to wait.
async fn wait_for_registry(replica: &ClusterReplica, tasks: &Tasks) -> Result<(), GatewayError> {
    let mut watch = replica.registry.watch();
    let filled = watch.wait_for(|catalog| catalog.cluster().is_some());
    let stop = tasks.token();
    let mut mismatch = replica.registry.disk_mismatch();
    tokio::select! {
        lost = mismatch.wait_for(Option::is_some) => {
            let cause = lost.ok().and_then(|cause| cause.clone()).unwrap_or_default();
            Err(GatewayError::RegistryMissing { dir: replica.node.registry_dir(), cause })
        }
        filled = tokio::time::timeout(Duration::from_secs(30), filled) => match filled {
            Ok(Ok(_)) => Ok(()),
            _ => {
                let addrs = replica.node.facts().cluster_addrs;
                let addrs: Vec<String> = addrs.iter().map(ToString::to_string).collect();
                Err(GatewayError::RegistryTimeout { addrs: addrs.join(", ") })
            }
        },
        () = stop.cancelled() => Err(GatewayError::Interrupted),
    }
}

/// Updates this gateway's addresses in the registry when they differ. A forwarder asks a gateway to
/// do it.
async fn publish_facts(state: GatewayState, peers: ClusterPeers) {
    let stop = state.tasks.token();
    let mut changes = state.replica.node.watch_facts();
    let mut warned = false;
    loop {
        changes.mark_unchanged();
        let facts = state.replica.node.facts();
        if state.replica.catalog().gateway(facts.node) == Some(&facts) {
            warned = false;
            tokio::select! {
                // Cannot fail, because the node holds the sender.
                _ = changes.changed() => continue,
                () = stop.cancelled() => return,
            }
        }
        let outcome = match state.replica.node.role() {
            GatewayRole::Gateway => {
                let by = format!("gateway {}", facts.node);
                state
                    .replica
                    .propose(&by, UpdateGateway { facts })
                    .await
                    .map(drop)
                    .map_err(|error| error.to_string())
            }
            GatewayRole::Forwarder => {
                peers.publish_facts(&facts).await.map_err(|error| error.to_string())
            }
        };
        if let Err(cause) = outcome
            && !std::mem::replace(&mut warned, true)
        {
            tracing::warn!(
                cause,
                "cannot update this gateway's addresses in the registry yet; retrying"
            );
        }
        tokio::select! {
            () = tokio::time::sleep(FACTS_RETRY_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
    }
}

async fn follow_defaults(state: GatewayState) {
    let follow = Box::pin(defaults::run(state.replica.clone()));
    state.tasks.token().run_until_cancelled(follow).await;
}

/// Sends this gateway's name to siblings as they connect.
async fn publish_name(state: GatewayState, peers: ClusterPeers) {
    let Some(name) = state.replica.node.name() else { return };
    let publish = async {
        loop {
            peers.publish_name(name).await;
            tokio::time::sleep(NAME_RETRY_INTERVAL).await;
        }
    };
    state.tasks.token().run_until_cancelled(publish).await;
}

/// Records this gateway's name in the registry, so that it is known while the gateway is down.
/// Succeeds once every gateway runs a release that supports names.
async fn record_name(state: GatewayState) {
    let Some(name) = state.replica.node.name() else { return };
    let node = state.replica.node.id();
    let record = async {
        while state.replica.catalog().gateway_name(node) != Some(name) {
            let command = NameGateway { node, name: name.clone() };
            if let Err(error) = state.replica.propose(&format!("gateway {node}"), command).await {
                tracing::debug!(
                    cause = error.to_string(),
                    "the registry does not have this gateway's name yet"
                );
            }
            tokio::time::sleep(NAME_RETRY_INTERVAL).await;
        }
    };
    state.tasks.token().run_until_cancelled(Box::pin(record)).await;
}

/// Stops the process if the registry fails (full disk, corruption), so that it never serves wrong
/// data.
async fn watch_registry(state: GatewayState) -> Result<(), GatewayError> {
    let mut failure = state.replica.registry.failure();
    let stop = state.tasks.token();
    let cause = tokio::select! {
        failed = failure.wait_for(Option::is_some) => match failed {
            Ok(cause) => cause.as_ref().map(ToString::to_string).unwrap_or_default(),
            Err(_) => return Ok(()),
        },
        () = stop.cancelled() => return Ok(()),
    };
    Err(GatewayError::RegistryStopped(cause))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Mounted;
    use causeway_gateway_state::config::load;
    use causeway_runtime::SettingFlags;
    use std::error::Error;
    use std::path::Path;

    fn flags(data: &Path) -> SettingFlags {
        SettingFlags::default()
            .with("cluster", "iad")
            .with("region", "us-ashburn-1")
            .with("zone", "AD-1")
            .with("data-dir", data.display().to_string())
            .with("listen", "127.0.0.1:0")
            .with("forwarder.threads", "1")
    }

    /// The messages of `error` and its causes.
    fn chain(error: &(dyn Error + 'static)) -> String {
        std::iter::successors(Some(error), |&error| error.source())
            .map(|error| format!("{error}: "))
            .collect()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_gateway_does_not_start_on_a_full_disk() {
        let Some(disk) = Mounted::of(32 * 1024) else { return };
        let data = disk.0.path().join("data");
        let config = || load(None, flags(&data)).unwrap();
        let ballast = disk.0.path().join("ballast");
        let fill = || std::fs::write(&ballast, vec![1; 64 << 20]).unwrap_err();
        let start = async || match Gateway::start(config()).await {
            Ok(gateway) => gateway.stop(Duration::ZERO).await.map(|()| String::new()).unwrap(),
            Err(error) => chain(&error),
        };
        assert_eq!(start().await, "");
        fill();
        let said = start().await;
        assert!(
            said.contains(&data.display().to_string()) && said.contains("free up space"),
            "{said}"
        );
        std::fs::remove_file(&ballast).unwrap();
        assert_eq!(start().await, "", "there is room again");
    }

    /// The context directory comes from the environment, so the test runs itself as a child.
    #[tokio::test]
    async fn a_gateway_is_only_ready_once_its_context_exists() {
        let Some(dir) = std::env::var_os("CAUSEWAY_TEST_CHILD_DIR") else {
            let dir = tempfile::tempdir().unwrap();
            let child = std::process::Command::new(std::env::current_exe().unwrap())
                .arg("a_gateway_is_only_ready_once_its_context_exists")
                .env("CAUSEWAY_TEST_CHILD_DIR", dir.path())
                .env("CAUSEWAY_CONTEXT_DIR", dir.path())
                .output()
                .unwrap();
            assert!(child.status.success() && dir.path().join("iad.toml").exists(), "{child:?}");
            return;
        };
        let dir = Path::new(&dir);
        let flags = flags(&dir.join("data")).with("admin", "127.0.0.1:0");
        let gateway = Gateway::start(load(None, flags).unwrap()).await.unwrap();
        // On this single thread, the tasks that `start` spawned last have not run yet. If one of
        // them wrote the context, it would race with the one that reports readiness.
        assert!(!gateway.readiness.is_ready());
        assert!(dir.join("iad.toml").exists());
        tokio::time::timeout(crate::fixture::SOON, gateway.readiness.wait()).await.unwrap();
        gateway.stop(Duration::ZERO).await.unwrap();
    }
}
