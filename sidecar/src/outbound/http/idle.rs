//! Idle detection for HTTP connections. A connection is idle only while no request is open, however
//! slow the response.

use super::client_connection::{ClientConnection, ClientRequestGuard};
use crate::access_log::wait_unchanged;
use crate::ingress::ClientPermit;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

#[derive(Debug, Default)]
struct RequestCounts {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// Counts the requests of one connection.
#[derive(Debug, Default)]
pub(super) struct RequestTracker(Arc<RequestCounts>);

/// Counts a request as open until dropped.
#[derive(Debug)]
pub(super) struct OpenRequestGuard {
    counts: Arc<RequestCounts>,
    _connection: Option<ClientRequestGuard>,
    /// Counts it toward the limits of an ingress.
    pub(super) permit: Option<Box<ClientPermit>>,
}

impl RequestTracker {
    /// Starts a request.
    pub(super) fn begin(&self, connection: Option<&ClientConnection>) -> OpenRequestGuard {
        self.0.begun.fetch_add(1, Relaxed);
        let _connection = connection.map(ClientConnection::request);
        OpenRequestGuard { counts: Arc::clone(&self.0), _connection, permit: None }
    }

    /// Resolves once no request has been open for `limit`, up to an eighth of it late. Zero
    /// disables it.
    pub(super) async fn idle(&self, limit: Duration) {
        let counts = || (self.0.begun.load(Relaxed), self.0.ended.load(Relaxed));
        loop {
            wait_unchanged(limit, counts).await;
            let (begun, ended) = counts();
            if begun == ended {
                return;
            }
        }
    }
}

impl Drop for OpenRequestGuard {
    fn drop(&mut self) {
        self.counts.ended.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, timeout};

    #[tokio::test(start_paused = true)]
    async fn only_time_without_an_open_request_counts() {
        let requests = RequestTracker::default();
        let limit = Duration::from_secs(8);
        let open = requests.begin(None);
        drop(requests.begin(None));
        assert!(timeout(10 * limit, requests.idle(limit)).await.is_err());
        let mut idle = std::pin::pin!(requests.idle(limit));
        assert!(timeout(limit / 2, &mut idle).await.is_err());
        drop(open);
        let began = Instant::now();
        idle.await;
        let took = began.elapsed();
        assert!(took >= limit && took <= 2 * limit, "{took:?}");
    }
}
