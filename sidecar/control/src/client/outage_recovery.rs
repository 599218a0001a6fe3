//! Resumes connections immediately after a failover, or after an outage of all gateways.

use causeway_transport::{Overlay, OverlayEndpoint};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// The average time between wakeups for failovers, so that a flapping path costs little.
const FAILOVER_INTERVAL: Duration = Duration::from_millis(500);
/// How many of them may come at once: each thread of each gateway reports its own.
const FAILOVER_BURST: u32 = 6;

/// Wakes the connections of `endpoint` whenever their packets can pass again, until `token` is
/// cancelled.
pub(super) async fn run(endpoint: OverlayEndpoint, overlay: Overlay, token: CancellationToken) {
    tokio::select! {
        () = token.cancelled() => {}
        never = after_outages(&endpoint, &overlay) => match never {},
        never = after_failovers(&endpoint, &overlay) => match never {},
    }
}

async fn after_outages(endpoint: &OverlayEndpoint, overlay: &Overlay) -> ! {
    let mut any_alive = overlay.any_alive();
    // these waits cannot fail, because the overlay owns the sender
    let _ = any_alive.wait_for(|alive| *alive).await;
    loop {
        let _ = any_alive.wait_for(|alive| !*alive).await;
        let _ = any_alive.wait_for(|alive| *alive).await;
        endpoint.wake_connections();
    }
}

async fn after_failovers(endpoint: &OverlayEndpoint, overlay: &Overlay) -> ! {
    let mut failovers = overlay.failovers();
    let mut paid_until = Instant::now();
    loop {
        // cannot fail: the overlay owns the sender
        let _ = failovers.changed().await;
        endpoint.wake_connections();
        paid_until = paid_until.max(Instant::now()) + FAILOVER_INTERVAL;
        if let Some(next) = paid_until.checked_sub(FAILOVER_INTERVAL * FAILOVER_BURST) {
            sleep_until(next).await;
        }
    }
}
