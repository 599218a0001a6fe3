//! A limit on concurrent requests that one credential cannot use up.

use crate::error::ApiError;
use axum::http::StatusCode;
use causeway_model::ReasonCode;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of waiting requests per credential and pool.
const MAX_WAITING: usize = 1024;

/// Slots for requests, granted in order. A request first takes a part of its credential's share, so
/// the backlog of one credential never queues ahead of another.
pub(super) struct RequestPool {
    slots: Arc<Semaphore>,
    share: usize,
    shares: Mutex<HashMap<String, Weak<CredentialShare>>>,
    /// Cloned by each request that waits for `slots`.
    waiters: Arc<()>,
}

/// Referenced once by each running or waiting request of a credential.
struct CredentialShare(Arc<Semaphore>);

/// A slot of a [`RequestPool`], released on drop.
pub(super) struct RequestSlot {
    pool: Arc<RequestPool>,
    share: Arc<CredentialShare>,
    _permits: [OwnedSemaphorePermit; 2],
}

impl RequestPool {
    /// A pool with `slots`, of which one credential may hold `share`.
    pub(super) fn new(slots: usize, share: usize) -> Arc<Self> {
        let slots = Arc::new(Semaphore::new(slots));
        Arc::new(Self { slots, share, shares: Mutex::default(), waiters: Arc::default() })
    }

    pub(super) async fn acquire(self: &Arc<Self>, name: &str) -> Result<RequestSlot, ApiError> {
        let share = self.share_of(name);
        if Arc::strong_count(&share) > self.share + MAX_WAITING {
            return Err(too_many_requests(format!(
                "the credential {name} has {MAX_WAITING} requests waiting at this gateway: send \
                 fewer at once"
            )));
        }
        let closed = |error| ApiError::from_reason(ReasonCode::Internal, error);
        let own = share.0.clone().acquire_owned().await.map_err(closed)?;
        let _waiting = self.waiters.clone();
        let slot = self.slots.clone().acquire_owned().await.map_err(closed)?;
        Ok(RequestSlot { pool: self.clone(), share, _permits: [slot, own] })
    }

    pub(super) fn try_acquire(self: &Arc<Self>, name: &str) -> Option<RequestSlot> {
        let share = self.share_of(name);
        let own = share.0.clone().try_acquire_owned().ok()?;
        let slot = self.slots.clone().try_acquire_owned().ok()?;
        Some(RequestSlot { pool: self.clone(), share, _permits: [slot, own] })
    }

    fn share_of(&self, name: &str) -> Arc<CredentialShare> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        shares.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(CredentialShare(Arc::new(Semaphore::new(self.share))));
            shares.retain(|_, share| share.strong_count() > 0);
            shares.insert(name.to_owned(), Arc::downgrade(&share));
            share
        })
    }
}

impl RequestSlot {
    /// Whether another request waits for this slot.
    pub(super) fn is_contended(&self) -> bool {
        Arc::strong_count(&self.share) > self.pool.share
            || (self.pool.slots.available_permits() == 0
                && Arc::strong_count(&self.pool.waiters) > 1)
    }
}

pub(super) fn too_many_requests(message: String) -> ApiError {
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, ReasonCode::TooManyRequests, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_backlog_is_bounded_and_does_not_delay_other_credentials() {
        let pool = RequestPool::new(1, 1);
        let running = pool.try_acquire("ana").unwrap();
        assert!(!running.is_contended());
        let mut backlog: Vec<_> = (0..MAX_WAITING).map(|_| Box::pin(pool.acquire("ana"))).collect();
        assert!(backlog.iter_mut().all(|request| request.now_or_never().is_none()));
        assert!(running.is_contended());
        let refused = pool.acquire("ana").now_or_never().unwrap().err().unwrap();
        assert_eq!(refused.status, StatusCode::TOO_MANY_REQUESTS);
        let mut other = Box::pin(pool.acquire("ben"));
        assert!(other.as_mut().now_or_never().is_none());
        drop(running);
        assert!(backlog.iter_mut().all(|request| request.now_or_never().is_none()));
        let running = other.now_or_never().unwrap().unwrap();
        assert!(running.is_contended());
        drop(backlog);
        assert!(!running.is_contended());
    }
}
