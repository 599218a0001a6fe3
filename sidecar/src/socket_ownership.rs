//! Tracks which process serves the shared sockets during a hot restart.

use causeway_runtime::Tasks;
use std::io;
use tokio::runtime::Handle;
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

    /// Runs the server that `serve` returns, and cancels its token at `end` or when another process
    /// takes over.
    pub(crate) async fn serve_until_released<F: Future>(
        &self,
        end: &CancellationToken,
        serve: impl FnOnce(CancellationToken) -> F,
    ) -> F::Output {
        let stop = end.child_token();
        let mut serving = std::pin::pin!(serve(stop.clone()));
        tokio::select! {
            ended = &mut serving => return ended,
            () = self.released() => stop.cancel(),
        }
        serving.await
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

/// Runs the tasks that serve listening sockets on the first worker.
#[derive(Clone)]
pub(crate) struct ListenerTasks {
    /// The runtime of the first worker.
    pub(crate) data: Handle,
    pub(crate) tasks: Tasks,
    pub(crate) ownership: SocketOwnership,
}

impl ListenerTasks {
    /// Runs `serve` once this process owns the sockets.
    pub(crate) fn spawn(
        &self,
        name: impl Into<String>,
        serve: impl Future<Output = io::Result<()>> + Send + 'static,
    ) {
        let ownership = self.ownership.clone();
        let end = self.tasks.token();
        self.tasks.spawn_on(&self.data, name, async move {
            if ownership.acquired(&end).await { serve.await } else { Ok(()) }
        });
    }
}
