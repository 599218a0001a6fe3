//! Decodes and encodes for a request, away from the threads that serve Raft and probes.

use super::pool::{RequestPool, RequestSlot};
use crate::error::ApiError;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use causeway_model::ReasonCode;
use causeway_runtime::logs::{current_span, enter_span};
use causeway_runtime::memory::trim;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Approximate size of the parts in which a list is encoded.
const CHUNK_BYTES: usize = 64 * 1024;
/// Shorter work cannot have allocated enough to be worth a trim.
const TRIM_AFTER: Duration = Duration::from_millis(20);

/// A request's access to a blocking thread.
#[derive(Clone)]
pub(crate) struct RequestWorker {
    pub(super) threads: Arc<RequestPool>,
    pub(super) credential: String,
    /// Held until the work ends, even if the client has left.
    pub(super) slot: Arc<RequestSlot>,
}

impl RequestWorker {
    /// A worker that waits for no other.
    #[cfg(test)]
    pub(crate) fn unshared() -> Self {
        let slot = Arc::new(RequestPool::new(1, 1).try_acquire("test").unwrap());
        Self { threads: RequestPool::new(1, 1), credential: "test".into(), slot }
    }

    /// Runs `work` when it is this request's turn.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let slots = (self.threads.acquire(&self.credential).await?, self.slot.clone());
        let span = current_span();
        let task = tokio::task::spawn_blocking(move || {
            let _span = enter_span(&span);
            let began = Instant::now();
            let result = work();
            if began.elapsed() >= TRIM_AFTER {
                // The next work may run on another thread, which cannot reuse this one's memory.
                trim();
            }
            drop(slots);
            result
        });
        task.await.map_err(|error| ApiError::from_reason(ReasonCode::Internal, error))
    }

    /// Responds with `object`, whose empty list `field` is filled from `items` as the client reads.
    pub(crate) async fn respond_with_list<T: Serialize>(
        self,
        object: impl Serialize,
        field: &str,
        items: impl Iterator<Item = T> + Send + 'static,
    ) -> Result<Response, ApiError> {
        let internal = |error| ApiError::from_reason(ReasonCode::Internal, error);
        let mut head = serde_json::to_string(&object).map_err(internal)?;
        let opening = format!("\"{field}\":[");
        let at = head
            .find(&opening)
            .ok_or_else(|| ApiError::from_reason(ReasonCode::Internal, field))?;
        let tail = head.split_off(at + opening.len());
        let items = items.enumerate().map(move |(index, item)| {
            let mut json = if index == 0 { Vec::new() } else { vec![b','] };
            serde_json::to_writer(&mut json, &item).map(|()| json).map_err(internal)
        });
        let parts = [Ok(head.into_bytes())].into_iter().chain(items).chain([Ok(tail.into_bytes())]);
        let body = self.encode(Box::new(parts)).await?;
        Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
    }

    async fn encode(self, parts: EncodedParts) -> Result<Body, ApiError> {
        let (first, rest) = self.run(|| next_chunk(parts)).await??;
        if rest.is_none() {
            return Ok(first.into());
        }
        let rest = stream::try_unfold((self, rest), |(worker, rest)| async move {
            let Some(parts) = rest else { return Ok(None) };
            match worker.run(|| next_chunk(parts)).await.flatten() {
                Ok((chunk, rest)) => Ok(Some((chunk, (worker, rest)))),
                Err(error) => Err(error.problem.message),
            }
        });
        Ok(Body::from_stream(stream::iter([Ok(first)]).chain(rest)))
    }
}

type EncodedParts = Box<dyn Iterator<Item = Result<Vec<u8>, ApiError>> + Send>;

/// Returns a chunk, and the remaining parts if there may be any.
fn next_chunk(mut parts: EncodedParts) -> Result<(Vec<u8>, Option<EncodedParts>), ApiError> {
    let mut chunk = Vec::new();
    while chunk.len() < CHUNK_BYTES {
        let Some(part) = parts.next() else { return Ok((chunk, None)) };
        chunk.extend_from_slice(&part?);
    }
    Ok((chunk, Some(parts)))
}
