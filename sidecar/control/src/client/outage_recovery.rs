//! Resumes connections immediately after an outage of all gateways.

use causeway_transport::OverlayEndpoint;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Wakes the connections of `endpoint` at the end of each outage, until `token` is cancelled.
pub(super) async fn run(
    endpoint: OverlayEndpoint,
    mut any_alive: watch::Receiver<bool>,
    token: CancellationToken,
) {
    let mut outage = false;
    loop {
        tokio::select! {
            () = token.cancelled() => return,
            // cannot fail: the endpoint owns the overlay, which owns the sender
            _ = any_alive.wait_for(|alive| *alive) => {}
        }
        // the first response after startup does not end an outage
        if std::mem::replace(&mut outage, true) {
            endpoint.wake_connections();
        }
        tokio::select! {
            () = token.cancelled() => return,
            _ = any_alive.wait_for(|alive| !*alive) => {}
        }
    }
}
