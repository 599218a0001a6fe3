//! What is remembered of a rule between requests. A change of the rule forgets only what it is about.

use super::backend_limits::BackendLimiter;
use causeway_model::route;
use causeway_policy::route::{CompiledRule, RateLimiter, RetryBudget, RouteBackend, golden_ratio_sequence};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A machine with what it was made for.
pub(super) struct SpecBoundState<S, T> {
    spec: S,
    state: Arc<Mutex<T>>,
}

impl<S: PartialEq, T> SpecBoundState<S, T> {
    /// The machine for `spec`: the `old` one, if it was made for the same.
    pub(super) fn new(spec: S, old: Option<&Self>, make: impl FnOnce(&S) -> T) -> Self {
        let state = match old.filter(|old| old.spec == spec) {
            Some(old) => Arc::clone(&old.state),
            None => Arc::new(Mutex::new(make(&spec))),
        };
        Self { spec, state }
    }

    pub(super) fn get(&self) -> MutexGuard<'_, T> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What is remembered of a rule.
pub(super) struct RuleState {
    /// Its requests, from a random number on.
    count: AtomicU64,
    limiter: Option<SpecBoundState<route::RateLimit, RateLimiter>>,
    budget: Option<SpecBoundState<route::RetryBudgetSpec, RetryBudget>>,
    /// How much may be asked of two endpoints at once.
    hedges: Option<SpecBoundState<route::RetryBudgetSpec, RetryBudget>>,
    backend_limiters: BTreeMap<RouteBackend, Arc<BackendLimiter>>,
}

impl RuleState {
    /// Of `rule`, which was `old`.
    pub(super) fn new(rule: &CompiledRule, old: Option<&Self>, now: Instant) -> Self {
        let spec = rule.spec();
        let limiter = spec.rate_limit.filter(|_| !spec.has_per_client_limit()).map(|limit| {
            SpecBoundState::new(limit, old.and_then(|old| old.limiter.as_ref()), |limit| {
                RateLimiter::new(*limit)
            })
        });
        let kept = |budget, old| SpecBoundState::new(budget, old, |budget| RetryBudget::new(*budget, now));
        let budget = spec.retry.as_ref();
        let budget = budget.map(|retry| kept(retry.budget, old.and_then(|old| old.budget.as_ref())));
        let hedges = spec.hedge.map(|hedge| kept(hedge.budget, old.and_then(|old| old.hedges.as_ref())));
        let backend_limiter = |backend: &RouteBackend| {
            let known = old
                .and_then(|old| old.backend_limiters.get(backend))
                .filter(|backend_limiter| backend_limiter.matches(spec))
                .cloned();
            Some((backend.clone(), known.or_else(|| BackendLimiter::new(rule, backend, now).map(Arc::new))?))
        };
        let count = old.map_or_else(rand::random, |old| old.count.load(Relaxed));
        Self {
            count: AtomicU64::new(count),
            limiter,
            budget,
            hedges,
            backend_limiters: rule.backends().filter_map(backend_limiter).collect(),
        }
    }

    /// A number from 0 to 1 for the next request, by which they are split evenly.
    pub(super) fn draw(&self) -> f64 {
        golden_ratio_sequence(self.count.fetch_add(1, Relaxed))
    }

    /// Lets a request pass, or says how long until one may.
    pub(super) fn admit(&self, now: Instant) -> Result<(), Duration> {
        self.limiter.as_ref().map_or(Ok(()), |limiter| limiter.get().try_acquire(now))
    }

    /// A request is sent for the first time.
    pub(super) fn record_request(&self, now: Instant) {
        for budget in self.budget.iter().chain(&self.hedges) {
            budget.get().record_request(now);
        }
    }

    /// Whether another endpoint may be asked, too. If it may, it counts.
    pub(super) fn may_hedge(&self, now: Instant) -> bool {
        self.hedges.as_ref().is_some_and(|budget| budget.get().try_acquire(now))
    }

    /// How much may be tried again.
    pub(super) fn budget(&self) -> Option<MutexGuard<'_, RetryBudget>> {
        self.budget.as_ref().map(SpecBoundState::get)
    }

    /// What guards `backend`, if anything does.
    pub(super) fn backend_limiter(&self, backend: &RouteBackend) -> Option<Arc<BackendLimiter>> {
        self.backend_limiters.get(backend).cloned()
    }
}
