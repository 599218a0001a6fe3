//! The compiled routes and rule state of one service port.

use super::backend_limits::{
    BackendConnectionPermit, BackendLimitError, BackendLimiter, BackendPermit,
};
use super::destination::OutboundRoute;
use super::rule_state::RuleState;
use crate::names::{ServiceWatch, SubscribedService};
use causeway_control::CachedRoute;
use causeway_model::route::RetryPolicy;
use causeway_model::{Defaults, PortKey, RequestPathError, ServiceName, VipName, WorkloadId};
use causeway_policy::route::{
    AttemptFailure, Deadline, FailedAttempt, MatchedRoute, RouteBackend, RouteSource, RouteTable,
    RuleId, SessionToken, is_safe_to_repeat, retry_delay,
};
use causeway_runtime::clock::unix_now;
use http::{HeaderName, HeaderValue, Method, request};
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The routes for one port of a service.
pub(crate) struct PortRouteTable {
    cached: Arc<Vec<CachedRoute>>,
    routes: RouteTable,
    rules: FxHashMap<RuleId, Arc<RuleState>>,
    /// Subscriptions to backends other than the service itself.
    other_backends: BTreeMap<RouteBackend, SubscribedService>,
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
    /// Whether the client uses HTTPS.
    pub(crate) is_secure: bool,
    /// The session token that the client has sent.
    token: Option<SessionToken>,
    backend: RouteBackend,
    state: Arc<RuleState>,
    limiter: Option<Arc<BackendLimiter>>,
}

impl PortRouteTable {
    /// Compiles `cached` for a service port, reusing unchanged state from `before`.
    pub(crate) fn new(
        service: &ServiceName,
        port: u16,
        cached: Arc<Vec<CachedRoute>>,
        before: Option<&Self>,
        subscribe: &dyn Fn(&VipName, u16) -> SubscribedService,
    ) -> Self {
        let routes = compile(service, port, &cached, before.map(|before| &before.routes));
        let mut rules = FxHashMap::default();
        let mut other_backends = BTreeMap::new();
        rules.reserve(before.map_or(0, |before| before.rules.len()));
        for rule in routes.rules() {
            rules.entry(rule.id().clone()).or_insert_with(|| {
                let old = before.and_then(|before| before.rules.get(rule.id()));
                old.filter(|old| Arc::ptr_eq(&old.rule, rule)).cloned().unwrap_or_else(|| {
                    Arc::new(RuleState::new(rule, old.map(AsRef::as_ref), Instant::now()))
                })
            });
            let all = rule.destinations();
            for backend in
                all.filter(|backend| backend.service != *service || backend.cluster.is_some())
            {
                other_backends.entry(backend.clone()).or_insert_with(|| {
                    subscribe(
                        &VipName {
                            service: backend.service.clone(),
                            cluster: backend.cluster.clone(),
                        },
                        backend.port,
                    )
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
        defaults: Defaults,
    ) -> Result<Option<MatchedRoute>, RequestPathError> {
        if self.routes.reads_paths() {
            causeway_http::encode_fragment(parts);
        }
        self.routes.find(parts, defaults)
    }

    /// Picks a backend of the rule `matched` and points `route` at it.
    pub(crate) fn route_request(
        &self,
        mut matched: MatchedRoute,
        token: Option<SessionToken>,
        deadline: Deadline,
        route: &mut OutboundRoute,
    ) -> Option<RoutedRequest> {
        let state = Arc::clone(self.rules.get(matched.rule.id())?);
        let resumed = token.and_then(|token| matched.resume(token).cloned());
        let backend = resumed.or_else(|| matched.pick(state.draw()).cloned())?;
        let mirrors = matched.mirrors(rand::random).map(|backend| {
            let mut route = route.clone();
            self.retarget(backend, &mut route);
            route
        });
        let mirrors = mirrors.collect();
        self.retarget(&backend, route);
        let limiter = state.backend_limiter(&backend);
        Some(RoutedRequest {
            matched,
            deadline,
            session: None,
            mirrors,
            is_secure: false,
            token,
            backend,
            state,
            limiter,
        })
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
        route.tcp_overflow = rule.spec().tcp_overflow;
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
    pub(crate) fn admit(
        &self,
        matched: &MatchedRoute,
        client: Option<IpAddr>,
    ) -> Result<(), Duration> {
        self.rules.get(matched.rule.id()).map_or(Ok(()), |state| state.admit(client))
    }

    pub(crate) fn has_external_auth(&self) -> bool {
        self.routes.has_external_auth()
    }

    /// The authorization server of the rule `matched`, for a request to `route`.
    pub(crate) fn auth_server(
        &self,
        matched: &MatchedRoute,
        route: &OutboundRoute,
    ) -> Option<OutboundRoute> {
        let mut server = route.clone();
        self.retarget(matched.rule.auth_server()?, &mut server);
        Some(server)
    }

    /// Points `route` at the backend for a connection to the server `name`. `None` refuses it.
    pub(crate) fn route_server_name(&self, name: &str, route: &mut OutboundRoute) -> Option<()> {
        let (parts, ()) = http::Request::builder().header("host", name).body(()).ok()?.into_parts();
        let mut matched = self.routes.match_request(&parts)?;
        let fault = matched.injected_fault(&parts.headers, rand::random());
        let draw = self.rules.get(matched.rule.id())?.draw();
        let backend = matched.pick(draw)?;
        if fault.abort.is_some() {
            return None;
        }
        self.retarget(backend, route);
        Some(())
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
    RouteTable::recompile(before, service, port, &sources).unwrap_or_else(|invalid| {
        for error in invalid {
            tracing::warn!(%service, port, %error, "invalid route; keeping the previous routes");
        }
        before.cloned().unwrap_or_else(|| RouteTable::passthrough(service, port))
    })
}

impl RoutedRequest {
    /// The response header that leads the client to `endpoint`, unless its token does already.
    pub(crate) fn new_session_token(
        &self,
        endpoint: Option<WorkloadId>,
    ) -> Option<(HeaderName, HeaderValue)> {
        self.matched.rule.spec().session_persistence.as_ref()?;
        let endpoint = endpoint.map(|id| id.0).or(self.session)?;
        let backend = SessionToken::backend_id(&self.backend);
        if self.token.is_some_and(|old| (old.backend, old.endpoint) == (backend, endpoint)) {
            return None;
        }
        SessionToken { backend, endpoint, issued_at: unix_now() }
            .header(&self.matched.rule, self.is_secure)
    }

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
        let hedge = self.matched.rule.spec().hedge?;
        if !is_safe_to_repeat(self.retry(), method) {
            return None;
        }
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
        let now = Instant::now();
        let random = rand::random();
        failures.iter().find_map(|failure| {
            let tried = FailedAttempt { method, failure: *failure, prior_attempts, replayable };
            retry_delay(policy, &tried, &self.deadline, &mut budget, now, random)
                .inspect_err(|why| tracing::debug!(cause = ?failure, %why, "not retrying"))
                .ok()
        })
    }
}
