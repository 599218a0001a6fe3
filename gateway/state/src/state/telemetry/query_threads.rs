//! Runs queries that read every service away from the threads that serve sessions and Raft.

use std::sync::Arc;
use tokio::sync::Semaphore;

/// A limited number of blocking threads.
pub struct QueryThreads(Arc<Semaphore>);

impl QueryThreads {
    pub(super) fn new(count: usize) -> Self {
        Self(Arc::new(Semaphore::new(count)))
    }

    /// Runs `work` once a thread is free. It keeps the thread even if the caller leaves.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = self.0.clone().acquire_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        match task.await.map_err(|error| error.try_into_panic()) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // the runtime is shutting down
            Err(Err(_)) => std::future::pending().await,
        }
    }
}
