//! Ends the session of a sidecar that has gone silent, long before QUIC's idle timeout.

use causeway_gateway_state::GatewayState;
use causeway_model::WorkloadId;
use causeway_runtime::clock::next_tick;
use causeway_transport::{Connection, SessionWatchdog};
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

/// How often a session is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// Checks share the gateway's other wakeups, but are spread over them.
const TICK: Duration = Duration::from_millis(250);

/// Resolves when neither packets nor probes show that `workload` still uses `connection`.
pub(crate) async fn wait(state: &GatewayState, connection: &Connection, workload: WorkloadId) {
    let mut watchdog = SessionWatchdog::new(SessionWatchdog::GATEWAY_TIMEOUT, Instant::now());
    next_tick(TICK).await;
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        checks.tick().await;
        // A sidecar that has reconnected still probes, but has abandoned this connection.
        let probed_at = match state.forwarder.last_seen(workload) {
            Some(at) if !state.workloads.is_superseded(workload, connection.stable_id()) => {
                Some(at)
            }
            _ => None,
        };
        if watchdog.is_expired(Instant::now(), &connection.stats(), probed_at) {
            return;
        }
    }
}
