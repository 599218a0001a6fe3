//! The compiled routes and rule state of one service port.

use super::SubscribeFn;
use super::backend_limits::{
    BackendConnectionPermit, BackendLimitError, BackendLimiter, BackendPermit,
};
use super::destination::OutboundRoute;
use super::rule_state::RuleState;
use crate::names::{ServiceWatch, SubscribedService};
use causeway_control::CachedRoute;
use causeway_model::route::RetryPolicy;
use causeway_model::{PortKey, RequestPathError, ServiceName, VipName};
use causeway_policy::route::{
    AttemptFailure, Deadline, FailedAttempt, MatchedRoute, RouteBackend, RouteSource, RouteTable,
    RuleId, is_safe_to_repeat, retry_delay,
};
use http::{Method, request};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The routes for one port of a service.
pub(crate) struct PortRouteTable {
    cached: Arc<Vec<CachedRoute>>,
    routes: RouteTable,
    rules: BTreeMap<RuleId, Arc<RuleState>>,
    /// Subscriptions to backends other than the service itself.
    other_backends: BTreeMap<RouteBackend, Arc<SubscribedService>>,
}

/// A request's matched rule and backend state.
pub(crate) struct RoutedRequest {
    pub(crate) matched: MatchedRoute,
    /// The request deadline.
    pub(crate) deadline: Deadline,
    /// The session affinity hash.
    pub(crate) session: Option<u64>,
    /// The destinations of its mirrors.
    pub(crate) mirrors: Vec<OutboundRoute>,
    state: Arc<RuleState>,
    limiter: Option<Arc<BackendLimiter>>,
}

impl PortRouteTable {
    /// Compiles `cached` for a service port, reusing unchanged state from `before`.
    pub(super) fn new(
        service: &ServiceName,
        port: u16,
        cached: Arc<Vec<CachedRoute>>,
        before: Option<&Self>,
        subscribe: &SubscribeFn,
    ) -> Self {
        let routes = compile(service, port, &cached, before.map(|before| &before.routes));
        let (mut rules, mut other_backends) = (BTreeMap::new(), BTreeMap::new());
        for rule in routes.rules() {
            rules.entry(rule.id().clone()).or_insert_with(|| {
                let old = before.and_then(|before| before.rules.get(rule.id()));
                Arc::new(RuleState::new(rule, old.map(AsRef::as_ref), Instant::now()))
            });
            let all = rule.destinations();
            for backend in
                all.filter(|backend| backend.service != *service || backend.cluster.is_some())
            {
                other_backends.entry(backend.clone()).or_insert_with(|| {
                    let old = before.and_then(|before| before.other_backends.get(backend)).cloned();
                    let name = || VipName {
                        service: backend.service.clone(),
                        cluster: backend.cluster.clone(),
                    };
                    old.unwrap_or_else(|| Arc::new(subscribe(&name())))
                });
            }
        }
        Self { cached, routes, rules, other_backends }
    }

    /// Whether it was compiled from `cached`.
    pub(super) fn is_compiled_from(&self, cached: &Arc<Vec<CachedRoute>>) -> bool {
        Arc::ptr_eq(&self.cached, cached)
    }

    /// Finds the rule that matches a request.
    ///
    /// # Errors
    /// The path is ambiguous and the rules match on paths.
    pub(crate) fn find(
        &self,
        parts: &mut request::Parts,
    ) -> Result<Option<MatchedRoute>, RequestPathError> {
        self.routes.find(parts)
    }

    /// Picks a backend of the rule `matched` and points `route` at it.
    pub(crate) fn route_request(
        &self,
        mut matched: MatchedRoute,
        deadline: Deadline,
        route: &mut OutboundRoute,
    ) -> Option<RoutedRequest> {
        let state = Arc::clone(self.rules.get(matched.rule.id())?);
        let backend = matched.pick(state.draw())?.clone();
        let mirrors = matched.mirrors(rand::random).map(|backend| {
            let mut route = route.clone();
            self.retarget(backend, &mut route);
            route
        });
        let mirrors = mirrors.collect();
        self.retarget(&backend, route);
        let limiter = state.backend_limiter(&backend);
        Some(RoutedRequest { matched, deadline, session: None, mirrors, state, limiter })
    }

    /// Points `route` at the backend for an opaque connection. Hold the returned permit until the
    /// connection ends.
    ///
    /// # Errors
    /// The rule's connection limit is reached.
    pub(crate) fn route_connection(
        &self,
        route: &mut OutboundRoute,
    ) -> Result<Option<BackendConnectionPermit>, BackendLimitError> {
        let rule = self.routes.tcp_rule();
        let state = self.rules.get(rule.id());
        let Some(backend) = rule.pick(state.map_or(0.0, |state| state.draw())) else {
            return Ok(None);
        };
        self.retarget(backend, route);
        state
            .and_then(|state| state.backend_limiter(backend))
            .map(|limiter| limiter.try_acquire_connection())
            .transpose()
    }

    /// Applies the rate limit of `matched`. The error is the time until a request is allowed.
    pub(crate) fn admit(&self, matched: &MatchedRoute) -> Result<(), Duration> {
        self.rules.get(matched.rule.id()).map_or(Ok(()), |state| state.admit())
    }

    fn retarget(&self, backend: &RouteBackend, route: &mut OutboundRoute) {
        if let Some(cached) = self.other_backends.get(backend) {
            route.service = backend.service.clone();
            route.view = ServiceWatch::clone(&cached.view);
        }
        route.port = PortKey::tcp(backend.port);
    }
}

/// Compiles the routes. On any error, keeps the previous routes, or uses none.
pub(super) fn compile(
    service: &ServiceName,
    port: u16,
    cached: &[CachedRoute],
    before: Option<&RouteTable>,
) -> RouteTable {
    let sources = cached.iter().map(|cached| RouteSource {
        name: &cached.name,
        created: cached.created,
        route: &cached.route,
    });
    let sources: Vec<RouteSource<'_>> = sources.collect();
    RouteTable::compile(service, port, &sources).unwrap_or_else(|invalid| {
        for error in invalid {
            tracing::warn!(%service, port, %error, "invalid route; keeping the previous routes");
        }
        before.cloned().unwrap_or_else(|| RouteTable::passthrough(service, port))
    })
}

impl RoutedRequest {
    /// The rule's retry policy.
    pub(crate) fn retry(&self) -> Option<&RetryPolicy> {
        self.matched.rule.spec().retry.as_ref()
    }

    /// Records the request's first attempt.
    pub(crate) fn record_request(&self) {
        self.state.record_request(Instant::now());
    }

    /// Acquires a backend permit for an attempt, waiting in the queue if needed.
    pub(crate) async fn acquire(&self) -> Result<Option<BackendPermit>, BackendLimitError> {
        match &self.limiter {
            Some(limiter) => limiter.acquire().await.map(Some),
            None => Ok(None),
        }
    }

    /// Like [`acquire`](Self::acquire), without waiting.
    pub(crate) fn try_acquire(&self) -> Result<Option<BackendPermit>, BackendLimitError> {
        self.limiter.as_ref().map(BackendLimiter::try_acquire).transpose()
    }

    /// The delay before a hedge; `None` if hedging is off or `method` is not safe to repeat.
    pub(crate) fn hedge_delay(&self, method: &Method) -> Option<Duration> {
        let hedge =
            self.matched.rule.spec().hedge.filter(|_| is_safe_to_repeat(self.retry(), method))?;
        Some(hedge.after.get())
    }

    /// Takes one hedge from the budget, if available.
    pub(crate) fn may_hedge(&self) -> bool {
        self.state.may_hedge(Instant::now())
    }

    /// The delay before a retry, or `None` for no retry. `failures` are the causes of the last
    /// attempt, which followed `prior_attempts` others.
    pub(crate) fn retry_delay(
        &self,
        method: &Method,
        failures: &[AttemptFailure],
        prior_attempts: u32,
        replayable: bool,
    ) -> Option<Duration> {
        let policy = self.retry()?;
        let mut budget = self.state.budget()?;
        let (now, random) = (Instant::now(), rand::random());
        failures.iter().find_map(|failure| {
            let tried = FailedAttempt { method, failure: *failure, prior_attempts, replayable };
            retry_delay(policy, &tried, &self.deadline, &mut budget, now, random).ok()
        })
    }
}
