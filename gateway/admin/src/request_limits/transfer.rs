//! Receives and sends bodies while a request holds a slot. A client may be as slow as it likes
//! until another request needs that slot.

use super::pool::RequestSlot;
use crate::error::ApiError;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use causeway_model::ReasonCode;
use futures_util::{StreamExt, stream};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// The slowest transfer that keeps a contended slot, in bytes per second.
const MIN_RATE: f64 = 256.0 * 1024.0;
/// How far a client may fall behind [`MIN_RATE`].
const MAX_LAG: Duration = Duration::from_secs(5);
/// How often a stalled transfer checks for waiting requests.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The most that is handed to a connection at once.
const FRAME_BYTES: usize = 16 * 1024;

/// How far a client is behind [`MIN_RATE`].
#[derive(Default)]
struct TransferLag(Duration);

impl TransferLag {
    /// Waits for the client. Returns `None` if it must give up `slot`.
    async fn wait<T>(&mut self, slot: &RequestSlot, client: impl Future<Output = T>) -> Option<T> {
        let mut client = pin!(client);
        while self.0 < MAX_LAG || !slot.is_contended() {
            let began = Instant::now();
            let result = timeout(CHECK_INTERVAL, &mut client).await;
            self.0 = (self.0 + began.elapsed()).min(2 * MAX_LAG);
            if result.is_ok() {
                return result.ok();
            }
        }
        None
    }

    fn advance(&mut self, bytes: usize) {
        self.0 = self.0.saturating_sub(Duration::from_secs_f64(bytes as f64 / MIN_RATE));
    }
}

/// Reads a body of at most `limit` bytes into one buffer.
pub(super) async fn receive(
    body: Body,
    limit: usize,
    slot: &RequestSlot,
) -> Result<Body, ApiError> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(limit);
    let mut buffer = Vec::with_capacity(announced.min(limit));
    let mut chunks = body.into_data_stream();
    let mut lag = TransferLag::default();
    while let Some(chunk) = lag.wait(slot, chunks.next()).await.ok_or_else(too_slow)? {
        let chunk = chunk.map_err(|error| ApiError::invalid("body", error))?;
        if buffer.len() + chunk.len() > limit {
            return Err(ApiError::too_large(format!(
                "the body exceeds the limit of {limit} bytes: send it in smaller batches"
            )));
        }
        buffer.extend_from_slice(&chunk);
        lag.advance(chunk.len());
    }
    Ok(buffer.into())
}

fn too_slow() -> ApiError {
    let message = format!(
        "the body arrived at less than {MIN_RATE} bytes per second while other requests were \
         waiting: try again, or send smaller batches"
    );
    ApiError::new(StatusCode::REQUEST_TIMEOUT, ReasonCode::TooSlow, message)
}

/// Keeps `slot` until `response` is sent. A task owns the body, because a connection whose client
/// does not read would never drop it.
pub(super) fn send(response: Response, slot: Arc<RequestSlot>) -> Response {
    let (mut parts, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        if length <= FRAME_BYTES as u64 {
            return Response::from_parts(parts, body);
        }
        parts.headers.insert(CONTENT_LENGTH, length.into());
    }
    let (sender, frames) = mpsc::channel(1);
    let task = tokio::spawn(async move { forward(body, &sender, &slot).await });
    let frames = stream::try_unfold((frames, task), |(mut frames, task)| async move {
        match frames.recv().await {
            Some(frame) => Ok(Some((frame, (frames, task)))),
            None => task.await.ok().flatten().map(|()| None).ok_or("the response was aborted"),
        }
    });
    Response::from_parts(parts, Body::from_stream(frames))
}

/// Returns `None` unless all of `body` was passed on.
async fn forward(body: Body, frames: &mpsc::Sender<Bytes>, slot: &RequestSlot) -> Option<()> {
    let mut chunks = body.into_data_stream();
    let mut lag = TransferLag::default();
    while let Some(chunk) = chunks.next().await {
        for frame in chunk.ok()?.chunks(FRAME_BYTES) {
            // A slice would keep the whole chunk alive.
            lag.wait(slot, frames.send(Bytes::copy_from_slice(frame))).await?.ok()?;
            lag.advance(frame.len());
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::super::pool::RequestPool;
    use super::*;
    use tokio::time::sleep;

    /// One byte per second, for a minute.
    fn trickle() -> Body {
        Body::from_stream(stream::iter(0..60).then(|_| async {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, std::io::Error>(" ")
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_fails_only_if_another_request_waits() {
        let pool = RequestPool::new(1, 1);
        let slot = pool.try_acquire("ana").unwrap();
        assert!(receive(trickle(), 100, &slot).await.is_ok());
        let upload = async move { receive(trickle(), 100, &slot).await };
        let began = Instant::now();
        let (upload, _) = tokio::join!(upload, pool.acquire("ben"));
        assert_eq!(upload.unwrap_err().status, StatusCode::REQUEST_TIMEOUT);
        assert!(began.elapsed() < 2 * MAX_LAG);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_response_is_aborted_only_if_another_request_waits() {
        let pool = RequestPool::new(1, 1);
        for is_contended in [false, true] {
            let slot = Arc::new(pool.try_acquire("ana").unwrap());
            let response = send(Response::new(vec![7; 1 << 20].into()), slot);
            sleep(10 * MAX_LAG).await;
            assert!(pool.try_acquire("ben").is_none());
            if is_contended {
                assert!(timeout(MAX_LAG, pool.acquire("ben")).await.is_ok());
            }
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
            assert_eq!(body.ok().map(|body| body.len()), (!is_contended).then_some(1 << 20));
        }
    }
}
