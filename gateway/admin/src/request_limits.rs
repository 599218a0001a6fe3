//! Bounds the memory of all requests together.
//!
//! A request holds a slot of a `pool` from before its body is read until its response is sent.
//! Requests that need much memory have pools with few slots. Viewers have their own pools, so they
//! never delay a change.

mod pool;
mod transfer;
mod worker;

pub(crate) use worker::RequestWorker;

use crate::authorize::AdminPrincipal;
use crate::error::ApiError;
use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::Response;
use causeway_catalog::OperatorRole;
use futures_util::StreamExt;
use pool::{RequestPool, too_many_requests};
use std::sync::Arc;

/// Default limit for request bodies.
pub(crate) const MAX_BODY_BYTES: usize = 64 * 1024;
/// Limit for bodies that list documents, assignments or descriptions.
pub(crate) const MAX_BULK_BODY_BYTES: usize = 16 * 1024 * 1024;
/// The content type of responses that never end.
pub(crate) const WATCH_CONTENT_TYPE: &str = "application/x-ndjson";
/// A buffered response above this size needs a slot for large responses.
const LARGE_RESPONSE_BYTES: u64 = 256 * 1024;
/// Maximum number of watches per credential.
const MAX_WATCHES: usize = 1024;

/// The pools of one admin API.
#[derive(Default)]
pub(crate) struct AdminRequestLimits {
    viewers: RolePools,
    operators: RolePools,
}

struct RolePools {
    ordinary: Arc<RequestPool>,
    large_applies: Arc<RequestPool>,
    /// Separate from applies, which can take longer than assignments stay valid.
    large_platform_updates: Arc<RequestPool>,
    large_responses: Arc<RequestPool>,
    watches: Arc<RequestPool>,
    /// Shared by the ordinary requests. A large one has its own thread.
    threads: Arc<RequestPool>,
}

impl Default for RolePools {
    fn default() -> Self {
        Self {
            ordinary: RequestPool::new(48, 32),
            large_applies: RequestPool::new(1, 1),
            large_platform_updates: RequestPool::new(1, 1),
            large_responses: RequestPool::new(2, 1),
            watches: RequestPool::new(2 * MAX_WATCHES, MAX_WATCHES),
            threads: RequestPool::new(1, 1),
        }
    }
}

/// Middleware that waits for a slot, reads the body, and passes a [`RequestWorker`] to the handler.
pub(crate) async fn limit_requests(
    State(limits): State<Arc<AdminRequestLimits>>,
    Extension(AdminPrincipal { name, role, scope, .. }): Extension<AdminPrincipal>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    // a team must not delay the platform's changes
    let is_privileged = role > OperatorRole::Viewer && !scope.is_limited();
    let pools = if is_privileged { &limits.operators } else { &limits.viewers };
    let (pool, body_limit) = pools.select(&request);
    let is_ordinary = Arc::ptr_eq(pool, &pools.ordinary);
    let mut slot = Arc::new(pool.acquire(&name).await?);
    let (mut parts, body) = request.into_parts();
    let body = transfer::receive(body, body_limit, &slot).await?;
    let threads = if is_ordinary { pools.threads.clone() } else { RequestPool::new(1, 1) };
    let worker = |slot| RequestWorker { threads: threads.clone(), credential: name.clone(), slot };
    let repeatable = (is_ordinary && parts.method.is_safe()).then(|| parts.clone());
    parts.extensions.insert(worker(slot.clone()));
    let mut response = next.clone().run(Request::from_parts(parts, body)).await;
    if response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == WATCH_CONTENT_TYPE) {
        return pools.admit_watch(&name, response);
    }
    if let Some(mut parts) = repeatable
        && response.body().size_hint().lower() > LARGE_RESPONSE_BYTES
    {
        drop(slot);
        if let Some(free) = pools.large_responses.try_acquire(&name) {
            slot = Arc::new(free);
        } else {
            // Waiting requests must hold no memory, so the response is built again.
            drop(response);
            slot = Arc::new(pools.large_responses.acquire(&name).await?);
            parts.extensions.insert(worker(slot.clone()));
            response = next.run(Request::from_parts(parts, Body::empty())).await;
        }
    }
    Ok(transfer::send(response, slot))
}

impl RolePools {
    /// The pool for `request`, and the limit for its body.
    fn select(&self, request: &Request) -> (&Arc<RequestPool>, usize) {
        let is_large = !request.method().is_safe()
            && request.body().size_hint().upper().is_none_or(|len| len > MAX_BODY_BYTES as u64);
        match request.uri().path() {
            "/v1/apply" if is_large => (&self.large_applies, MAX_BULK_BODY_BYTES),
            "/v1/assignments" | "/v1/descriptions" | "/v1/ingresses" if is_large => {
                (&self.large_platform_updates, MAX_BULK_BODY_BYTES)
            }
            "/v1/backup" => (&self.large_responses, MAX_BODY_BYTES),
            _ => (&self.ordinary, MAX_BODY_BYTES),
        }
    }

    fn admit_watch(&self, name: &str, response: Response) -> Result<Response, ApiError> {
        let slot = self.watches.try_acquire(name).ok_or_else(|| {
            too_many_requests(format!(
                "no room for another watch by {name}: a gateway serves {MAX_WATCHES} per \
                 credential and twice that per role; close some, or use another gateway"
            ))
        })?;
        Ok(response.map(|body| {
            Body::from_stream(body.into_data_stream().inspect(move |_| {
                let _held = &slot;
            }))
        }))
    }
}
