//! The data thread. A single-threaded runtime measured twice the request rate of two threads.

use causeway_runtime::DataRuntime;
use std::io;
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The data thread. Dropping this stops it and all its tasks.
#[derive(Debug)]
pub(super) struct DataThread {
    handle: Handle,
    stop: DropGuard,
    thread: std::thread::JoinHandle<()>,
}

impl DataThread {
    /// Starts the thread.
    pub(super) fn start() -> io::Result<Self> {
        let stop = CancellationToken::new();
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let stopped = stop.clone();
        let thread = DataRuntime::spawn("data", move || async move {
            // the receiver is waiting below
            let _ = sender.send(Handle::current());
            stopped.cancelled().await;
        })?;
        let handle = receiver
            .recv()
            .map_err(|_| io::Error::other("the data thread exited during startup"))?;
        Ok(Self { handle, stop: stop.drop_guard(), thread })
    }

    /// The handle for spawning data path tasks.
    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Runs `make` on the thread. Sockets belong to the runtime that creates them.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        make: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        self.handle.spawn(async move { make() }).await
    }

    /// Stops the thread and waits for it.
    pub(super) async fn stop(self) {
        drop(self.stop);
        let thread = self.thread;
        // a panic was already reported when it happened
        let _ = tokio::task::spawn_blocking(move || thread.join()).await;
    }
}
