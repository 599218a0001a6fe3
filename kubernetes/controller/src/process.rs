//! Starts the tasks of the `run`, `prepare` and `agent` commands.

use crate::admin::GatewayAdminApi;
use crate::admission_cache::AdmissionCache;
use crate::assignments::AssignmentOutputs;
use crate::config::{ControllerConfig, Installation};
use crate::error_chain::with_causes;
use crate::events::EventRecorder;
use crate::external_addresses::ExternalAddresses;
use crate::gateway_startup::{self, GatewayPrepareError, PrepareConfig, token_refresh};
use crate::ingress::{self, IngressTemplate, IngressWriter};
use crate::install_scope::InstallScope;
use crate::inventory::ClusterInventory;
use crate::pending_restore::{self, WAIT_FILE};
use crate::quota::QuotaRules;
use crate::reconcile::LeaderContext;
use crate::rejections::RejectionLog;
use crate::team_access;
use crate::token_review::TokenReviewer;
use crate::webhook_certificate::CertificateManager;
use crate::{assignments, clusterset, gateway_join, imports, leader, node_agent, quorum, server};
use causeway_runtime::{
    BindError, InSpan, LogError, LogFormat, Metrics, Readiness, TaskFailure, Tasks,
    TelemetryServer, all_addresses, bind_tcp, control_runtime, init_logs, log_span, serve_https,
    shutdown_signal,
};
use futures_util::FutureExt;
use k8s_openapi::api::core::v1::Service;
use kube::Client;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;

/// The port for metrics and readiness.
const TELEMETRY_PORT: u16 = 7447;
/// The DNS port for `clusterset.local`.
const DNS_PORT: u16 = 7453;
/// How long tasks get to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between attempts to reach the API server at startup.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The log filter is invalid.
    #[error(transparent)]
    Logs(#[from] LogError),
    /// The chart's sidecar settings are invalid.
    #[error(transparent)]
    Settings(#[from] causeway_inject::Error),
    /// The async runtime cannot be started.
    #[error("starting the runtime")]
    Runtime(#[source] std::io::Error),
    /// There is neither an in-cluster configuration nor a kubeconfig.
    #[error("configuring the Kubernetes client")]
    Client(#[source] Box<kube::Error>),
    /// An address cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// Signal handling or a listener failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The gateway's configuration was not written.
    #[error(transparent)]
    Prepare(#[from] GatewayPrepareError),
    /// A critical task failed.
    #[error(transparent)]
    Task(#[from] TaskFailure),
    /// These tasks were still running after the shutdown timeout.
    #[error("tasks did not stop: {}", .0.join(", "))]
    Shutdown(Vec<String>),
}

impl Installation {
    async fn external_addresses(&self) -> Result<ExternalAddresses, ControllerError> {
        let install = InstallScope {
            namespace: self.namespace.clone(),
            prefix: self.prefix.clone(),
            pod: self.pod.clone(),
        };
        let client = crate::api_client::connect()
            .await
            .map_err(|error| ControllerError::Client(Box::new(error)))?;
        let exposure = self.exposure;
        let host_port = self.host_port;
        let node = self.node.clone();
        let node_address = self.node_address;
        Ok(ExternalAddresses { client, install, exposure, node, host_port, node_address })
    }

    fn init_runtime(&self) -> Result<tokio::runtime::Runtime, ControllerError> {
        // kube logs retried failures as errors. Its callers log the ones that matter.
        let filter = format!("{},kube_client=off", self.log.as_deref().unwrap_or("info"));
        init_logs(Some(&filter), self.log_format)?;
        control_runtime(1).map_err(ControllerError::Runtime)
    }
}

/// Writes the configuration of the gateway in this pod.
///
/// # Errors
/// A request to the API server or a file operation fails.
pub fn prepare(prepare: &PrepareConfig) -> Result<(), ControllerError> {
    prepare.installation.init_runtime()?.block_on(async {
        let external = prepare.installation.external_addresses().await?;
        Ok(gateway_startup::run(prepare, &external).await?)
    })
}

/// Runs the node agent until a shutdown signal.
///
/// # Errors
/// The address cannot be bound.
pub fn agent(ip: IpAddr, log: Option<&str>, log_format: LogFormat) -> Result<(), ControllerError> {
    init_logs(log, log_format)?;
    let signal = shutdown_signal()?;
    control_runtime(1).map_err(ControllerError::Runtime)?.block_on(async {
        let listener = node_agent::bind(ip)?;
        let tasks = Tasks::new();
        tokio::select! {
            served = node_agent::serve(listener, &tasks) => Ok(served?),
            name = signal => {
                tracing::info!(signal = name, "stopping");
                Ok(())
            }
        }
    })
}

/// Runs a controller until a shutdown signal. With `ingress`, it also implements Gateways.
///
/// # Errors
/// An address cannot be bound, or a task failed.
pub fn run(
    installation: &Installation,
    config: ControllerConfig,
    ingress: Option<IngressTemplate>,
) -> Result<(), ControllerError> {
    let signal = shutdown_signal()?;
    installation.init_runtime()?.block_on(async {
        let tasks = Tasks::new();
        let readiness = Readiness::new();
        let telemetry = TelemetryServer::bind(
            all_addresses(TELEMETRY_PORT),
            Metrics::new(),
            readiness.clone(),
        )?;
        tasks.spawn_critical("telemetry", telemetry.serve(tasks.token()));
        let external = installation.external_addresses().await?;
        tasks.spawn_critical(
            "controller",
            start(external, config, ingress, tasks.clone(), readiness),
        );
        tokio::select! {
            name = signal => tracing::info!(signal = name, "stopping"),
            () = tasks.cancelled() => {}
        }
        let failure = tasks.failure();
        let ended = tasks.shutdown(SHUTDOWN_TIMEOUT).await;
        match failure {
            Some(failure) => Err(failure.into()),
            None => ended.map_err(ControllerError::Shutdown),
        }
    })
}

/// One ClusterIP for each address family of the cluster.
async fn service_ips(client: &Client, install: &InstallScope) -> kube::Result<Vec<IpAddr>> {
    let service = install.api::<Service>(client).get(&install.object_name("controller")).await?;
    let ips = service.spec.and_then(|spec| spec.cluster_ips).unwrap_or_default();
    Ok(ips.iter().filter_map(|ip| ip.parse().ok()).collect())
}

/// Starts all tasks once the API server responds, and runs until shutdown.
async fn start(
    external: ExternalAddresses,
    config: ControllerConfig,
    ingress: Option<IngressTemplate>,
    tasks: Tasks,
    readiness: Readiness,
) -> Result<(), ControllerError> {
    let seal_key_file = gateway_startup::seal_key::file_beside(&config.context);
    let admin = GatewayAdminApi::new(config.context.clone());
    let assigned = readiness.block("service assignments");
    let pinned = readiness.block("the gateway's address");
    let certified = readiness.block("the webhook's certificate");
    let settled = readiness.block("the registry's voters");
    let client = external.client.clone();
    let install = external.install.clone();
    if let Some(file) = config.token_file {
        let refresh = token_refresh::run(client.clone(), install.clone(), config.context, file);
        spawn_until_stopped(&tasks, "join token", refresh);
    }
    let wait_file = seal_key_file.with_file_name(WAIT_FILE);
    let release = pending_restore::release_gateway(client.clone(), install.clone(), wait_file);
    spawn_until_stopped(&tasks, "restore", release);
    let sidecar = config.sidecar.clone();
    let stop = tasks.token();
    let (manager, tls) = loop {
        match CertificateManager::start(&client, &install).await {
            Ok(started) => break started,
            Err(error) => {
                tracing::warn!(
                    "cannot get a certificate for the webhook, retrying: {}",
                    with_causes(&error)
                )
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
            "cannot read the addresses of the Service {}: {}",
            install.object_name("controller"),
            with_causes(&error)
        );
        Vec::new()
    });
    let (events, sending) = EventRecorder::new(client.clone());
    let (pin, pins) = watch::channel(None);
    let cache = AdmissionCache::default();
    spawn_until_stopped(&tasks, "admission cache", cache.run(&client, &readiness));
    let quotas =
        QuotaRules { platform: install.namespace.as_str().into(), defaults: config.defaults };
    let served = server::WebhookState {
        quotas: quotas.clone(),
        cache,
        tokens: TokenReviewer::new(client.clone(), gateway_join::AUDIENCE),
        client: client.clone(),
        install: install.clone(),
        admin: admin.clone(),
        sidecar: causeway_inject::InjectionSettings { service_ips, ..config.sidecar },
        agents: config.agents,
        events: events.clone(),
        pin: pins.clone(),
    };
    let listener =
        bind_tcp("webhook (HTTPS)", "--webhook-port", all_addresses(config.webhook_port))?;
    let mut routes = server::router(served);
    if config.team_access {
        routes = routes.merge(team_access::router(
            client.clone(),
            admin.clone(),
            config.reference_grants,
        ));
    }
    tasks.spawn_critical("webhook", serve_https(listener, tls, routes, stop.clone()));
    spawn_until_stopped(&tasks, "events", sending);
    spawn_until_stopped(&tasks, "certificate", manager.run());
    spawn_until_stopped(
        &tasks,
        "pin",
        server::watch_pin(admin.clone(), install.clone(), pin, pinned),
    );
    spawn_until_stopped(&tasks, "votes", quorum::wait(admin.clone(), settled));
    let (declared, services) = watch::channel(None);
    let (exports, exported) = watch::channel(clusterset::ExportedSnapshot::default());
    let inventory = ClusterInventory::new(config.network_policies, &install.namespace);
    let rejections = RejectionLog::default();
    let outputs = AssignmentOutputs { declared, exported: exports, rejections: rejections.clone() };
    let assignments = assignments::run(
        client.clone(),
        install.clone(),
        admin.clone(),
        inventory,
        quotas.clone(),
        outputs,
        assigned,
    );
    spawn_until_stopped(&tasks, "assignments", assignments);
    // Bind each pod address, because an answer must come from the address that was queried.
    let listen = config.ips.into_iter().map(|ip| SocketAddr::new(ip, DNS_PORT)).collect();
    let zone = clusterset::serve(client.clone(), imports::resource(), listen, tasks.clone());
    tasks.spawn_critical("cluster set DNS", zone);
    spawn_until_stopped(&tasks, "addresses", external.advertise(admin.clone()));
    let ingress = ingress.map(|template| {
        let (sender, writes) = watch::channel(Default::default());
        let planning = ingress::run(
            client.clone(),
            admin.clone(),
            services.clone(),
            quotas.clone(),
            rejections.clone(),
            sender,
        );
        spawn_until_stopped(&tasks, "ingresses", planning);
        IngressWriter { template, writes, pin: pins }
    });
    let leader = LeaderContext {
        client,
        install,
        admin,
        events,
        services,
        exported,
        sidecar,
        seal_key_file,
        persistent: config.persistent,
        quotas,
        rejections,
        reference_grants: config.reference_grants,
    };
    Box::pin(leader::run(&leader, ingress.as_ref(), tasks.cancelled())).await;
    Ok(())
}

/// Runs `task` until it ends or `tasks` is cancelled.
fn spawn_until_stopped(tasks: &Tasks, name: &str, task: impl Future<Output = ()> + Send + 'static) {
    let task = tasks.token().run_until_cancelled_owned(Box::pin(task));
    let what = name.to_owned();
    tasks.spawn(name, task.map(drop).in_span(move || log_span!("task", what)));
}
