//! Per-rule state kept between requests. A rule change resets only the affected parts.

use super::backend_limits::BackendLimiter;
use causeway_model::{SpiffeId, route};
use causeway_policy::route::{
    ClientLimiter, CompiledRule, RateLimiter, RetryBudget, RouteBackend, golden_ratio_sequence,
};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// State together with the settings it was created for.
pub(super) struct SpecBoundState<S, T> {
    spec: S,
    state: Arc<Mutex<T>>,
}

impl<S: PartialEq, T> SpecBoundState<S, T> {
    /// Reuses the `old` state if `spec` is unchanged, and calls `make` otherwise.
    pub(super) fn new(spec: S, old: Option<&Self>, make: impl FnOnce(&S) -> T) -> Self {
        let state = match old.filter(|old| old.spec == spec) {
            Some(old) => Arc::clone(&old.state),
            None => Arc::new(Mutex::new(make(&spec))),
        };
        Self { spec, state }
    }

    pub(super) fn get(&self) -> MutexGuard<'_, T> {
        self.state.lock()
    }
}

/// The state of one rule.
pub(super) struct RuleState {
    /// The rule that it was created for.
    pub(super) rule: Arc<CompiledRule>,
    /// Request counter with a random start.
    count: AtomicU64,
    limiter: Option<SpecBoundState<route::RateLimit, RateLimiter>>,
    /// Replaces `limiter` for the clients of an ingress.
    by_address: Option<SpecBoundState<route::RateLimit, ClientLimiter>>,
    budget: Option<SpecBoundState<route::RetryBudgetSpec, RetryBudget>>,
    /// The hedging budget.
    hedges: Option<SpecBoundState<route::RetryBudgetSpec, RetryBudget>>,
    backend_limiters: BTreeMap<RouteBackend, Arc<BackendLimiter>>,
}

impl RuleState {
    /// Creates the state for `rule`, reusing the unchanged parts of `old`.
    pub(super) fn new(rule: &Arc<CompiledRule>, old: Option<&Self>, now: Instant) -> Self {
        let spec = rule.spec();
        let shared_limit = if spec.has_per_client_limit() { None } else { spec.rate_limit };
        let limiter = shared_limit.map(|limit| {
            SpecBoundState::new(limit, old.and_then(|old| old.limiter.as_ref()), |limit| {
                RateLimiter::new(*limit)
            })
        });
        let by_address = spec.rate_limit.filter(|limit| limit.per_address).map(|limit| {
            SpecBoundState::new(limit, old.and_then(|old| old.by_address.as_ref()), |limit| {
                ClientLimiter::new(*limit)
            })
        });
        let kept =
            |budget, old| SpecBoundState::new(budget, old, |budget| RetryBudget::new(*budget, now));
        let budget = spec.retry.as_ref();
        let budget =
            budget.map(|retry| kept(retry.budget, old.and_then(|old| old.budget.as_ref())));
        let hedges =
            spec.hedge.map(|hedge| kept(hedge.budget, old.and_then(|old| old.hedges.as_ref())));
        let backend_limiter = |backend: &RouteBackend| {
            let cached = old
                .and_then(|old| old.backend_limiters.get(backend))
                .filter(|backend_limiter| backend_limiter.matches(spec))
                .cloned();
            Some((
                backend.clone(),
                cached.or_else(|| BackendLimiter::new(rule, backend, now).map(Arc::new))?,
            ))
        };
        let count = old.map_or_else(rand::random, |old| old.count.load(Relaxed));
        Self {
            rule: Arc::clone(rule),
            count: AtomicU64::new(count),
            limiter,
            by_address,
            budget,
            hedges,
            backend_limiters: rule.backends().filter_map(backend_limiter).collect(),
        }
    }

    /// The next number of an evenly distributed sequence from 0 to 1, for traffic splitting.
    pub(super) fn draw(&self) -> f64 {
        golden_ratio_sequence(self.count.fetch_add(1, Relaxed))
    }

    /// Applies the rate limit. The error is the time until a request is allowed.
    pub(super) fn admit(&self, client: Option<IpAddr>) -> Result<(), Duration> {
        if let Some((limiter, ip)) = self.by_address.as_ref().zip(client) {
            return limiter
                .get()
                .try_acquire(&SpiffeId::unauthenticated(client_network(ip)), Instant::now());
        }
        // the clock is read under the lock, so that the times of all workers are in order
        self.limiter.as_ref().map_or(Ok(()), |limiter| limiter.get().try_acquire(Instant::now()))
    }

    /// Records a request's first attempt in the retry and hedging budgets.
    pub(super) fn record_request(&self, now: Instant) {
        for budget in self.budget.iter().chain(&self.hedges) {
            budget.get().record_request(now);
        }
    }

    /// Takes one hedge from the budget, if available.
    pub(super) fn may_hedge(&self, now: Instant) -> bool {
        self.hedges.as_ref().is_some_and(|budget| budget.get().try_acquire(now))
    }

    /// The retry budget.
    pub(super) fn budget(&self) -> Option<MutexGuard<'_, RetryBudget>> {
        self.budget.as_ref().map(SpecBoundState::get)
    }

    /// The limiter of `backend`, if any.
    pub(super) fn backend_limiter(&self, backend: &RouteBackend) -> Option<Arc<BackendLimiter>> {
        self.backend_limiters.get(backend).cloned()
    }
}

/// What counts as one client: an IPv4 address, or an IPv6 /64 network.
pub(crate) fn client_network(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}
