//! Connections go on at once when a gateway answers again after none did.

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
            // the overlay has the sender, and the endpoint has the overlay: this cannot fail
            _ = any_alive.wait_for(|alive| *alive) => {}
        }
        // the first gateway that answers ends no outage
        if std::mem::replace(&mut outage, true) {
            endpoint.wake_connections();
        }
        tokio::select! {
            () = token.cancelled() => return,
            _ = any_alive.wait_for(|alive| !*alive) => {}
        }
    }
}
