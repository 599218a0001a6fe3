//! Collects and limits the body of a request.

use crate::local_response::LocalResponse;
use bytes::Bytes;
use causeway_http::{AppBody, AppError, content_length, is_grpc};
use causeway_model::ReasonCode;
use http::header::{EXPECT, UPGRADE};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio::time::timeout_at;

/// Reads `body`, and replaces it with a copy. `None` if it has more than `limit` bytes.
pub(super) async fn copy_body(
    body: &mut AppBody,
    limit: usize,
) -> Result<Option<Bytes>, LocalResponse> {
    let mut data = Vec::new();
    let mut trailers = None;
    while let Some(frame) = body.frame().await {
        match frame.map_err(|error| body_failure(&error))?.into_data() {
            Ok(more) if data.len() + more.len() <= limit => data.extend_from_slice(&more),
            Ok(_) => return Ok(None),
            Err(frame) => trailers = frame.into_trailers().ok().map(Ok),
        }
    }
    let data = Bytes::from(data);
    let copy = Full::new(data.clone()).map_err(|never| match never {});
    *body = match trailers {
        Some(trailers) => copy.with_trailers(std::future::ready(Some(trailers))).boxed(),
        None => copy.boxed(),
    };
    Ok(Some(data))
}

fn body_failure(error: &AppError) -> LocalResponse {
    match error {
        AppError::Http1(error) if error.kind() == io::ErrorKind::TimedOut => {
            LocalResponse::new(ReasonCode::HeaderTimeout, error)
        }
        _ => LocalResponse::new(ReasonCode::BadRequest, &format!("invalid request body: {error}")),
    }
}

/// Whether `request` states a length of at most `limit`, and its client needs no answer before it
/// sends the body. One without a length may be a stream in both directions.
pub(super) fn has_small_body(request: &Request<AppBody>, limit: u32) -> bool {
    let headers = request.headers();
    !request.body().is_end_stream()
        && content_length(headers).is_some_and(|length| (1..=limit.into()).contains(&length))
        && !(headers.contains_key(EXPECT) || headers.contains_key(UPGRADE) || is_grpc(headers))
}

/// Waits for the whole of a [small](has_small_body) `body`, so that the application does not.
pub(super) async fn collect_body(
    body: &mut AppBody,
    deadline: Option<Instant>,
) -> Result<(), LocalResponse> {
    // both HTTP versions enforce the stated length
    let copy = copy_body(body, usize::MAX);
    let Some(deadline) = deadline else { return copy.await.map(drop) };
    let text = "the request's timeout expired before its body had arrived";
    let late = |_| LocalResponse::new(ReasonCode::RequestTimeout, &text);
    timeout_at(deadline.into(), copy).await.map_err(late)?.map(drop)
}

/// A route's `maxBodyBytes`, for a body without a stated length.
pub(super) struct BodyLimit {
    bytes: u64,
    is_exceeded: Arc<AtomicBool>,
}

impl BodyLimit {
    /// Refuses a request that states a length above `bytes`. Otherwise makes its `body` fail there.
    pub(super) fn apply(
        bytes: u64,
        headers: &HeaderMap,
        body: &mut AppBody,
    ) -> Result<Option<Self>, LocalResponse> {
        match content_length(headers) {
            Some(length) if length > bytes => return Err(too_large(bytes)),
            None if !body.is_end_stream() => {}
            _ => return Ok(None),
        }
        let is_exceeded = Arc::<AtomicBool>::default();
        let limited = LimitedBody {
            body: std::mem::take(body),
            left: bytes,
            is_exceeded: Arc::clone(&is_exceeded),
        };
        *body = limited.boxed();
        Ok(Some(Self { bytes, is_exceeded }))
    }

    /// The response, if the body has exceeded the limit.
    pub(super) fn refusal(&self) -> Option<LocalResponse> {
        self.is_exceeded.load(Relaxed).then(|| too_large(self.bytes))
    }
}

fn too_large(bytes: u64) -> LocalResponse {
    let text = format!("the body has more than {bytes} bytes, which is the route's maxBodyBytes");
    LocalResponse::new(ReasonCode::BodyTooLarge, &text)
}

struct LimitedBody {
    body: AppBody,
    left: u64,
    is_exceeded: Arc<AtomicBool>,
}

impl Body for LimitedBody {
    type Data = Bytes;
    type Error = AppError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AppError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            let Some(left) = self.left.checked_sub(data.len() as u64) else {
                self.is_exceeded.store(true, Relaxed);
                return Poll::Ready(Some(Err(io::Error::other("it exceeds maxBodyBytes").into())));
            };
            self.left = left;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        !self.is_exceeded.load(Relaxed) && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
