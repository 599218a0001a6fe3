//! Idle detection for HTTP connections. A connection is idle only while no request is open, however
//! slow the response.

use super::half_close::HalfCloseGuard;
use super::response::ProxyResponseBody;
use crate::access_log::wait_unchanged;
use bytes::Bytes;
use causeway_http::BodyError;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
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
pub(super) struct OpenRequestGuard(Arc<RequestCounts>);

/// A response body that keeps its request open until dropped.
pub(super) struct TrackedBody {
    body: ProxyResponseBody,
    _open: (OpenRequestGuard, Option<HalfCloseGuard>),
}

impl RequestTracker {
    /// Starts a request.
    pub(super) fn begin(&self) -> OpenRequestGuard {
        self.0.begun.fetch_add(1, Relaxed);
        OpenRequestGuard(Arc::clone(&self.0))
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

impl OpenRequestGuard {
    /// Keeps this guard and `request` alive as long as `body`.
    pub(super) fn attach_to(
        self,
        body: ProxyResponseBody,
        request: Option<HalfCloseGuard>,
    ) -> TrackedBody {
        TrackedBody { body, _open: (self, request) }
    }
}

impl Drop for OpenRequestGuard {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, timeout};

    #[tokio::test(start_paused = true)]
    async fn only_time_without_an_open_request_counts() {
        let (requests, limit) = (RequestTracker::default(), Duration::from_secs(8));
        let open = requests.begin();
        drop(requests.begin());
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
