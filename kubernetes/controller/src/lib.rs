//! The Kubernetes controller. One runs in each gateway pod and uses only that gateway's admin API.
//!
//! | what | where |
//! | --- | --- |
//! | whether the gateway joins, resumes or creates the cluster | `gateway_startup.rs` |
//! | which services pods serve | `pods.rs` computes, `assignments.rs` watches and sends |
//! | sidecar injection | `injection_webhook.rs`, `webhook_certificate.rs`, `missed_injection.rs` |
//! | join tokens for additional gateways | `gateway_join.rs` |
//! | the gateway's addresses for other clusters | `external_addresses.rs` |
//! | imported services for pods without sidecars | `imports.rs`, `clusterset.rs` |
//! | capture rules for unprivileged pods | `node_agent.rs` |
//! | policies, routes, exports and links as Kubernetes objects | `resources.rs`, `validating_webhook.rs` |
//! | leader election and the leader's tasks | `lease.rs`, `leader.rs` |
//!
//! The registry remains the mesh's source of truth. If the API server is down, the mesh keeps its
//! last state.

#![forbid(unsafe_code)]

mod admin;
mod admission_ports;
mod assignments;
mod attestor;
mod clusterset;
mod credentials;
#[cfg(test)]
mod definitions;
mod domain;
mod events;
mod external_addresses;
mod gateway_join;
mod gateway_removal;
mod gateway_startup;
mod imports;
mod injection_webhook;
mod install_scope;
mod leader;
mod lease;
mod missed_injection;
mod node_agent;
mod pin;
mod pods;
mod proxy_admission;
mod quorum;
mod registry_backup;
mod resources;
mod secrets;
mod server;
mod validating_webhook;
mod webhook_certificate;

pub use domain::cluster_domain;
pub use external_addresses::{GatewayExposure, NodeAddressType};
pub use gateway_startup::PrepareConfig;
pub use resources::GrantPolicy;

use admin::GatewayAdminApi;
use anyhow::{Context, Result};
use causeway_runtime::{
    LogFormat, Metrics, Readiness, Tasks, TelemetryServer, all_addresses, bind_tcp,
    control_runtime, init_logs, serve_https, shutdown_signal,
};
use events::EventRecorder;
use external_addresses::ExternalAddresses;
use install_scope::InstallScope;
use k8s_openapi::api::core::v1::Service;
use kube::Client;
use leader::LeaderContext;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use webhook_certificate::CertificateManager;

/// The ports for the webhook and for metrics and readiness.
const WEBHOOK_PORT: u16 = 7450;
const TELEMETRY_PORT: u16 = 7447;
/// The DNS port for `clusterset.local`.
const DNS_PORT: u16 = 7453;
/// How long tasks get to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between attempts to reach the API server at startup.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Settings shared by the `run` and `prepare` commands.
pub struct Installation {
    /// The namespace of the gateways.
    pub namespace: String,
    /// The prefix of all object names.
    pub prefix: String,
    /// The name of this pod.
    pub pod: String,
    /// The name of its node.
    pub node: String,
    /// How gateways are reached from outside.
    pub exposure: GatewayExposure,
    /// The overlay port on nodes, for [`GatewayExposure::HostPort`].
    pub host_port: u16,
    /// The type of node address to advertise; `None` prefers external addresses.
    pub node_address: Option<NodeAddressType>,
    /// The log filter.
    pub log: Option<String>,
    /// The log format.
    pub log_format: LogFormat,
}

/// Settings of a controller.
pub struct ControllerConfig {
    /// The context file that the gateway in this pod writes.
    pub context: PathBuf,
    /// The addresses of this pod.
    pub ips: Vec<IpAddr>,
    /// Settings for injected sidecars.
    pub sidecar: causeway_inject::InjectionSettings,
    /// Whether gateways keep their data when their pods are replaced.
    pub persistent: bool,
    /// Whether nodes run an agent that installs capture rules for unprivileged pods.
    pub agents: bool,
    /// Whether backends of routes in other namespaces need a ReferenceGrant.
    pub reference_grants: GrantPolicy,
}

impl Installation {
    async fn external_addresses(&self) -> Result<ExternalAddresses> {
        let install = InstallScope {
            namespace: self.namespace.clone(),
            prefix: self.prefix.clone(),
            pod: self.pod.clone(),
        };
        let client = Client::try_default().await.context("configuring the Kubernetes client")?;
        let (exposure, host_port) = (self.exposure, self.host_port);
        let (node, node_address) = (self.node.clone(), self.node_address);
        Ok(ExternalAddresses { client, install, exposure, node, host_port, node_address })
    }

    fn init_runtime(&self) -> Result<tokio::runtime::Runtime> {
        // kube logs retried failures as errors. Its callers log the ones that matter.
        let filter = format!("{},kube_client=off", self.log.as_deref().unwrap_or("info"));
        init_logs(Some(&filter), self.log_format)?;
        control_runtime(1).context("starting the runtime")
    }
}

/// Writes the configuration of the gateway in this pod.
///
/// # Errors
/// A request to the API server or a file operation fails.
pub fn prepare(installation: &Installation, prepare: &PrepareConfig) -> Result<()> {
    installation.init_runtime()?.block_on(async {
        let external = installation.external_addresses().await?;
        gateway_startup::run(prepare, &external).await
    })
}

/// Runs the node agent until a shutdown signal.
///
/// # Errors
/// The address cannot be bound.
pub fn agent(ip: IpAddr, log: Option<&str>, log_format: LogFormat) -> Result<()> {
    init_logs(log, log_format)?;
    let signal = shutdown_signal()?;
    control_runtime(1).context("starting the runtime")?.block_on(async {
        let tasks = Tasks::new();
        tokio::select! {
            served = node_agent::serve(ip, &tasks) => served,
            name = signal => {
                tracing::info!(signal = name, "stopping");
                Ok(())
            }
        }
    })
}

/// Runs a controller until a shutdown signal.
///
/// # Errors
/// An address cannot be bound, or a task failed.
pub fn run(installation: &Installation, config: ControllerConfig) -> Result<()> {
    let signal = shutdown_signal()?;
    installation.init_runtime()?.block_on(async {
        let (tasks, readiness) = (Tasks::new(), Readiness::new());
        let telemetry = TelemetryServer::bind(
            all_addresses(TELEMETRY_PORT),
            Metrics::new(),
            readiness.clone(),
        )?;
        tasks.spawn_critical("telemetry", telemetry.serve(tasks.token()));
        let external = installation.external_addresses().await?;
        tasks.spawn_critical("controller", start(external, config, tasks.clone(), readiness));
        tokio::select! {
            name = signal => tracing::info!(signal = name, "stopping"),
            () = tasks.cancelled() => {}
        }
        let failure = tasks.failure();
        let ended = tasks.shutdown(SHUTDOWN_TIMEOUT).await;
        match failure {
            Some(failure) => anyhow::bail!("{failure}"),
            None => {
                ended.map_err(|alive| anyhow::anyhow!("tasks did not stop: {}", alive.join(", ")))
            }
        }
    })
}

/// One ClusterIP for each address family of the cluster.
async fn service_ips(client: &Client, install: &InstallScope) -> Result<Vec<IpAddr>> {
    let service = install.api::<Service>(client).get(&install.object_name("controller")).await?;
    let ips = service.spec.and_then(|spec| spec.cluster_ips).unwrap_or_default();
    Ok(ips.iter().filter_map(|ip| ip.parse().ok()).collect())
}

/// Starts all tasks once the API server responds, and runs until shutdown.
async fn start(
    external: ExternalAddresses,
    config: ControllerConfig,
    tasks: Tasks,
    readiness: Readiness,
) -> Result<()> {
    let admin = GatewayAdminApi::new(config.context);
    let (assigned, pinned) =
        (readiness.block("service assignments"), readiness.block("the gateway's address"));
    let certified = readiness.block("the webhook's certificate");
    let settled = readiness.block("the registry's voters");
    let (client, install) = (external.client.clone(), external.install.clone());
    let sidecar = config.sidecar.clone();
    let stop = tasks.token();
    let (manager, tls) = loop {
        match CertificateManager::start(&client, &install).await {
            Ok(started) => break started,
            Err(error) => {
                tracing::warn!("cannot get a certificate for the webhook, retrying: {error:#}")
            }
        }
        tokio::select! {
            () = tokio::time::sleep(RETRY_DELAY) => {}
            () = stop.cancelled() => return Ok(()),
        }
    };
    drop(certified);
    let service_ips = service_ips(&client, &install).await.unwrap_or_else(|error| {
        tracing::warn!(
            "cannot read the addresses of the Service {}: {error:#}",
            install.object_name("controller")
        );
        Vec::new()
    });
    let (events, sending) = EventRecorder::new(client.clone());
    let (pin, pins) = watch::channel(None);
    let served = server::WebhookState {
        rate: gateway_join::JoinRateLimit::default(),
        client: client.clone(),
        install: install.clone(),
        admin: admin.clone(),
        sidecar: causeway_inject::InjectionSettings { service_ips, ..config.sidecar },
        agents: config.agents,
        events: events.clone(),
        pin: pins,
    };
    let listener = bind_tcp("webhook (HTTPS)", "--pod-ips", all_addresses(WEBHOOK_PORT))?;
    tasks.spawn_critical(
        "webhook",
        serve_https(listener, tls, server::router(served), stop.clone()),
    );
    let until_stopped = |task: std::pin::Pin<Box<dyn Future<Output = ()> + Send>>| {
        let stop = stop.clone();
        async move {
            tokio::select! {
                () = task => {}
                () = stop.cancelled() => {}
            }
        }
    };
    tasks.spawn("events", until_stopped(Box::pin(sending)));
    tasks.spawn("certificate", until_stopped(Box::pin(manager.run())));
    tasks.spawn("pin", until_stopped(Box::pin(server::watch_pin(admin.clone(), pin, pinned))));
    tasks.spawn("votes", until_stopped(Box::pin(quorum::wait(admin.clone(), settled))));
    let (declared, services) = watch::channel(None);
    let (exports, exported) = watch::channel(assignments::ExportedSnapshot::default());
    let assignments =
        assignments::run(client.clone(), admin.clone(), (declared, exports), assigned);
    tasks.spawn("assignments", until_stopped(Box::pin(assignments)));
    // Bind each pod address, because an answer must come from the address that was queried.
    let listen = config.ips.into_iter().map(|ip| SocketAddr::new(ip, DNS_PORT)).collect();
    let zone = clusterset::serve(client.clone(), imports::resource(), listen, tasks.clone());
    tasks.spawn_critical("cluster set DNS", zone);
    tasks.spawn("addresses", until_stopped(Box::pin(external.advertise(admin.clone()))));
    let leader = LeaderContext {
        client,
        install,
        admin,
        events,
        services,
        exported,
        sidecar,
        persistent: config.persistent,
        reference_grants: config.reference_grants,
    };
    Box::pin(leader.run(tasks.cancelled())).await;
    Ok(())
}
