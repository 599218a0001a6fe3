//! Per-backend limits: the circuit breaker, and limits on concurrent requests and connections.

use causeway_model::ReasonCode;
use causeway_model::route;
use causeway_policy::route::{
    AdaptiveLimit, Breaker, BreakerOutcome, BreakerPermit, BreakerTransition, CompiledRule,
    RouteBackend,
};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

type LimitCount = causeway_model::BoundedU32<1, 1_000_000>;

/// Why a request is not sent to its backend.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BackendLimitError {
    /// The circuit breaker is open.
    #[error(
        "requests to {backend} failed: the route's circuitBreaker stays open for another {left:?}"
    )]
    CircuitOpen {
        /// The backend.
        backend: String,
        /// Time until it is tried again.
        left: Duration,
    },
    /// The request limit is reached.
    #[error(
        "{max} requests to {backend} are in flight (the route's circuitBreaker.maxRequests), and \
         no more can be queued (maxPendingRequests)"
    )]
    MaxRequests {
        /// The backend.
        backend: String,
        /// The limit.
        max: u32,
    },
    /// The connection limit is reached.
    #[error("{max} connections to {backend} are open (the route's circuitBreaker.maxConnections)")]
    MaxConnections {
        /// The backend.
        backend: String,
        /// The limit.
        max: u32,
    },
    /// The adaptive concurrency limit is reached.
    #[error("{backend} has reached its concurrency limit (the route's adaptiveConcurrency)")]
    ConcurrencyLimit {
        /// The backend.
        backend: String,
    },
}

impl BackendLimitError {
    /// The stable reason for logs, metrics and responses.
    pub(crate) fn reason(&self) -> ReasonCode {
        match self {
            Self::CircuitOpen { .. } => ReasonCode::CircuitOpen,
            Self::MaxRequests { .. } => ReasonCode::MaxRequests,
            Self::MaxConnections { .. } => ReasonCode::MaxConnections,
            Self::ConcurrencyLimit { .. } => ReasonCode::ConcurrencyLimit,
        }
    }
}

/// Enforces the limits of one backend of a rule.
pub(super) struct BackendLimiter {
    backend: String,
    spec: Option<route::CircuitBreaker>,
    state: Mutex<BackendLimiterState>,
    /// Notified when a request ends.
    released: Notify,
}

struct BackendLimiterState {
    breaker: Option<Breaker>,
    limit: Option<AdaptiveLimit>,
    in_flight: u32,
    /// Requests queued for a permit.
    waiting: u32,
    connections: u32,
}

impl BackendLimiter {
    /// Returns `None` if `rule` sets no limits.
    pub(super) fn new(rule: &CompiledRule, backend: &RouteBackend, now: Instant) -> Option<Self> {
        let spec = rule.spec();
        let breaker = spec.circuit_breaker.as_ref().map(|settings| Breaker::new(settings, now));
        let limit = spec.adaptive_concurrency.then(|| AdaptiveLimit::new(now));
        if breaker.is_none() && limit.is_none() {
            return None;
        }
        let state =
            BackendLimiterState { breaker, limit, in_flight: 0, waiting: 0, connections: 0 };
        let backend = format!("{}:{}", backend.service, backend.port);
        let spec = spec.circuit_breaker.clone();
        Some(Self { backend, spec, state: Mutex::new(state), released: Notify::new() })
    }

    /// Whether its settings match `spec`.
    pub(super) fn matches(&self, spec: &route::RouteRule) -> bool {
        self.spec == spec.circuit_breaker
            && self.state.lock().limit.is_some() == spec.adaptive_concurrency
    }

    /// The limit selected by `of`, if configured.
    fn configured_limit(
        &self,
        of: fn(&route::CircuitBreaker) -> Option<LimitCount>,
    ) -> Option<u32> {
        self.spec.as_ref().and_then(of).map(LimitCount::get)
    }

    /// Acquires a request permit. At the limit, waits in the queue unless that is full.
    pub(super) async fn acquire(self: &Arc<Self>) -> Result<BackendPermit, BackendLimitError> {
        let others_wait = self.state.lock().waiting > 0;
        let full =
            match if others_wait { Err(self.max_requests_error()) } else { self.try_acquire() } {
                Err(full @ BackendLimitError::MaxRequests { .. }) => full,
                other => return other,
            };
        let (_waiting, mut is_first) = self.enqueue().ok_or(full)?;
        tracing::debug!(backend = self.backend, "queued: the backend is at maxRequests");
        loop {
            let mut released = pin!(self.released.notified());
            // register before checking, so that no notification is missed
            released.as_mut().enable();
            // a request queued behind others waits to be woken first
            if !std::mem::replace(&mut is_first, true) {
                released.await;
                continue;
            }
            match self.try_acquire() {
                Err(BackendLimitError::MaxRequests { .. }) => released.await,
                Ok(permit) => return Ok(permit),
                Err(closed) => {
                    // pass the unused slot on to the next waiter
                    self.released.notify_one();
                    return Err(closed);
                }
            }
        }
    }

    /// Joins the queue unless it is full. Also returns whether the request is first.
    fn enqueue(self: &Arc<Self>) -> Option<(QueuedRequest, bool)> {
        let max = self.configured_limit(|spec| spec.max_pending_requests)?;
        let mut state = self.state.lock();
        (state.waiting < max).then(|| {
            state.waiting += 1;
            (QueuedRequest(Arc::clone(self)), state.waiting == 1)
        })
    }

    fn max_requests_error(&self) -> BackendLimitError {
        BackendLimitError::MaxRequests {
            backend: self.backend.clone(),
            max: self.configured_limit(|spec| spec.max_requests).unwrap_or(0),
        }
    }

    /// Acquires a permit for an opaque connection.
    pub(super) fn try_acquire_connection(
        self: &Arc<Self>,
    ) -> Result<BackendConnectionPermit, BackendLimitError> {
        let mut state = self.state.lock();
        if let Some(max) = self
            .configured_limit(|spec| spec.max_connections)
            .filter(|max| state.connections >= *max)
        {
            return Err(BackendLimitError::MaxConnections { backend: self.backend.clone(), max });
        }
        state.connections += 1;
        Ok(BackendConnectionPermit(Arc::clone(self)))
    }

    /// Acquires a request permit without waiting.
    pub(super) fn try_acquire(self: &Arc<Self>) -> Result<BackendPermit, BackendLimitError> {
        let now = Instant::now();
        let backend = || self.backend.clone();
        let mut state = self.state.lock();
        if let Some(max) =
            self.configured_limit(|spec| spec.max_requests).filter(|max| state.in_flight >= *max)
        {
            return Err(BackendLimitError::MaxRequests { backend: backend(), max });
        }
        if state.limit.as_mut().is_some_and(|limit| !limit.admit()) {
            return Err(BackendLimitError::ConcurrencyLimit { backend: backend() });
        }
        let pass = match state.breaker.as_mut().map(|breaker| breaker.admit(now)).transpose() {
            Ok(pass) => pass,
            Err(left) => {
                state.limit.iter_mut().for_each(AdaptiveLimit::record_cancel);
                return Err(BackendLimitError::CircuitOpen { backend: backend(), left });
            }
        };
        state.in_flight += 1;
        Ok(BackendPermit { limiter: Arc::clone(self), pass, began: now, recorded: false })
    }
}

/// The outcome of a request, for the backend's breaker and concurrency limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackendOutcome {
    /// It got a successful response.
    Succeeded,
    /// It got an error.
    Failed,
    /// It timed out or was refused because of overload.
    Lost,
}

/// The permit of a request in flight. It affects the backend's status only if an outcome is
/// [recorded](Self::record).
pub(crate) struct BackendPermit {
    limiter: Arc<BackendLimiter>,
    pass: Option<BreakerPermit>,
    began: Instant,
    recorded: bool,
}

impl BackendPermit {
    /// Records the outcome. The request stays in flight until the permit is dropped.
    pub(crate) fn record(&mut self, end: BackendOutcome) {
        let now = Instant::now();
        let mut state = self.limiter.state.lock();
        if let Some(limit) = &mut state.limit {
            if end == BackendOutcome::Lost {
                limit.record_loss(now)
            } else {
                limit.record_response(now - self.began, now)
            }
        }
        let change = state.breaker.as_mut().zip(self.pass).and_then(|(breaker, pass)| {
            let outcome = match end {
                BackendOutcome::Succeeded => BreakerOutcome::Success,
                BackendOutcome::Failed | BackendOutcome::Lost => BreakerOutcome::Failure,
            };
            breaker.record_result(pass, outcome, now)
        });
        self.recorded = true;
        drop(state);
        match change {
            Some(BreakerTransition::Opened) => tracing::warn!(
                backend = self.limiter.backend,
                "circuit breaker opened: too many requests failed"
            ),
            Some(BreakerTransition::Closed) => tracing::info!(
                backend = self.limiter.backend,
                "circuit breaker closed: requests succeed again"
            ),
            None => {}
        }
    }
}

impl Drop for BackendPermit {
    fn drop(&mut self) {
        let mut state = self.limiter.state.lock();
        state.in_flight = state.in_flight.saturating_sub(1);
        if !self.recorded {
            state.limit.iter_mut().for_each(AdaptiveLimit::record_cancel);
            if let Some((breaker, pass)) = state.breaker.as_mut().zip(self.pass) {
                breaker.record_cancel(pass);
            }
        }
        if state.waiting > 0 {
            self.limiter.released.notify_one();
        }
    }
}

/// Counts a request as queued until dropped.
struct QueuedRequest(Arc<BackendLimiter>);

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.waiting = state.waiting.saturating_sub(1);
        // a request on another worker may have queued behind this one although a slot is free
        let most = self.0.configured_limit(|spec| spec.max_requests);
        if state.waiting > 0 && most.is_some_and(|most| state.in_flight < most) {
            self.0.released.notify_one();
        }
    }
}

/// Counts a connection as open until dropped.
pub(crate) struct BackendConnectionPermit(Arc<BackendLimiter>);

impl Drop for BackendConnectionPermit {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.connections = state.connections.saturating_sub(1);
    }
}
