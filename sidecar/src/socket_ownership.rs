//! Whose turn it is to do the work, where one process hands its sockets over to the next.

use tokio_util::sync::CancellationToken;

/// Whether this process does the work. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SocketOwnership {
    /// Nobody does it besides.
    acquired: CancellationToken,
    /// Another one does it now.
    released: CancellationToken,
}

impl SocketOwnership {
    /// Of a process that is the only one, or not yet.
    pub(crate) fn new(alone: bool) -> Self {
        let ownership = Self::default();
        if alone {
            ownership.acquire();
        }
        ownership
    }

    /// From now on it is this process'.
    pub(crate) fn acquire(&self) {
        self.acquired.cancel();
    }

    /// From now on it is another one's.
    pub(crate) fn release(&self) {
        self.released.cancel();
    }

    /// Resolves when nobody else accepts from the sockets any more: at once, unless they are taken over. `false` if `end` came first.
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
