//! The span of an admin request, and the debug line for its response.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use causeway_runtime::{InSpan, log_span};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

const MAX_RESOURCE_CHARS: usize = 16;

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Middleware that runs a request in its span.
pub(crate) async fn in_request_span(request: Request, next: Next) -> Response {
    let id = NEXT_ID.fetch_add(1, Relaxed);
    let method = request.method().clone();
    // only the segment after `/v1`, because a token may be pasted in place of a name
    let resource = request.uri().path().split('/').nth(2).unwrap_or_default();
    let resource: String = resource.chars().take(MAX_RESOURCE_CHARS).collect();
    respond(request, next).in_span(move || log_span!("admin", id, %method, resource)).await
}

async fn respond(request: Request, next: Next) -> Response {
    let began = Instant::now();
    let is_read = request.method().is_safe();
    let response = next.run(request).await;
    let status = response.status().as_u16();
    if is_read && response.status().is_success() {
        // controllers and dashboards poll every second
        tracing::trace!(status, took = ?began.elapsed(), "responded");
    } else {
        tracing::debug!(status, took = ?began.elapsed(), "responded");
    }
    response
}
