//! What guards a backend: its circuit breaker, and how many requests and connections may be under way to it.

use causeway_model::route;
use causeway_policy::route::{
    AdaptiveLimit, Breaker, BreakerPermit, BreakerTransition, CompiledRule, RouteBackend,
};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const LOG_TARGET: &str = "causeway_sidecar::routing::gate";

type LimitCount = route::BoundedU32<1, 1_000_000>;

/// Why a request is not sent to its backend.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BackendLimitError {
    /// Too many requests failed.
    #[error(
        "requests to {backend} failed, so that it is left alone for {left:?} more, as circuitBreaker of the route says"
    )]
    CircuitOpen {
        /// Who is left alone.
        backend: String,
        /// For how long.
        left: Duration,
    },
    /// There are as many as the route allows.
    #[error(
        "{max} requests to {backend} are under way, as many as circuitBreaker.maxRequests of the route allows, and no more may wait (maxPendingRequests)"
    )]
    MaxRequests {
        /// Who is asked.
        backend: String,
        /// How many may be.
        max: u32,
    },
    /// There are as many connections as the route allows.
    #[error(
        "{max} connections to {backend} are open, as many as circuitBreaker.maxConnections of the route allows"
    )]
    MaxConnections {
        /// Who is asked.
        backend: String,
        /// How many may be.
        max: u32,
    },
    /// There are as many as it answers without a queue.
    #[error(
        "{backend} has as many requests under way as it answers without a queue (adaptiveConcurrency of the route)"
    )]
    ConcurrencyLimit {
        /// Who is asked.
        backend: String,
    },
}

impl BackendLimitError {
    /// The stable word for logs, metrics and answers.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::CircuitOpen { .. } => "circuit-open",
            Self::MaxRequests { .. } => "max-requests",
            Self::MaxConnections { .. } => "max-connections",
            Self::ConcurrencyLimit { .. } => "concurrency-limit",
        }
    }
}

/// What guards one backend of a rule.
pub(super) struct BackendLimiter {
    backend: String,
    spec: Option<route::CircuitBreaker>,
    state: Mutex<BackendLimiterState>,
    /// A request is over.
    released: Notify,
}

struct BackendLimiterState {
    breaker: Option<Breaker>,
    limit: Option<AdaptiveLimit>,
    in_flight: u32,
    /// Requests that wait until another one is over.
    waiting: u32,
    connections: u32,
}

impl BackendLimiter {
    /// What `rule` says of `backend`, if it says anything.
    pub(super) fn new(rule: &CompiledRule, backend: &RouteBackend, now: Instant) -> Option<Self> {
        let spec = rule.spec();
        let breaker = spec.circuit_breaker.as_ref().map(|settings| Breaker::new(settings, now));
        let limit = spec.adaptive_concurrency.then(|| AdaptiveLimit::new(now));
        if breaker.is_none() && limit.is_none() {
            return None;
        }
        let state = BackendLimiterState { breaker, limit, in_flight: 0, waiting: 0, connections: 0 };
        let backend = format!("{}:{}", backend.service, backend.port);
        let spec = spec.circuit_breaker.clone();
        Some(Self { backend, spec, state: Mutex::new(state), released: Notify::new() })
    }

    /// Whether it does what `spec` says.
    pub(super) fn matches(&self, spec: &route::RouteRule) -> bool {
        self.spec == spec.circuit_breaker && self.state().limit.is_some() == spec.adaptive_concurrency
    }

    fn state(&self) -> MutexGuard<'_, BackendLimiterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the route says of this much of its backend, if it says anything.
    fn configured_limit(&self, of: fn(&route::CircuitBreaker) -> Option<LimitCount>) -> Option<u32> {
        self.spec.as_ref().and_then(of).map(LimitCount::get)
    }

    /// Lets a request pass, if it may. It waits for room if few enough others do.
    pub(super) async fn acquire(self: &Arc<Self>) -> Result<BackendPermit, BackendLimitError> {
        let others_wait = self.state().waiting > 0;
        let max_requests_error =
            match if others_wait { Err(self.max_requests_error()) } else { self.try_acquire() } {
                Err(max_requests_error @ BackendLimitError::MaxRequests { .. }) => max_requests_error,
                other => return other,
            };
        let (_waiting, mut is_first) = self.enqueue().ok_or(max_requests_error)?;
        loop {
            let mut released = pin!(self.released.notified());
            // from now on, not only once it is waited for
            released.as_mut().enable();
            // whoever waits behind others is woken in his turn
            if !std::mem::replace(&mut is_first, true) {
                released.await;
                continue;
            }
            match self.try_acquire() {
                Err(BackendLimitError::MaxRequests { .. }) => released.await,
                Ok(permit) => return Ok(permit),
                Err(closed) => {
                    // the room is still there, for others
                    self.released.notify_one();
                    return Err(closed);
                }
            }
        }
    }

    /// A place among the requests that wait, if there is one, and whether it is the first.
    fn enqueue(self: &Arc<Self>) -> Option<(QueuedRequest, bool)> {
        let configured_limit = self.configured_limit(|spec| spec.max_pending_requests)?;
        let mut state = self.state();
        (state.waiting < configured_limit).then(|| {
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

    /// Lets a connection pass whose requests are not looked at, if it may.
    pub(super) fn try_acquire_connection(
        self: &Arc<Self>,
    ) -> Result<BackendConnectionPermit, BackendLimitError> {
        let mut state = self.state();
        if let Some(max) =
            self.configured_limit(|spec| spec.max_connections).filter(|max| state.connections >= *max)
        {
            return Err(BackendLimitError::MaxConnections { backend: self.backend.clone(), max });
        }
        state.connections += 1;
        Ok(BackendConnectionPermit(Arc::clone(self)))
    }

    /// Lets a request pass, if it may now.
    pub(super) fn try_acquire(self: &Arc<Self>) -> Result<BackendPermit, BackendLimitError> {
        let (now, backend) = (Instant::now(), || self.backend.clone());
        let mut state = self.state();
        if let Some(max) =
            self.configured_limit(|spec| spec.max_requests).filter(|max| state.in_flight >= *max)
        {
            return Err(BackendLimitError::MaxRequests { backend: backend(), max });
        }
        if state.limit.as_mut().is_some_and(|limit| !limit.admit()) {
            return Err(BackendLimitError::ConcurrencyLimit { backend: backend() });
        }
        let try_acquire = match state.breaker.as_mut().map(|breaker| breaker.admit(now)).transpose() {
            Ok(try_acquire) => try_acquire,
            Err(left) => {
                state.limit.iter_mut().for_each(AdaptiveLimit::record_cancel);
                return Err(BackendLimitError::CircuitOpen { backend: backend(), left });
            }
        };
        state.in_flight += 1;
        Ok(BackendPermit { limiter: Arc::clone(self), pass: try_acquire, began: now, recorded: false })
    }
}

/// How a request ended, as its backend is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackendOutcome {
    /// It was answered well.
    Succeeded,
    /// It was answered with an error.
    Failed,
    /// It was not answered in time, or refused for want of room.
    Lost,
}

/// A request that is under way. Unless it is [judged](Self::judge), its end says nothing of the backend.
pub(crate) struct BackendPermit {
    limiter: Arc<BackendLimiter>,
    pass: Option<BreakerPermit>,
    began: Instant,
    recorded: bool,
}

impl BackendPermit {
    /// Says how it ended; it is under way until this is dropped.
    pub(crate) fn record(&mut self, end: BackendOutcome) {
        let now = Instant::now();
        let mut state = self.limiter.state();
        if let Some(limit) = &mut state.limit {
            if end == BackendOutcome::Lost {
                limit.record_loss(now)
            } else {
                limit.record_response(now - self.began, now)
            }
        }
        let change =
            state.breaker.as_mut().zip(self.pass).and_then(|(breaker, pass)| {
                breaker.record_result(pass, end == BackendOutcome::Succeeded, now)
            });
        self.recorded = true;
        drop(state);
        match change {
            Some(BreakerTransition::Opened) => tracing::warn!(
                target: LOG_TARGET,
                backend = self.limiter.backend,
                "too many requests failed, a circuit breaker opened"
            ),
            Some(BreakerTransition::Closed) => tracing::info!(
                target: LOG_TARGET,
                backend = self.limiter.backend,
                "requests succeed again, a circuit breaker closed"
            ),
            None => {}
        }
    }
}

impl Drop for BackendPermit {
    fn drop(&mut self) {
        let mut state = self.limiter.state();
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

/// A request that waits until another one is over.
struct QueuedRequest(Arc<BackendLimiter>);

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.waiting = state.waiting.saturating_sub(1);
    }
}

/// A connection that is open.
pub(crate) struct BackendConnectionPermit(Arc<BackendLimiter>);

impl Drop for BackendConnectionPermit {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.connections = state.connections.saturating_sub(1);
    }
}
