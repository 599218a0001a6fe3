//! Sidecar startup and shutdown.
//!
//! Defines the order in which components start and stop. Control tasks run on the caller's runtime;
//! everything that touches traffic runs on the workers.

mod addresses;
mod capture;
mod closed_sockets;
mod control;
mod credential;
mod data_path;
mod directory;
mod dns;
mod error;
mod file_check;
mod hot_restart;
mod ingress;
mod listeners;
mod observability;
mod plaintext;
mod quiescence;
mod running;
mod sockets;
mod udp_ports;

pub use error::SidecarError;
pub use file_check::check_files;
pub use ingress::check_certificates;

use crate::config::{IngressSettings, SidecarConfig};
use crate::health::{self, RefusingPorts};
use crate::inbound::AppConnector;
use crate::inbound::{MetricsGuard, PlaintextProxy};
use crate::ingress::optional_proxy_header;
use crate::outbound::OutboundAdmission;
use crate::peer::own_addresses;
use crate::served_services::{ServedHealth, watch_exposure};
use crate::socket_ownership::{ListenerTasks, SocketOwnership};
use capture::CaptureSockets;
use causeway_control::{
    ClientMetrics, ControlClient, ControlConfig, JoinCredential, JoinedSidecar, WorkloadConfig,
    bootstrap,
};
use causeway_identity::{ClientAuth, server_config};
use causeway_model::{HostPort, WorkloadId};
use causeway_runtime::{
    DirLock, Drain, LogError, Metrics, Readiness, Tasks, TelemetryServer, Workers, bind_error,
    control_runtime, init_logs, limits, shutdown_signal,
};
use causeway_transport::{Overlay, OverlayEndpoint};
use causeway_wire::alpn;
use causeway_wire::control::ServedService;
use control::registration;
use credential::credential;
use data_path::DataPathBuilder;
use error::system_error;
use futures_util::FutureExt;
use hot_restart::SidecarHotRestart;
use ingress::BoundIngress;
use listeners::bind_listeners;
use running::RunningSidecar;
use sockets::StartupSockets;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Runs a sidecar until SIGTERM or SIGINT, then drains it. Initializes logging if needed.
/// With `ingress`, it also accepts clients from outside the mesh.
///
/// # Errors
/// Startup failed, or a component failed permanently.
pub fn run(config: SidecarConfig, ingress: Option<IngressSettings>) -> Result<(), SidecarError> {
    if let Err(error) = init_logs(config.log.as_deref(), config.log_format)
        && !matches!(error, LogError::AlreadyInitialized(_))
    {
        return Err(error.into());
    }
    if let Err(error) = limits::raise_nofile() {
        tracing::warn!(
            %error,
            "cannot raise the open file limit, which limits the number of connections"
        );
    }
    let drain = config.drain.get();
    let runtime = control_runtime(1).map_err(system_error("cannot start the control runtime"))?;
    runtime.block_on(async move {
        let mut signal =
            std::pin::pin!(shutdown_signal().map_err(system_error("cannot handle signals"))?);
        let sidecar = tokio::select! {
            sidecar = Box::pin(start(config, ingress)) => sidecar?,
            _ = &mut signal => return Ok(()),
        };
        let replaced = async {
            sidecar.taken_over().await;
            if hot_restart::keeps_connections(&sidecar.control) {
                sidecar.finish_connections().await;
            }
        };
        tokio::select! {
            never = causeway_runtime::memory::trim_periodically() => match never {},
            _ = &mut signal => {}
            () = sidecar.failed() => {}
            () = replaced => {}
        }
        let failure = sidecar.failure();
        sidecar.shutdown(if failure.is_some() { Duration::ZERO } else { drain }).await;
        failure.map_or(Ok(()), |failure| Err(failure.into()))
    })
}

/// Starts a sidecar and returns once it has joined its cluster. Waits while no gateway is
/// reachable; drop the future to give up.
async fn start(
    config: SidecarConfig,
    ingress: Option<IngressSettings>,
) -> Result<RunningSidecar, SidecarError> {
    let is_ingress = ingress.is_some();
    let tasks = Tasks::new();
    let end = tasks.token().drop_guard();
    let metrics = Metrics::new();
    let readiness = Readiness::new();
    let attached = readiness.block("attached to the cluster");
    let registered = readiness.block("registered with a gateway");
    let mut sockets = StartupSockets::open(&config).await?;
    let ownership = SocketOwnership::new(!sockets.is_successor());
    let mut listeners = bind_listeners(&config, &mut sockets)?;
    listeners.ingress =
        ingress.map(|settings| BoundIngress::bind(settings, &mut sockets)).transpose()?;
    let capture = CaptureSockets::open(&config, &mut sockets)?;
    let stop_workers = CancellationToken::new();
    let workers_guard = stop_workers.clone().drop_guard();
    let data = Workers::start(config.workers.min.into(), stop_workers)
        .map_err(system_error("cannot start the data threads"))?;
    metrics.registry(|registry| data.metrics().register(registry));
    let scaling = Arc::clone(&data).scale(config.workers.limit());
    tasks.spawn("workers", tasks.token().run_until_cancelled_owned(scaling).map(drop));
    // drain outbound traffic last: the application may need it to serve inbound requests
    let (incoming, drain) = Drain::new();
    let (outgoing, outbound_drain) = Drain::new();
    let admission =
        OutboundAdmission::new(&config.limits, &data, outbound_drain, tasks.token().child_token());
    observability::configure(&config, &admission.metrics, &metrics);
    let runtime = ListenerTasks {
        data: data.handle().clone(),
        tasks: tasks.clone(),
        ownership: ownership.clone(),
    };
    // traffic outside the mesh needs no gateway
    let capture = capture.begin(&config, &admission, &runtime, &metrics)?;
    let plaintext = plaintext::start(&config, &mut sockets, &admission, &drain, &runtime)?;
    let balancers = listeners.ingress.iter().flat_map(|one| &one.settings.proxy_protocol_from);
    let preamble = optional_proxy_header(balancers.copied().collect());
    serve_telemetry(&config, &metrics, &readiness, &runtime, &mut sockets, &plaintext, preamble)?;
    let closed = addresses::closed(&config);
    let closed_sockets = closed_sockets::ClosedSocketUpdater::new(&config, ownership.clone());
    let udp_ports = udp_ports::resume(&config);
    let overlay = overlay(&config, &data, sockets.has_predecessor()).await?;
    metrics.registry(|registry| overlay.metrics().register(registry));
    let credential = credential(&config)?;
    let direct = direct(credential.as_ref(), overlay.local_addr());
    let refusing = RefusingPorts::find(&config, &AppConnector::new(&config)).await;
    let served = served(&config, &refusing);
    let service_health = ServedHealth::new(&served);
    let joining = join(&config, credential, served, direct.clone(), &overlay, sockets.lock());
    let joined = match &listeners.ingress {
        Some(ingress) if !sockets.is_successor() => ingress.refuse_clients_during(joining).await?,
        _ => joining.await?,
    };

    let svid = joined.svid().clone();
    let bundles = joined.bundles().clone();
    let mut tls = server_config(&svid, &bundles, &[alpn::DATA], ClientAuth::Required, None)?;
    if config.early_data != causeway_wire::data::EarlyDataPolicy::Off {
        tls = causeway_identity::with_tickets(&tls);
    }
    let over = overlay.clone();
    let settings = config.peer_transport();
    let endpoint = data
        .handle()
        .spawn(async move { OverlayEndpoint::new(&over, Some(tls), &settings) })
        .await??;
    let prober = overlay.run_prober(tasks.token());
    tasks.spawn_critical_on(data.handle(), "prober", prober);
    let client_metrics = ClientMetrics::default();
    metrics.registry(|registry| client_metrics.register(registry));
    let control_config = ControlConfig {
        metrics: client_metrics,
        egress: capture.egress.policies.clone(),
        dry_runs: admission.metrics.dry_runs.clone(),
        cluster_names: admission.metrics.cluster_names.clone(),
        traffic: admission.metrics.traffic.clone(),
        ..ControlConfig::default()
    };
    let control = ControlClient::start(joined, endpoint.clone(), &overlay, control_config, &tasks);
    if config.member.is_some() {
        control.report_closed_ports(refusing.to_vec());
    }
    tasks.spawn_critical("registration", registration(control.status(), registered, tasks.token()));
    addresses::keep_closed(closed, &control, &tasks);
    addresses::wait_for_placement(&config, &control).await;
    let exporter =
        observability::start_export(&config, &control, &overlay, &admission.metrics, &metrics)?;

    let served = watch::Sender::new(Arc::new(config.serve.clone()));
    let served_now = served.subscribe();
    tasks.spawn(
        "exposed services",
        watch_exposure(config.clone(), served.subscribe(), control.clone(), tasks.token()),
    );

    let data_path = DataPathBuilder {
        udp_ports,
        closed_sockets,
        config: &config,
        overlay: &overlay,
        endpoint: &endpoint,
        control: &control,
        direct,
        admission: &admission,
        drain: &drain,
        plaintext: &plaintext,
        refusing: &refusing,
        service_health,
        served,
        tasks: &tasks,
        readiness: &readiness,
    };
    let hosts = capture.egress.hosts.clone();
    let (quiescence, flows, peers) = data_path.start(&runtime, listeners, capture, &metrics);
    drop(attached);
    let hot_restart = SidecarHotRestart::new(sockets, config.state_dir.clone(), ownership.clone());
    let hot_restart = hot_restart.run(readiness.clone(), control.clone(), drain, flows, hosts);
    tasks.spawn("succession", tasks.token().run_until_cancelled_owned(hot_restart).map(drop));
    tasks.spawn("readiness", log_when_ready(readiness.clone(), control.workload(), tasks.token()));
    Ok(RunningSidecar {
        readiness,
        control,
        endpoint,
        incoming,
        outgoing,
        is_ingress,
        configured: config.services().into_keys().collect(),
        served: served_now,
        ownership,
        force_close: admission.force_close,
        quiescence,
        peers,
        exporter,
        tasks,
        data,
        _end: [end, workers_guard],
    })
}

async fn log_when_ready(readiness: Readiness, workload: WorkloadId, end: CancellationToken) {
    tokio::select! {
        () = readiness.wait() => tracing::info!(%workload, "the sidecar is ready"),
        () = end.cancelled() => {}
    }
}

fn serve_telemetry(
    config: &SidecarConfig,
    metrics: &Metrics,
    readiness: &Readiness,
    ListenerTasks { tasks, ownership, .. }: &ListenerTasks,
    sockets: &mut StartupSockets,
    plaintext: &Arc<PlaintextProxy>,
    preamble: causeway_runtime::PreambleReader,
) -> Result<(), SidecarError> {
    let Some(addr) = config.telemetry else { return Ok(()) };
    let listener = sockets.tcp("telemetry", "--telemetry", "telemetry".to_owned(), addr)?;
    let server = TelemetryServer::from_listener(listener, metrics.clone(), readiness.clone())?;
    let port = server.local_addr().port();
    let guard = MetricsGuard::new(Arc::clone(plaintext), port, &config.inbound.metrics_from);
    let server = server.with_routes(health::probe_routes(config)).with_preamble(preamble);
    let server = server.guard_metrics(|route| guard.protect(route));
    let ownership = ownership.clone();
    let end = tasks.token();
    tasks.spawn_critical("telemetry", async move {
        // only the owner of the socket serves, or either process could answer a request
        if ownership.acquired(&end).await {
            ownership.serve_until_released(&end, |stop| server.serve(stop)).await?;
        }
        // a critical task must not end early
        if ownership.is_released() {
            end.cancelled().await;
        }
        io::Result::Ok(())
    });
    Ok(())
}

/// Binds the overlay socket. In a hot restart, falls back to a free port, because the previous
/// process holds the configured one until it exits.
async fn overlay(
    config: &SidecarConfig,
    data: &Workers,
    has_predecessor: bool,
) -> Result<Overlay, SidecarError> {
    let bind = async |addr: SocketAddr| {
        let settings = config.transport.clone();
        // a socket belongs to the runtime that creates it
        data.handle().spawn(async move { Overlay::bind(addr, &settings) }).await
    };
    let addr = config.overlay;
    let bound = match bind(addr).await? {
        Err(error) if has_predecessor && error.kind() == ErrorKind::AddrInUse => {
            let free = SocketAddr::new(addr.ip(), 0);
            tracing::info!(
                overlay = %addr,
                "the previous process still holds the overlay port; using a free one"
            );
            bind(free).await?
        }
        bound => bound,
    };
    Ok(bound.map_err(|source| bind_error("the overlay", "--overlay", addr, source))?)
}

/// The services to register initially.
fn served(config: &SidecarConfig, refusing: &RefusingPorts) -> Vec<ServedService> {
    let served = |(name, ports)| {
        let health = health::initial_health(config, refusing, &name);
        ServedService { name, ports, health }
    };
    config.services().into_iter().map(served).collect()
}

async fn join(
    config: &SidecarConfig,
    credential: Option<JoinCredential>,
    serve: Vec<ServedService>,
    direct: Vec<SocketAddr>,
    overlay: &Overlay,
    lock: Option<Arc<DirLock>>,
) -> Result<JoinedSidecar, SidecarError> {
    let client = WorkloadConfig {
        credential,
        state_dir: config.state_dir.clone(),
        lock,
        serve,
        instance: config.instance.clone(),
        locality: config.locality(),
        weight: config.weight,
        overlay: direct,
        member: config.member.clone(),
    };
    Ok(bootstrap(client, overlay.local_addr().ip(), &config.transport).await?)
}

/// The addresses at which sidecars of the cluster can reach this one directly.
fn direct(credential: Option<&JoinCredential>, overlay: SocketAddr) -> Vec<SocketAddr> {
    let gateways = credential.map(|credential| credential.pin().gateways).unwrap_or_default();
    let towards: Vec<SocketAddr> = gateways.iter().filter_map(HostPort::socket_addr).collect();
    own_addresses(overlay, &towards)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_capture::CaptureMode;
    use causeway_model::ClusterId;
    use causeway_runtime::SettingFlags;
    use causeway_wire::join_token::JoinToken;
    use causeway_wire::join_token::{JoinScope, TokenCore};
    use std::net::TcpListener;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpStream;
    use tokio::time::{sleep, timeout};

    fn config(state: &std::path::Path, more: SettingFlags) -> SidecarConfig {
        SidecarConfig::load(None, more.with("state-dir", state)).unwrap()
    }

    #[tokio::test]
    async fn an_address_that_is_taken_is_named_with_its_flag() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let listen = format!("{}=pay.shop:80", taken.local_addr().unwrap());
        let dir = tempfile::tempdir().unwrap();
        let options = SettingFlags::default().with("listen", listen);
        let error = start(config(dir.path(), options), None).await.unwrap_err().to_string();
        assert!(error.contains("--listen"), "{error}");
    }

    #[tokio::test]
    async fn an_overlay_address_that_is_taken_is_named_once() {
        let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let overlay = taken.local_addr().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let options = SettingFlags::default().with("overlay", overlay.to_string());
        let error = start(config(dir.path(), options), None).await.unwrap_err().to_string();
        assert!(error.contains("--overlay"), "{error}");
        assert_eq!(error.matches(&overlay.to_string()).count(), 1, "{error}");
    }

    #[tokio::test]
    async fn a_missing_credential_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let gone = dir.path().join("token");
        let options = SettingFlags::default().with("token-file", gone);
        let error = start(config(dir.path(), options), None).await.unwrap_err().to_string();
        assert!(error.contains("cannot join the cluster: no token was given"), "{error}");
    }

    /// A token for a cluster whose gateway is not running.
    fn token() -> JoinToken {
        let core = TokenCore {
            id: [1; 8],
            secret: [2; 32],
            cluster: "iad".parse().unwrap(),
            cluster_id: ClusterId::new(1).unwrap(),
            trust_domain: "iad.mesh".parse().unwrap(),
            root_fingerprint: [3; 32],
            gateways: vec!["127.0.0.1:9".parse().unwrap()],
            expires_at: u64::MAX,
        };
        JoinToken { core, join: JoinScope::Workload(Vec::new()) }
    }

    #[tokio::test]
    async fn captured_connections_are_accepted_before_joining() {
        // Stay below the ephemeral range, where a connection to a closed port can connect to
        // itself.
        let free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
        let port = SocketAddr::from(([127, 0, 0, 1], (20_000..30_000).find(free).unwrap()));
        let dir = tempfile::tempdir().unwrap();
        let options = SettingFlags::default()
            .with("token", token().to_string())
            .with("overlay", "127.0.0.1:0");
        let mut config = config(dir.path(), options);
        config.capture.capture = CaptureMode::Redirect;
        config.capture.outbound_port = port.port();
        config.capture.capture_udp = false;
        config.capture.ipv6 = false;
        config.capture.dns_listen = vec!["127.0.0.1:0".parse().unwrap()];
        config.capture.dns_upstream = vec!["127.0.0.1:9".parse().unwrap()];
        let read = async {
            let mut connection = loop {
                match TcpStream::connect(port).await {
                    Ok(connection) => break connection,
                    Err(_) => sleep(Duration::from_millis(5)).await,
                }
            };
            connection.read(&mut [0]).await
        };
        // No capture rule redirected this connection, so the sidecar resets it.
        let read = tokio::select! {
            started = start(config, None) => panic!("{started:?}"),
            read = timeout(Duration::from_secs(20), read) => read.expect(
                "the connection was not reset"
            ),
        };
        assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}
