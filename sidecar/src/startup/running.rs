//! A running sidecar and its shutdown: drain inbound, drain outbound, then deregister.

use super::quiescence::InboundQuiescence;
use crate::peer::TrustMonitor;
use crate::served_services::ServedPorts;
use crate::socket_ownership::SocketOwnership;
use causeway_control::ControlClient;
use causeway_model::{Health, ServiceName};
use causeway_otlp::OtlpExporter;
use causeway_runtime::logs::flush_access_lines;
use causeway_runtime::{DrainTrigger, Readiness, TaskFailure, Tasks, Workers};
use causeway_transport::OverlayEndpoint;
use causeway_wire::CloseCode;
use causeway_wire::view::EndpointView;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long peer connections may take to close gracefully.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a draining sidecar still accepts streams, until all clients know of the drain and of
/// the replacement instance.
const DRAIN_NOTICE_PERIOD: Duration = Duration::from_secs(1);
/// The part of the grace period that is kept for the calls that are accepted last.
const LAST_CALLS: Duration = Duration::from_secs(1);
/// How long tasks may take to stop.
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the last spans, and then the last access log lines, may take to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const STOPPED: &str = "the sidecar has stopped";

/// A running sidecar. Dropping it aborts everything; [`RunningSidecar::shutdown`] is graceful.
#[derive(Debug)]
pub(super) struct RunningSidecar {
    pub(super) readiness: Readiness,
    pub(super) control: ControlClient,
    pub(super) endpoint: OverlayEndpoint,
    /// Drains inbound traffic.
    pub(super) incoming: DrainTrigger,
    /// Drains outbound traffic.
    pub(super) outgoing: DrainTrigger,
    /// Whether a load balancer sends it clients, and so must see the drain at once.
    pub(super) is_ingress: bool,
    /// The services in its own configuration. The platform drains those that it assigns.
    pub(super) configured: Vec<ServiceName>,
    /// The served ports.
    pub(super) served: ServedPorts,
    pub(super) ownership: SocketOwnership,
    /// Closes the application connections that remain after the drain.
    pub(super) force_close: CancellationToken,
    pub(super) quiescence: InboundQuiescence,
    pub(super) peers: TrustMonitor,
    pub(super) exporter: Option<OtlpExporter>,
    pub(super) tasks: Tasks,
    pub(super) data: Arc<Workers>,
    /// Cancels all tasks and stops the workers on drop.
    pub(super) _end: [DropGuard; 2],
}

impl RunningSidecar {
    /// Resolves when a component fails permanently; see [`RunningSidecar::failure`].
    pub(super) async fn failed(&self) {
        self.tasks.cancelled().await;
    }

    /// The component that failed permanently, if any.
    pub(super) fn failure(&self) -> Option<TaskFailure> {
        self.tasks.failure()
    }

    /// Resolves when another process has taken over the listeners. Call
    /// [`shutdown`](Self::shutdown) then.
    pub(super) async fn taken_over(&self) {
        self.ownership.released().await;
    }

    /// After a takeover, serves the open connections until they end.
    pub(super) async fn finish_connections(&self) {
        self.begin_drain(DRAIN_NOTICE_PERIOD).await;
        self.incoming.finish().await;
        self.outgoing.finish().await;
    }

    /// Tells clients to call other endpoints, and gives them the time `notice` for that.
    async fn begin_drain(&self, notice: Duration) {
        self.control.drain();
        self.incoming.begin();
        if self.ownership.is_released() {
            self.outgoing.begin();
        }
        if !self.served.borrow().is_empty() {
            sleep(notice).await;
        }
    }

    /// Waits for a moment without calls in the `directions`, for at most `limit`. Refusing new
    /// calls while a long one delays the exit would be an outage.
    async fn serve_while_busy(&self, directions: &[&DrainTrigger], limit: Duration) {
        if self.is_ingress {
            return;
        }
        tokio::select! {
            _ = join_all(directions.iter().map(|drain| drain.wait_between_calls())) => {}
            () = self.taken_over() => {}
            () = sleep(limit) => {}
        }
    }

    /// Resolves when each configured service has another healthy endpoint.
    async fn wait_for_other_endpoints(&self) {
        let own = self.control.workload();
        let is_other = |one: &EndpointView| one.instance != own && one.health == Health::Healthy;
        for service in &self.configured {
            let subscription = self.control.subscribe(service);
            let mut view = subscription.receiver();
            let found = view.wait_for(|view| {
                let offers = view.iter().flat_map(|view| &view.offers);
                offers.flat_map(|offer| &offer.endpoints).any(is_other)
            });
            // cannot fail while the subscription exists
            let _ = found.await;
        }
    }

    /// Gateways drop the packets of a sidecar that has deregistered. A client that missed the close
    /// would send calls that it cannot repeat elsewhere.
    async fn close_peers(&self) {
        self.wait_for_ready_tasks().await;
        self.peers.close_all(STOPPED);
        self.wait_for_ready_tasks().await;
    }

    /// Lets each worker run the tasks that have been woken.
    async fn wait_for_ready_tasks(&self) {
        let turns = self.data.handles().map(|worker| worker.spawn(tokio::task::yield_now()));
        if timeout(CLOSE_TIMEOUT / 2, join_all(turns)).await.is_err() {
            tracing::debug!("a worker is too busy to close its connections in time");
        }
    }

    /// Drains and stops the sidecar, within `grace` plus about ten seconds.
    ///
    /// Stops accepting streams once clients know of the drain, and gives open ones `grace` to
    /// finish. Meanwhile outbound traffic continues, unless another process has taken over. Then
    /// deregisters.
    pub(super) async fn shutdown(self, grace: Duration) {
        self.readiness.fail("draining", "the sidecar is shutting down");
        let until = Instant::now() + grace;
        let left = || until.saturating_duration_since(Instant::now());
        let both = [&self.incoming, &self.outgoing];
        tokio::select! {
            biased;
            () = self.serve_while_busy(&both, grace.saturating_sub(LAST_CALLS)) => {}
            () = self.wait_for_other_endpoints() => {}
        }
        let serves = !self.served.borrow().is_empty();
        self.begin_drain(DRAIN_NOTICE_PERIOD.min(left())).await;
        let incoming = self.incoming.drain(left()).await;
        self.serve_while_busy(&[&self.outgoing], left().saturating_sub(LAST_CALLS)).await;
        let outgoing = self.outgoing.drain(left()).await;
        if !(incoming.finished && outgoing.finished) {
            tracing::warn!(
                left = incoming.remaining + outgoing.remaining,
                ?grace,
                "closing connections that are still open after the drain"
            );
        }
        if serves && !grace.is_zero() {
            join_all(self.data.handles().map(|worker| self.quiescence.wait(worker))).await;
        }
        self.force_close.cancel();
        self.close_peers().await;
        self.control.deregister().await;
        self.endpoint.close(CloseCode::GoingAway, STOPPED);
        if timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await.is_err() {
            tracing::debug!("not all peers acknowledged the close");
        }
        // tasks that are still running are logged by name
        let _ = self.tasks.shutdown(TASK_SHUTDOWN_TIMEOUT).await;
        self.data.stop().await;
        let flush = move || {
            self.exporter.iter().for_each(|exporter| exporter.shutdown(FLUSH_TIMEOUT));
            flush_access_lines(FLUSH_TIMEOUT);
        };
        // a panic was already reported when it happened
        let _ = tokio::task::spawn_blocking(flush).await;
    }
}
