//! Health checks of the local application.
//!
//! Runs the configured checks. Other ports are checked passively: at startup and after a refused
//! connection. Checks connect the same way as proxied traffic. A service is healthy while all ports
//! with configured checks pass and at least one port is healthy. Streams that arrive for an
//! unhealthy service are still served.

mod check;
mod metrics;
mod probes;
mod report;
mod schedule;
mod state;

pub(crate) use metrics::HealthMetrics;
pub(crate) use probes::probe_routes;
pub(crate) use report::HealthCallback;

use crate::config::{HealthCheck, HealthCheckKind, ServeSpec, SidecarConfig};
use crate::host_ports;
use crate::inbound::{AppConnector, ClosedPortGuard};
use causeway_model::{Health, MAX_CLOSED_PORTS, Protocol, ServiceName, Transport};
use causeway_runtime::clock::next_tick;
use causeway_runtime::{InSpan, Readiness, ReadyGuard, Tasks, log_span};
use check::{HealthCheckMethod, HealthCheckOutcome};
use futures_util::future::join_all;
use report::{HealthReporter, PortHealth};
use schedule::HealthCheckSchedule;
use state::{HealthCheckResult, PortHealthState};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Minimum time between two checks of a port.
const MIN_CHECK_GAP: Duration = Duration::from_millis(100);
/// While connections arrive, the listener of a pod or member is looked up this often. Until clients
/// know that it has closed, their `connect` succeeds, and they do not try their next host.
const LISTENER_POLL_INTERVAL: Duration = Duration::from_millis(20);
const LISTENER_POLL_PERIOD: Duration = Duration::from_secs(3);
/// Connect timeout of a passive check.
const PASSIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// A port with its check settings and state.
struct CheckedPort {
    service: ServiceName,
    port: u16,
    method: HealthCheckMethod,
    timeout: Duration,
    schedule: HealthCheckSchedule,
    state: PortHealthState,
    /// Notified when the application refuses a connection.
    refused: Arc<Notify>,
    /// Whether clients are told that it is closed, and the socket table shows that.
    polls_listener: bool,
}

impl CheckedPort {
    fn port(&self) -> PortHealth {
        PortHealth {
            service: self.service.clone(),
            healthy: self.state.is_healthy(),
            required: self.schedule.is_active(),
            check_now: Arc::clone(&self.refused),
        }
    }
}

/// Served ports without a configured check that refuse connections at startup. Excludes services
/// with UDP ports, whose listeners cannot be probed.
#[derive(Clone, Debug, Default)]
pub(crate) struct RefusingPorts(BTreeSet<(ServiceName, u16)>);

impl RefusingPorts {
    /// Checks each such port once. Empty if passive health is disabled.
    pub(crate) async fn find(config: &SidecarConfig, app: &AppConnector) -> Self {
        let has_udp = |service: &ServiceName| {
            config
                .serve
                .iter()
                .any(|serve| serve.service == *service && serve.port.protocol == Protocol::Udp)
        };
        let unchecked = config.serve.iter().filter(|serve| {
            config.passive_health && is_unchecked(config, serve) && !has_udp(&serve.service)
        });
        let tried = unchecked.map(async |serve| {
            let outcome = check::check(
                app,
                &serve.service,
                serve.port.port,
                &HealthCheckMethod::SocketTable,
                PASSIVE_TIMEOUT,
            )
            .await;
            (outcome.result() == HealthCheckResult::Refused)
                .then(|| (serve.service.clone(), serve.port.port))
        });
        Self(join_all(tried).await.into_iter().flatten().collect())
    }

    pub(crate) fn to_vec(&self) -> Vec<(ServiceName, u16)> {
        self.0.iter().take(MAX_CLOSED_PORTS).cloned().collect()
    }

    fn contains(&self, serve: &ServeSpec) -> bool {
        self.0.contains(&(serve.service.clone(), serve.port.port))
    }
}

/// Whether `serve` is a TCP port without a configured check.
fn is_unchecked(config: &SidecarConfig, serve: &ServeSpec) -> bool {
    serve.port.protocol != Protocol::Udp && !config.health.iter().any(|check| check.covers(serve))
}

/// The health of `service` before its first checks complete.
pub(crate) fn initial_health(
    config: &SidecarConfig,
    refusing: &RefusingPorts,
    service: &ServiceName,
) -> Health {
    let app = AppConnector::new(config);
    let ports: Vec<PortHealth> =
        checked_ports(config, &app, refusing).iter().map(CheckedPort::port).collect();
    match ports.iter().any(|port| port.service == *service) {
        true => report::service_health(&ports, service),
        // the service has no checks
        false => Health::Healthy,
    }
}

/// Spawns the checks for `config` on the current runtime. `on_change` is called when a service's
/// health changes. `readiness` waits for the first result of each configured check.
pub(crate) fn start(
    config: &SidecarConfig,
    app: &AppConnector,
    refusing: &RefusingPorts,
    on_change: HealthCallback,
    metrics: &HealthMetrics,
    tasks: &Tasks,
    readiness: &Readiness,
) {
    let all = checked_ports(config, app, refusing);
    let report = Arc::new(HealthReporter::new(
        all.iter().map(CheckedPort::port),
        on_change,
        metrics.clone(),
    ));
    for (index, target) in all.into_iter().enumerate() {
        let name = format!("health {}:{}", target.service, target.port);
        let first = target.schedule.is_active().then(|| {
            readiness.block(format!("first health check of {}:{}", target.service, target.port))
        });
        let service = target.service.clone();
        let port = target.port;
        let span = move || log_span!("health", %service, port);
        // before the service is registered, or clients would find the port open at first
        let is_closed = !target.schedule.is_active() && !target.state.is_healthy();
        let closed = is_closed.then(|| app.closed_ports.add(&target.service, port));
        let report = Arc::clone(&report);
        let task = HealthCheckTask { index, target, app: app.clone(), report, closed };
        tasks.spawn(name, task.run(first, tasks.token()).in_span(span));
    }
}

/// One entry per configured check and port, plus one per unchecked port if passive health is
/// enabled.
fn checked_ports(
    config: &SidecarConfig,
    app: &AppConnector,
    refusing: &RefusingPorts,
) -> Vec<CheckedPort> {
    let mut all = Vec::new();
    for serve in config.serve.iter().filter(|serve| serve.port.protocol != Protocol::Udp) {
        let Some(refused) = app.refusal_notify(&serve.service, serve.port.port) else {
            continue;
        };
        let addr = app.addr(&serve.service, serve.port.port);
        let is_observable = addr.is_some_and(host_ports::is_observable);
        let of = |method, timeout, schedule, state| CheckedPort {
            service: serve.service.clone(),
            port: serve.port.port,
            method,
            timeout,
            schedule,
            state,
            refused: Arc::clone(&refused),
            polls_listener: is_observable && app.reports_closed_ports,
        };
        if config.passive_health && is_unchecked(config, serve) {
            let state = PortHealthState::passive(!refusing.contains(serve));
            let schedule = if is_observable {
                HealthCheckSchedule::socket_table()
            } else {
                HealthCheckSchedule::passive()
            };
            all.push(of(HealthCheckMethod::SocketTable, PASSIVE_TIMEOUT, schedule, state));
        }
        let checks = config.health.iter().filter(|check| check.covers(serve));
        all.extend(checks.map(|check| {
            of(
                method(check, serve),
                *check.timeout,
                HealthCheckSchedule::interval(*check.interval),
                PortHealthState::new(check),
            )
        }));
    }
    all
}

fn method(check: &HealthCheck, serve: &ServeSpec) -> HealthCheckMethod {
    match check.kind {
        HealthCheckKind::Tcp => HealthCheckMethod::Tcp,
        HealthCheckKind::Http => HealthCheckMethod::Http {
            path: check.path.clone().unwrap_or_else(|| "/".to_owned()),
            host: check.host.clone().unwrap_or_else(|| serve.service.to_string()),
            expect: check.expect,
        },
    }
}

/// The task that runs one check.
struct HealthCheckTask {
    /// Index in the reporter's port list.
    index: usize,
    target: CheckedPort,
    app: AppConnector,
    report: Arc<HealthReporter>,
    /// Set while the port refuses connections.
    closed: Option<ClosedPortGuard>,
}

impl HealthCheckTask {
    async fn run(mut self, mut first: Option<ReadyGuard>, end: CancellationToken) {
        let mut wait = match self.target.schedule.is_active() || !self.target.state.is_healthy() {
            true => Some(Duration::ZERO),
            false => {
                self.target.schedule.next_delay(HealthCheckResult::Passed, true, rand::random())
            }
        };
        if !self.target.state.is_healthy() && self.target.method == HealthCheckMethod::SocketTable {
            let CheckedPort { service, port, .. } = &self.target;
            let addr =
                self.app.addr(service, *port).map(|addr| addr.to_string()).unwrap_or_default();
            tracing::info!(
                %service, port, addr,
                "the application is not listening yet: the service is unhealthy until it is"
            );
        }
        let mut not_before = Instant::now();
        loop {
            let is_routine = self.target.method == HealthCheckMethod::SocketTable
                && self.target.state.is_healthy();
            let due = async {
                match wait {
                    Some(wait) if is_routine && !wait.is_zero() => next_tick(wait).await,
                    Some(wait) => sleep(wait).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = end.cancelled() => return,
                () = due => {}
                () = self.wait_listener_closed(), if self.target.polls_listener => {}
                () = self.target.refused.notified() => {
                    sleep(not_before.saturating_duration_since(Instant::now())).await;
                    // a socket may be listening while something else refuses connections
                    if self.target.method == HealthCheckMethod::SocketTable
                        && !self.lacks_listener()
                    {
                        self.target.method = HealthCheckMethod::Tcp;
                        self.target.schedule.use_socket_table(false);
                    }
                }
            }
            let result = tokio::select! {
                () = end.cancelled() => return,
                result = self.check() => result,
            };
            drop(first.take());
            if result != HealthCheckResult::Refused {
                self.closed = None;
            } else if self.closed.is_none() {
                let CheckedPort { service, port, .. } = &self.target;
                self.closed = Some(self.app.closed_ports.add(service, *port));
            }
            let healthy = self.target.state.is_healthy();
            wait = self.target.schedule.next_delay(result, healthy, rand::random());
            wait = wait.map(|wait| wait.max(MIN_CHECK_GAP));
            not_before = Instant::now() + MIN_CHECK_GAP;
        }
    }

    /// Resolves when a listener that is in use closes.
    async fn wait_listener_closed(&self) {
        let mut last_change = self.app.last_connection_change.subscribe();
        let is_recent = |last: &Option<std::time::Instant>| {
            last.is_some_and(|at| at.elapsed() < LISTENER_POLL_PERIOD)
        };
        let addrs = self.app.addrs(&self.target.service, self.target.port);
        let finds_listener = || addrs.iter().copied().any(host_ports::sock_diag::finds_listener);
        let mut was_listening = finds_listener();
        while last_change.wait_for(is_recent).await.is_ok() {
            let is_listening = finds_listener();
            if was_listening && !is_listening {
                return;
            }
            was_listening = is_listening;
            next_tick(LISTENER_POLL_INTERVAL).await;
        }
    }

    /// Whether the socket table explains a refusal. It shows a restart sooner than connections do.
    fn lacks_listener(&self) -> bool {
        let addrs = self.app.addrs(&self.target.service, self.target.port);
        !addrs.into_iter().any(|addr| host_ports::is_listening(addr, Transport::Tcp))
    }

    /// Runs one check and applies its result.
    async fn check(&mut self) -> HealthCheckResult {
        let began = Instant::now();
        let CheckedPort { service, port, method, timeout, .. } = &self.target;
        let outcome = check::check(&self.app, service, *port, method, *timeout).await;
        let result = outcome.result();
        self.report.metrics.record_check(service, result.as_str(), began.elapsed());
        // results that only confirm the state would repeat forever
        if (result == HealthCheckResult::Passed) != self.target.state.is_healthy() {
            tracing::debug!(%outcome, "a check disagrees with the current health");
        }
        if self.target.state.record(result) {
            self.report_change(&outcome);
            if self.target.state.is_healthy()
                && self.target.method == HealthCheckMethod::Tcp
                && !self.target.schedule.is_active()
            {
                // a connection succeeded, so the socket table is reliable again
                self.target.method = HealthCheckMethod::SocketTable;
                self.target.schedule.use_socket_table(true);
            }
        }
        result
    }

    fn report_change(&self, outcome: &HealthCheckOutcome) {
        let CheckedPort { service, port, state, .. } = &self.target;
        if state.is_healthy() {
            tracing::info!(%service, port, "the application is healthy");
        } else {
            tracing::warn!(%service, port, cause = %outcome, "the application is unhealthy");
        }
        self.report.set(self.index, state.is_healthy());
    }
}

#[cfg(test)]
mod tests;
