//! Starting and stopping a gateway.

use crate::cluster_peers::{self, ClusterPeers};
use crate::config::GatewayConfig;
use crate::disk;
use crate::node::LocalNode;
use crate::state::{self, GatewayState};
use crate::{ca_rotation, links, membership, operator_access, server, svid_renewal};
use anyhow::Context as _;
use causeway_catalog::{Command, InitCluster, NameGateway, UpdateGateway};
use causeway_forwarder::{BoundForwarder, ForwarderCollector, ForwarderConfig, SourceLimits};
use causeway_identity::{ClientAuth, server_config};
use causeway_model::GatewayRole;
use causeway_runtime::{
    Drain, DrainTrigger, Metrics, Readiness, ReadyGuard, Tasks, TelemetryServer, control_runtime, init_logs,
    shutdown_signal,
};
use causeway_store::{Registry, StoreConfig};
use causeway_transport::gateway::GatewayEndpoint;
use causeway_wire::{CloseCode, alpn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const LOG_TARGET: &str = "causeway_gateway::start";

/// How long the first round of probes may take.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// How long the other gateways may take to say which workloads they have.
const FIRST_PRESENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long nothing may have been forwarded before a gateway that drains stops.
const DRAIN_IDLE_TIME: Duration = Duration::from_millis(300);
/// When the registry is told this gateway's addresses again, after it could not be.
const FACTS_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The same for its name, which nothing waits for.
const NAME_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long tasks have to end after everything was told to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A running gateway.
pub struct Gateway {
    state: GatewayState,
    drain: DrainTrigger,
    readiness: Readiness,
    listen: Vec<SocketAddr>,
    admin: Option<SocketAddr>,
    telemetry: Option<SocketAddr>,
}

/// Runs a gateway until it is told to stop.
pub fn run(config: GatewayConfig) -> anyhow::Result<()> {
    init_logs(config.log.as_deref(), config.log_format)?;
    let _ = causeway_runtime::limits::raise_nofile();
    let mut signal = std::pin::pin!(shutdown_signal()?);
    let runtime = control_runtime(2).context("starting the control runtime")?;
    let drain = config.drain;
    runtime.block_on(async {
        let gateway = tokio::select! {
            gateway = Gateway::start(config) => gateway?,
            name = &mut signal => {
                tracing::info!(target: LOG_TARGET, signal = name, "stopped before the gateway was up");
                return Ok(());
            }
        };
        let tasks = gateway.state.tasks.clone();
        tokio::select! {
            name = signal => tracing::info!(target: LOG_TARGET, signal = name, "stopping"),
            () = tasks.cancelled() => {}
        }
        if let Some(failure) = tasks.failure() {
            anyhow::bail!("{failure}");
        }
        gateway.stop(drain).await
    })
}

impl Gateway {
    /// Starts a gateway on the current runtime.
    pub async fn start(config: GatewayConfig) -> anyhow::Result<Self> {
        let (tasks, metrics, readiness) = (Tasks::new(), Metrics::new(), Readiness::new());
        let booting = readiness.block("start");
        let forwarder = BoundForwarder::bind(&ForwarderConfig {
            listen: config.listen.clone(),
            threads: config.threads,
            limits: SourceLimits::default(),
        })?;
        let listen = forwarder.local_addrs();
        let (node, init) = LocalNode::open(&config, &listen).await?;
        disk::check_writable(&config.data_dir)?;
        let (own, sockets) = forwarder.control_io().context("the overlay sockets")?;
        let forwarder = forwarder.start(node.cluster().id, node.id(), LocalNode::random_secret(), &tasks)?;
        metrics.registry(|registry| {
            registry.register_collector(Box::new(ForwarderCollector(forwarder.clone())))
        });
        let tls = server_config(
            node.svid(),
            node.bundles(),
            &[alpn::RAFT, alpn::LINK, alpn::CTL],
            ClientAuth::Optional,
            node.roots().first().cloned(),
        )?;
        let ids = (node.cluster().id, node.id());
        let endpoint = GatewayEndpoint::new(&own, sockets, ids, tls, &config.transport)?;
        let peers = ClusterPeers::new(&tasks);
        let registry_dir = node.registry_dir();
        causeway_runtime::files::create_private_dir(&registry_dir)?;
        let store = StoreConfig::new(registry_dir, node.id());
        let registry =
            Registry::open(store, Arc::new(peers.clone())).await.context("opening the registry")?;
        if let Some(init) = init {
            init_cluster(&node, &registry, init).await?;
        }
        // a database that is there may open without a write; not before now, so that no file of ours looks like half a start
        disk::check_writable(&node.registry_dir())?;
        let (drain, drained) = Drain::new();
        let state = GatewayState::new(node, registry, forwarder, endpoint, (tasks, drained));
        let gateway = Self { state, drain, readiness, listen, admin: None, telemetry: None };
        gateway.serve(&config, &metrics, &peers, booting).await
    }

    async fn serve(
        mut self,
        config: &GatewayConfig,
        metrics: &Metrics,
        peers: &ClusterPeers,
        booting: ReadyGuard,
    ) -> anyhow::Result<Self> {
        let state = &self.state;
        let tasks = &state.tasks;
        tasks.spawn_critical("control server", server::run(state.clone(), peers.clone()));
        tasks.spawn_critical(
            "gateways of the cluster",
            cluster_peers::run_dialer(state.clone(), peers.clone()),
        );
        state::spawn_tasks(state, peers);
        tasks.spawn_critical("registry members", membership::run(state.clone()));
        tasks.spawn("registry majority", membership::quorum::monitor(state.clone()));
        tasks.spawn_critical("own SVID", svid_renewal::run(state.clone(), peers.clone()));
        tasks.spawn_critical("certificate authority", ca_rotation::run(state.clone()));
        tasks.spawn_critical("disk", state.disk.clone().run(self.readiness.clone(), tasks.token()));
        tasks.spawn_critical("registry failure", watch_registry(state.clone()));
        links::start(state);
        metrics.registry(|registry| {
            registry.register_collector(Box::new(links::LinkCollector::new(state.clone())));
            state.metrics.register(registry);
            state.key_metrics.register(registry.sub_registry_with_prefix("attestors"));
        });
        if let Some(addr) = config.telemetry {
            let server = TelemetryServer::bind(addr, metrics.clone(), self.readiness.clone())?;
            self.telemetry = Some(server.local_addr());
            tasks.spawn_critical("telemetry", server.serve(tasks.token()));
        }
        wait_for_registry(state).await?;
        tasks.spawn("own facts", publish_facts(state.clone(), peers.clone()));
        tasks.spawn("own name", publish_name(state.clone(), peers.clone()));
        if let Some(addr) = config.admin {
            self.admin = operator_access::serve((state, peers), config, addr)?;
        }
        self.become_ready(booting);
        Ok(self)
    }

    /// Ready means: it has its tables, and one round of probes has been sent and answered, or has had its time.
    fn become_ready(&self, booting: ReadyGuard) {
        let state = self.state.clone();
        let tasks = state.tasks.clone();
        tasks.spawn("readiness", async move {
            let stop = state.tasks.token();
            let mut since = tokio::time::Instant::now();
            state.tables_work.notify_one();
            while !stop.is_cancelled() {
                tokio::time::sleep(Duration::from_millis(25)).await;
                if !state.forwarder.has_tables() {
                    since = tokio::time::Instant::now();
                    continue;
                }
                let paths = state.forwarder.paths();
                let answered = paths.iter().all(|path| path.ports_alive == path.ports);
                if (answered || since.elapsed() > FIRST_PROBE_TIMEOUT)
                    && (state.is_presence_synced() || since.elapsed() > FIRST_PRESENCE_TIMEOUT)
                {
                    break;
                }
            }
            state.forwarder.update(|inputs| inputs.ready = true);
            drop(booting);
            tracing::info!(target: LOG_TARGET, cluster = %state.node.cluster().name, node = %state.node.id(), "the gateway is ready");
        });
    }

    /// The overlay's addresses.
    pub fn listen_addrs(&self) -> &[SocketAddr] {
        &self.listen
    }

    /// The admin API's address.
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.admin
    }

    /// The address of metrics and readiness.
    pub fn telemetry_addr(&self) -> Option<SocketAddr> {
        self.telemetry
    }

    /// Stops: sidecars and gateways are told, get until `grace` to turn to others, then everything ends.
    pub async fn stop(self, grace: Duration) -> anyhow::Result<()> {
        let state = self.state;
        let stopping = self.readiness.block("stopping");
        // probes are answered with "not ready" from now on, and sidecars are told: packets go elsewhere within a round trip,
        // and those that are on their way are still forwarded
        // there is nobody to turn to where no other gateway answers: then it forwards until it ends, and does not wait
        let alone = !state.has_live_sibling();
        let grace = if alone { Duration::ZERO } else { grace };
        state.forwarder.update(|inputs| inputs.draining = !alone);
        let _ = self.drain.drain(Duration::from_millis(100)).await;
        let (quiet, ()) = tokio::join!(wait_until_idle(&state, grace), membership::leave(&state));
        tracing::info!(target: LOG_TARGET, quiet, "drained");
        state.endpoint.close(CloseCode::GoingAway, "the gateway stops");
        let _ = tokio::time::timeout(Duration::from_secs(1), state.endpoint.wait_idle()).await;
        if let Err(error) = state.registry.shutdown().await {
            tracing::warn!(target: LOG_TARGET, %error, "the registry did not close cleanly; it recovers at the next start");
        }
        drop(stopping);
        if let Err(alive) = state.tasks.shutdown(SHUTDOWN_TIMEOUT).await {
            anyhow::bail!("tasks did not end: {}", alive.join(", "));
        }
        Ok(())
    }
}

/// Waits until no packets are forwarded any longer, for `grace` at most.
async fn wait_until_idle(state: &GatewayState, grace: Duration) -> bool {
    if grace.is_zero() {
        return false;
    }
    let deadline = tokio::time::Instant::now() + grace;
    let mut before = state.forwarder.totals().packets_out;
    loop {
        tokio::time::sleep(DRAIN_IDLE_TIME).await;
        let now = state.forwarder.totals().packets_out;
        if now == before || tokio::time::Instant::now() >= deadline {
            return now == before;
        }
        before = now;
    }
}

/// The first start: makes the registry with the cluster in it, then says on disk that the gateway is complete.
async fn init_cluster(node: &LocalNode, registry: &Registry, init: InitCluster) -> anyhow::Result<()> {
    let command =
        Command { at: causeway_runtime::clock::unix_now(), by: "first start".into(), body: init.into() };
    registry.initialise(command).await.context("making the registry")?;
    node.finish_first_start()?;
    let cluster = node.cluster();
    tracing::info!(target: LOG_TARGET, cluster = %cluster.name, id = %cluster.id, trust_domain = %cluster.trust_domain, "cluster founded");
    Ok(())
}

/// A gateway that joined waits for its replica; one that has it goes on at once.
async fn wait_for_registry(state: &GatewayState) -> anyhow::Result<()> {
    let mut watch = state.registry.watch();
    let filled = watch.wait_for(|catalog| catalog.cluster().is_some());
    let (stop, mut forgotten) = (state.tasks.token(), state.registry.disk_mismatch());
    tokio::select! {
        lost = forgotten.wait_for(Option::is_some) => {
            let cause = lost.ok().and_then(|cause| cause.clone()).unwrap_or_default();
            anyhow::bail!("the registry is missing in {}: {cause}", state.node.registry_dir().display())
        }
        filled = tokio::time::timeout(Duration::from_secs(30), filled) => match filled {
            Ok(Ok(_)) => Ok(()),
            _ => anyhow::bail!(
                "the cluster's registry did not arrive within 30 s: the gateway that leads it must reach this one at {}; \
                 check --advertise and that the UDP port is open between gateways",
                state.node.facts().cluster_addrs.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            ),
        },
        () = stop.cancelled() => anyhow::bail!("stopped while waiting for the registry"),
    }
}

/// Tells the registry when this gateway's addresses differ from what it has. A forwarder may not change the registry: it asks a
/// gateway to.
async fn publish_facts(state: GatewayState, peers: ClusterPeers) {
    let (stop, mut changes) = (state.tasks.token(), state.node.watch_facts());
    let mut warned = false;
    loop {
        changes.mark_unchanged();
        let facts = state.node.facts();
        if state.catalog().gateway(facts.node) == Some(&facts) {
            warned = false;
            tokio::select! {
                // the node has the sender, so this cannot fail
                _ = changes.changed() => continue,
                () = stop.cancelled() => return,
            }
        }
        let outcome = match state.node.role() {
            GatewayRole::Gateway => {
                let by = format!("gateway {}", facts.node);
                state.propose(&by, UpdateGateway { facts }).await.map(drop).map_err(|error| error.to_string())
            }
            GatewayRole::Forwarder => peers.publish_facts(&facts).await,
        };
        if let Err(cause) = outcome
            && !std::mem::replace(&mut warned, true)
        {
            tracing::warn!(
                target: LOG_TARGET,
                cause,
                "this gateway's addresses differ from the registry's and could not be told to it yet"
            );
        }
        tokio::select! {
            () = tokio::time::sleep(FACTS_RETRY_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Tells the registry what people call this gateway. That waits until each gateway of the cluster has a release that knows of names.
async fn publish_name(state: GatewayState, peers: ClusterPeers) {
    let stop = state.tasks.token();
    let Some(name) = state.node.name() else { return };
    let node = state.node.id();
    while state.catalog().gateway_name(node) != Some(name) {
        let outcome = match state.node.role() {
            GatewayRole::Gateway => {
                let command = NameGateway { node, name: name.clone() };
                state
                    .propose(&format!("gateway {node}"), command)
                    .await
                    .map(drop)
                    .map_err(|error| error.to_string())
            }
            GatewayRole::Forwarder => peers.publish_name(name).await,
        };
        if let Err(cause) = outcome {
            tracing::debug!(target: LOG_TARGET, cause, "the registry does not have this gateway's name yet");
        }
        tokio::select! {
            () = tokio::time::sleep(NAME_RETRY_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// A registry that fails (disk full, damage) ends the process with the cause: it never serves wrong data.
async fn watch_registry(state: GatewayState) -> anyhow::Result<()> {
    let mut failure = state.registry.failure();
    let stop = state.tasks.token();
    let cause = tokio::select! {
        failed = failure.wait_for(Option::is_some) => match failed {
            Ok(cause) => cause.as_ref().map(ToString::to_string).unwrap_or_default(),
            Err(_) => return Ok(()),
        },
        () = stop.cancelled() => return Ok(()),
    };
    anyhow::bail!("the registry stopped: {cause}")
}
