//! Decides when a repeatable call leaves a connection that has become silent.
//!
//! A paused endpoint still has the first copy and runs it later. So a call is sent to the only
//! endpoint again only if that has lost the connection.

use super::attempts::EndpointAttempt;
use super::error::{OpenAttemptError, unresponsive};
use super::lost_endpoint::{has_other_endpoint, wait_lost};
use super::silent_endpoints::SilentEndpoints;
use crate::peer::{PeerConnection, StreamPeer};
use crate::routing::OutboundRoute;
use std::future::pending;

/// An attempt that waits for its peer's reply.
pub(crate) struct PendingAttempt<'a> {
    pub(super) peer: &'a StreamPeer,
    pub(super) attempt: &'a EndpointAttempt,
    pub(super) route: &'a OutboundRoute,
    /// `None` for a call that never waits for a silent endpoint.
    pub(super) silent: Option<&'a SilentEndpoints>,
    /// A request such as DELETE, whose second copy may get another response.
    pub(super) changes_state: bool,
}

impl PendingAttempt<'_> {
    /// Resolves when the call should be sent again.
    pub(super) async fn wait_abandoned(&self) -> OpenAttemptError {
        let Some(sidecar) = self.peer.sidecar() else { return pending().await };
        sidecar.wait_suspect().await;
        let silent = self.silent.filter(|silent| self.changes_state || silent.is_enabled());
        if self.attempt.may_abandon && (silent.is_none() || self.has_alternative(sidecar)) {
            return unresponsive(sidecar);
        }
        let Some(silent) = silent else { return pending().await };
        // boxed, because few calls get here
        Box::pin(async {
            tokio::select! {
                () = wait_lost(self.peer, self.route) => {}
                () = silent.wait_forgotten(sidecar, self.route) => {}
            }
        })
        .await;
        unresponsive(sidecar)
    }

    fn has_alternative(&self, peer: &PeerConnection) -> bool {
        let view = self.route.view.borrow();
        view.as_ref().is_some_and(|view| has_other_endpoint(view, self.route.port, peer))
    }
}
