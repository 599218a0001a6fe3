//! Ends the session of a sidecar that has gone silent, long before QUIC's idle timeout.

use causeway_gateway_state::GatewayState;
use causeway_model::WorkloadId;
use causeway_runtime::clock::next_tick;
use causeway_transport::{Connection, SessionWatchdog};
use std::time::{Duration, Instant};

/// How often a session is checked. All sessions share one wakeup.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Resolves when neither packets nor probes show that `workload` still uses `connection`.
pub(crate) async fn wait(state: &GatewayState, connection: &Connection, workload: WorkloadId) {
    let mut watchdog = SessionWatchdog::new(SessionWatchdog::GATEWAY_TIMEOUT, Instant::now());
    loop {
        // A sidecar that has reconnected still probes, but has abandoned this connection.
        let probed_at = state
            .forwarder
            .last_seen(workload)
            .filter(|_| !state.workloads.is_superseded(workload, connection.stable_id()));
        if watchdog.is_expired(Instant::now(), &connection.stats(), probed_at) {
            return;
        }
        next_tick(CHECK_INTERVAL).await;
    }
}
