//! Asks the gateways whether the configuration is current.
//!
//! A session is one ordered stream, so the response to a repeated registration follows everything
//! that the gateway had to send. Gateways of every release respond to it.

use super::ControlClient;
use super::svid_status::RevokedSvid;
use causeway_transport::{Overlay, PacketSource};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Timeouts count these steps, so that they last longer while this process is short of CPU.
const STEP: Duration = Duration::from_millis(20);
/// How long gateways may stay silent.
const SILENT_STEPS: u32 = 15;
/// How long a confirmation may take, which can include a new session.
const MAX_STEPS: u32 = 115;

impl ControlClient {
    /// Waits until the configuration has all changes made before now, or the SVID turns out to be
    /// revoked. Returns `false` if no gateway tells in time.
    pub async fn confirm_configuration(&self) -> bool {
        let requested = &self.shared.sessions.confirmation_requested;
        let mut pending = requested.subscribe();
        requested.send_replace(Some(Instant::now()));
        let mut revocation = self.shared.identity.status.revocation();
        let key = *self.shared.identity.svid.current().key_hash();
        // neither wait can fail: the shared state owns the senders
        let is_confirmed = tokio::select! {
            biased;
            _ = pending.wait_for(Option::is_none) => true,
            _ = revocation.wait_for(|svid| svid.as_ref().is_some_and(|svid| svid.key == key)) => {
                true
            }
            () = probe_until_timeout(&self.shared.overlay) => false,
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

async fn probe_until_timeout(overlay: &Overlay) {
    for step in 0..MAX_STEPS {
        let is_silent = overlay.is_silent(PacketSource::Gateways);
        if is_silent && step >= SILENT_STEPS {
            return;
        }
        if is_silent || !overlay.has_live_gateway() {
            overlay.probe_gateways();
        }
        sleep(STEP).await;
    }
}
