//! The state directory of a running sidecar, and the requests to write it.

use crate::state_dir::StateDir;
use causeway_identity::Svid;
use prometheus_client::metrics::counter::Counter;
use std::sync::Arc;
use tokio::sync::Notify;

/// The state directory, if there is one. `state_saver` waits for the requests.
pub(super) struct Storage {
    pub(super) dir: Option<Arc<StateDir>>,
    changed: Notify,
    urgent: Notify,
    errors: Counter,
}

impl Storage {
    pub(super) fn new(dir: Option<Arc<StateDir>>, errors: Counter) -> Self {
        Self { dir, changed: Notify::new(), urgent: Notify::new(), errors }
    }

    /// Requests a save within seconds.
    pub(super) fn save_later(&self) {
        self.changed.notify_one();
    }

    /// Requests a save of something that a restart must not undo.
    pub(super) fn save_now(&self) {
        self.urgent.notify_one();
    }

    /// Waits for [`Storage::save_later`].
    pub(super) async fn wait_changed(&self) {
        self.changed.notified().await;
    }

    /// Waits for [`Storage::save_now`].
    pub(super) async fn wait_urgent(&self) {
        self.urgent.notified().await;
    }

    /// Saves a renewed SVID. A failure is logged and is not fatal.
    pub(super) async fn save_identity(&self, svid: Arc<Svid>) {
        let Some(dir) = self.dir.clone() else { return };
        let saved = tokio::task::spawn_blocking(move || dir.save_identity(&svid)).await;
        if let Ok(Err(error)) = saved {
            self.errors.inc();
            tracing::warn!(%error, reason = error.reason(), "cannot save the renewed SVID");
        }
    }
}
