//! Since when no request is open on a connection of the application: only then is it idle, however long an answer takes.

use super::half_close::HalfCloseGuard;
use super::response_body::ProxyResponseBody;
use crate::access_log::wait_unchanged;
use bytes::Bytes;
use causeway_http::BodyError;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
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

/// A request that is open while this lives.
#[derive(Debug)]
pub(super) struct OpenRequestGuard(Arc<RequestCounts>);

/// An answer, with whose end its request ends.
pub(super) struct TrackedBody {
    body: ProxyResponseBody,
    _open: (OpenRequestGuard, Option<HalfCloseGuard>),
}

impl RequestTracker {
    /// One that begins now.
    pub(super) fn begin(&self) -> OpenRequestGuard {
        self.0.begun.fetch_add(1, Relaxed);
        OpenRequestGuard(Arc::clone(&self.0))
    }

    /// Resolves when none was open for `limit`, or up to an eighth of that longer; never if it is zero.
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
    /// `answer`, until whose end it is open, and `request` is.
    pub(super) fn attach_to(self, body: ProxyResponseBody, request: Option<HalfCloseGuard>) -> TrackedBody {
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
