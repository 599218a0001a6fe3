//! A sidecar that runs, and how it ends: what others call, then the application's own calls, then the goodbye.

use super::data_thread::DataThread;
use super::quiescence::InboundQuiescence;
use crate::config::ListenSpec;
use crate::served_services::ServedPorts;
use crate::socket_ownership::SocketOwnership;
use causeway_control::ControlClient;
use causeway_model::{ClusterFacts, SpiffeId, WorkloadId};
use causeway_runtime::{DrainTrigger, Metrics, Readiness, TaskFailure, Tasks};
use causeway_transport::OverlayEndpoint;
use causeway_wire::CloseCode;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

const LOG_TARGET: &str = "causeway_sidecar::start::running";

/// How long connections may take to say goodbye at the end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a sidecar that stops still takes streams: until then callers everywhere have heard that it drains, and the instance
/// that takes its place is known.
const DRAIN_NOTICE_PERIOD: Duration = Duration::from_secs(1);
/// How long tasks may take to end.
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// A sidecar that runs. Dropping it cuts everything short; [`RunningSidecar::shutdown`] does not.
#[derive(Debug)]
pub struct RunningSidecar {
    pub(super) overlay: SocketAddr,
    pub(super) listen: Vec<(ListenSpec, SocketAddr)>,
    pub(super) dns: Vec<SocketAddr>,
    pub(super) telemetry: Option<SocketAddr>,
    pub(super) workload: WorkloadId,
    pub(super) cluster: ClusterFacts,
    pub(super) identity: SpiffeId,
    pub(super) metrics: Metrics,
    pub(super) readiness: Readiness,
    pub(super) control: ControlClient,
    pub(super) endpoint: OverlayEndpoint,
    /// Of what others call.
    pub(super) incoming: DrainTrigger,
    /// Of the application's own calls.
    pub(super) outgoing: DrainTrigger,
    /// What others call.
    pub(super) served: ServedPorts,
    pub(super) ownership: SocketOwnership,
    /// Cuts the applications' connections that are left.
    pub(super) force_close: CancellationToken,
    pub(super) quiescence: InboundQuiescence,
    pub(super) tasks: Tasks,
    pub(super) data: DataThread,
    /// Ends every task.
    pub(super) _end: DropGuard,
}

impl RunningSidecar {
    /// The address of the overlay socket.
    pub fn overlay_addr(&self) -> SocketAddr {
        self.overlay
    }

    /// The listeners in the order of the configuration, each with the address that it is bound to.
    pub fn listen_addrs(&self) -> &[(ListenSpec, SocketAddr)] {
        &self.listen
    }

    /// Where questions for names are answered.
    pub fn dns_addrs(&self) -> &[SocketAddr] {
        &self.dns
    }

    /// The address of the telemetry server, if there is one.
    pub fn telemetry_addr(&self) -> Option<SocketAddr> {
        self.telemetry
    }

    /// The instance id of this start.
    pub fn workload(&self) -> WorkloadId {
        self.workload
    }

    /// The cluster.
    pub fn cluster(&self) -> &ClusterFacts {
        &self.cluster
    }

    /// The identity, as of the start.
    pub fn identity(&self) -> &SpiffeId {
        &self.identity
    }

    /// Its metrics, as the telemetry server shows them.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// What it waits for.
    pub fn readiness(&self) -> &Readiness {
        &self.readiness
    }

    /// Resolves once it is registered and takes traffic.
    pub async fn wait_ready(&self) {
        self.readiness.wait().await;
    }

    /// Resolves when a part has failed for good; [`RunningSidecar::failure`] says which.
    pub async fn failed(&self) {
        self.tasks.cancelled().await;
    }

    /// The part that failed for good, if one did.
    pub fn failure(&self) -> Option<TaskFailure> {
        self.tasks.failure()
    }

    /// Resolves when another process has taken the listeners over: it is time to [shut down](Self::shutdown).
    pub async fn taken_over(&self) {
        self.ownership.released().await;
    }

    /// Takes no more streams once its callers have heard of it, and gives those that are open `grace` to finish. Until they have, the application
    /// may call others, unless another process takes its connections already. Then it says goodbye and ends. Takes at most `grace` and about seven seconds.
    pub async fn shutdown(self, grace: Duration) {
        self.readiness.fail("draining", "the sidecar is about to stop");
        self.control.drain();
        self.incoming.begin();
        if self.ownership.is_released() {
            self.outgoing.begin();
        }
        let until = Instant::now() + grace;
        let serves = !self.served.borrow().is_empty();
        if serves {
            sleep(DRAIN_NOTICE_PERIOD.min(grace)).await;
        }
        let left = || until.saturating_duration_since(Instant::now());
        let incoming = self.incoming.drain(left()).await;
        let outgoing = self.outgoing.drain(left()).await;
        if !(incoming.finished && outgoing.finished) {
            tracing::warn!(
                target: LOG_TARGET,
                left = incoming.remaining + outgoing.remaining,
                ?grace,
                "connections are still open after the drain and are cut"
            );
        }
        if serves && !grace.is_zero() {
            self.quiescence.wait(self.data.handle()).await;
        }
        self.force_close.cancel();
        self.control.deregister().await;
        self.endpoint.close(CloseCode::GoingAway, "the sidecar has stopped");
        if timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await.is_err() {
            tracing::debug!(target: LOG_TARGET, "not every peer heard the goodbye");
        }
        // who is alive after that is logged by name
        let _ = self.tasks.shutdown(TASK_SHUTDOWN_TIMEOUT).await;
        self.data.stop().await;
    }
}
