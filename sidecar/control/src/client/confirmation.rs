//! Asks the gateways whether the configuration is current.
//!
//! A session is one ordered stream, so the response to a repeated registration follows everything
//! that the gateway had to send. Gateways of every release respond to it.

use super::ControlClient;
use super::svid_status::RevokedSvid;
use causeway_transport::Overlay;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long gateways may take to respond to probes.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// How much longer one that does may take, which can include a new session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

impl ControlClient {
    /// Waits until the configuration has all changes made before now, or the SVID turns out to be
    /// revoked. Returns `false` if no gateway tells in time.
    pub async fn confirm_configuration(&self) -> bool {
        let began = Instant::now();
        let requested = &self.shared.sessions.confirmation_requested;
        let mut pending = requested.subscribe();
        requested.send_replace(Some(began));
        let mut revocation = self.shared.identity.status.revocation();
        let key = *self.shared.identity.svid.current().key_hash();
        let deadline = async {
            if timeout(PROBE_TIMEOUT, wait_for_gateway(&self.shared.overlay, began)).await.is_ok() {
                sleep(SESSION_TIMEOUT).await;
            }
        };
        // neither wait can fail: the shared state owns the senders
        let is_confirmed = tokio::select! {
            biased;
            _ = pending.wait_for(Option::is_none) => true,
            _ = revocation.wait_for(|svid| svid.as_ref().is_some_and(|svid| svid.key == key)) => {
                true
            }
            () = deadline => false,
        };
        requested.send_replace(None);
        is_confirmed
    }

    /// The last SVID of this sidecar that was revoked. The trust bundles may not say so, because
    /// gateways refuse a revoked sidecar.
    pub fn revoked_svid(&self) -> Option<RevokedSvid> {
        self.shared.identity.status.revocation().borrow().clone()
    }
}

async fn wait_for_gateway(overlay: &Overlay, since: Instant) {
    while !overlay.gateways().iter().any(|path| path.alive && path.last_answer >= Some(since)) {
        overlay.probe_gateways();
        sleep(PROBE_INTERVAL).await;
    }
}
