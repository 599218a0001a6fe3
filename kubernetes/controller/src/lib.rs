//! Kubernetes for Causeway. A controller runs beside each gateway, in the same pod, and speaks to
//! its admin API only.
//!
//! | what | where |
//! | --- | --- |
//! | before the gateway starts: it joins, resumes, or makes the cluster | `prepare.rs` |
//! | what pods serve, told to the gateway | `pods.rs` decides, `assign.rs` follows and tells |
//! | sidecars for new pods | `webhook.rs`, `certificate.rs`, `missed.rs` |
//! | join tokens for further gateways | `joins.rs` |
//! | where other clusters reach the gateway | `external.rs` |
//! | services of other clusters for pods without sidecars | `imports.rs`, `clusterset.rs` |
//! | capture rules for pods without privileges, on each node | `agent.rs` |
//! | policies, routes, exports and links that are Kubernetes objects | `resources.rs`, `validate.rs` |
//! | what one of the controllers does for all | `leader.rs`, by the Lease of `lease.rs` |
//!
//! The registry stays the source of truth of the mesh: when the API server is away, everything goes
//! on as it was last.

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
    LogFormat, Metrics, Readiness, Tasks, TelemetryServer, all_addresses, bind_tcp, control_runtime,
    init_logs, serve_https, shutdown_signal,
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

/// The port of the webhook, and that of metrics and readiness.
const WEBHOOK_PORT: u16 = 7450;
const TELEMETRY_PORT: u16 = 7447;
/// The port of DNS for `clusterset.local`.
const DNS_PORT: u16 = 7453;
/// How long the tasks have to end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long until it is tried again to reach the API server at the start.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What both commands need.
pub struct Installation {
    /// The namespace of the gateways.
    pub namespace: String,
    /// What the names of all objects begin with.
    pub prefix: String,
    /// This pod.
    pub pod: String,
    /// Its node.
    pub node: String,
    /// How gateways are reached from outside.
    pub exposure: GatewayExposure,
    /// The overlay's port on nodes, for [`GatewayExposure::HostPort`].
    pub host_port: u16,
    /// Which addresses of nodes other clusters are told; nothing leaves it to what nodes have.
    pub node_address: Option<NodeAddressType>,
    /// What is logged.
    pub log: Option<String>,
    /// How.
    pub log_format: LogFormat,
}

/// How a controller runs.
pub struct ControllerConfig {
    /// The context that the gateway of this pod writes.
    pub context: PathBuf,
    /// The addresses of this pod.
    pub ips: Vec<IpAddr>,
    /// What sidecars get.
    pub sidecar: causeway_inject::InjectionSettings,
    /// Whether gateways keep their data when their pods are replaced.
    pub persistent: bool,
    /// Whether nodes have an agent, which installs capture rules where pods may not.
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
        let client = Client::try_default().await.context("the API server of Kubernetes")?;
        let (exposure, host_port) = (self.exposure, self.host_port);
        let (node, node_address) = (self.node.clone(), self.node_address);
        Ok(ExternalAddresses { client, install, exposure, node, host_port, node_address })
    }

    fn init_runtime(&self) -> Result<tokio::runtime::Runtime> {
        // the client of the API server calls errors what is tried again; who cares is told by
        // whoever asked
        let filter = format!("{},kube_client=off", self.log.as_deref().unwrap_or("info"));
        init_logs(Some(&filter), self.log_format)?;
        control_runtime(1).context("starting the runtime")
    }
}

/// Prepares the start of the gateway of this pod.
///
/// # Errors
/// The API server refuses what is needed, or the disk does.
pub fn prepare(installation: &Installation, prepare: &PrepareConfig) -> Result<()> {
    installation.init_runtime()?.block_on(async {
        let external = installation.external_addresses().await?;
        gateway_startup::run(prepare, &external).await
    })
}

/// Runs the agent of a node until it is told to stop.
///
/// # Errors
/// The address cannot be had.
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

/// Runs a controller until it is told to stop.
///
/// # Errors
/// An address cannot be had, or a task failed.
pub fn run(installation: &Installation, config: ControllerConfig) -> Result<()> {
    let signal = shutdown_signal()?;
    installation.init_runtime()?.block_on(async {
        let (tasks, readiness) = (Tasks::new(), Readiness::new());
        let telemetry =
            TelemetryServer::bind(all_addresses(TELEMETRY_PORT), Metrics::new(), readiness.clone())?;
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
            None => ended.map_err(|alive| anyhow::anyhow!("tasks did not end: {}", alive.join(", "))),
        }
    })
}

/// An address of a Service of each family that the Kubernetes cluster has.
async fn service_ips(client: &Client, install: &InstallScope) -> Result<Vec<IpAddr>> {
    let service = install.api::<Service>(client).get(&install.object_name("controller")).await?;
    let ips = service.spec.and_then(|spec| spec.cluster_ips).unwrap_or_default();
    Ok(ips.iter().filter_map(|ip| ip.parse().ok()).collect())
}

/// Starts everything once the API server answers, and ends when the process does.
async fn start(
    external: ExternalAddresses,
    config: ControllerConfig,
    tasks: Tasks,
    readiness: Readiness,
) -> Result<()> {
    let admin = GatewayAdminApi::new(config.context);
    let (assigned, pinned) = (readiness.block("what pods serve"), readiness.block("the gateway's address"));
    let certified = readiness.block("the webhook's certificate");
    let settled = readiness.block("the registry's votes");
    let (client, install) = (external.client.clone(), external.install.clone());
    let sidecar = config.sidecar.clone();
    let stop = tasks.token();
    let (manager, tls) = loop {
        match CertificateManager::start(&client, &install).await {
            Ok(started) => break started,
            Err(error) => tracing::warn!("cannot get a certificate for the webhook, retrying: {error:#}"),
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
    tasks.spawn_critical("webhook", serve_https(listener, tls, server::router(served), stop.clone()));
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
    let assignments = assignments::run(client.clone(), admin.clone(), (declared, exports), assigned);
    tasks.spawn("assignments", until_stopped(Box::pin(assignments)));
    // an answer has to come from the address that was asked
    let listen = config.ips.into_iter().map(|ip| SocketAddr::new(ip, DNS_PORT)).collect();
    let zone = clusterset::serve(client.clone(), imports::resource(), listen, tasks.clone());
    tasks.spawn_critical("names of the cluster set (DNS)", zone);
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
