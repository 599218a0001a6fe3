//! Tracks which process serves the shared sockets during a hot restart.

use tokio_util::sync::CancellationToken;

/// Whether this process serves the sockets. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct SocketOwnership {
    /// Set once this process has taken ownership.
    acquired: CancellationToken,
    /// Set once another process has taken over.
    released: CancellationToken,
}

impl SocketOwnership {
    /// Ownership starts immediately if the process is `alone`.
    pub(crate) fn new(alone: bool) -> Self {
        let ownership = Self::default();
        if alone {
            ownership.acquire();
        }
        ownership
    }

    /// Takes ownership.
    pub(crate) fn acquire(&self) {
        self.acquired.cancel();
    }

    /// Hands ownership to another process.
    pub(crate) fn release(&self) {
        self.released.cancel();
    }

    /// Resolves once this process owns the sockets, which is immediately outside a hot restart.
    /// Returns `false` if `end` comes first.
    pub(crate) async fn acquired(&self, end: &CancellationToken) -> bool {
        tokio::select! {
            () = self.acquired.cancelled() => true,
            () = end.cancelled() => false,
        }
    }

    /// Whether another process has taken over.
    pub(crate) fn is_released(&self) -> bool {
        self.released.is_cancelled()
    }

    /// Resolves when another process has taken over.
    pub(crate) async fn released(&self) {
        self.released.cancelled().await;
    }
}
