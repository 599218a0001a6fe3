//! Inbound per-client rate limits (`rateLimit.per: client`).
//!
//! The server's sidecar enforces these, because a client has many sidecars and controls them. The
//! local cluster's routes apply, regardless of the client's cluster.

use super::rule_state::SpecBoundState;
use super::table::compile;
use causeway_control::{CachedRoute, RouteCache};
use causeway_model::route::{ParentRef, RateLimit, RouteRule};
use causeway_model::{Defaults, RequestPathError, ServiceName, SpiffeId};
use causeway_policy::route::{ClientLimiter, RouteTable, RuleId};
use http::request;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The per-client limits of all served services.
pub(crate) struct ClientRateLimits {
    cached: watch::Receiver<Arc<RouteCache>>,
    services: Mutex<BTreeMap<ServiceName, BTreeMap<u16, Arc<PortRateLimits>>>>,
}

/// The per-client limits of one service port.
pub(crate) struct PortRateLimits {
    cached: Arc<Vec<CachedRoute>>,
    routes: RouteTable,
    rules: BTreeMap<RuleId, SpecBoundState<RateLimit, ClientLimiter>>,
}

/// A client exceeded its rate limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RateLimitExceeded {
    /// The rule that sets the limit.
    pub(crate) rule: RuleId,
    /// Time until the next request is allowed.
    pub(crate) left: Duration,
}

/// Why the limit check rejected a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClientLimitError {
    /// The client exceeded its limit.
    RateLimited(RateLimitExceeded),
    /// The path is ambiguous.
    Path(RequestPathError),
}

impl From<RequestPathError> for ClientLimitError {
    fn from(bad: RequestPathError) -> Self {
        Self::Path(bad)
    }
}

impl ClientRateLimits {
    /// Follows `cached`.
    pub(crate) fn new(cached: watch::Receiver<Arc<RouteCache>>) -> Self {
        Self { cached, services: Mutex::default() }
    }

    /// The limits for `port` of `service`; `None` if no rule limits clients. Results are cached, so
    /// the port must be a served one.
    pub(crate) fn for_port(&self, service: &ServiceName, port: u16) -> Option<Arc<PortRateLimits>> {
        self.cached.borrow().get(service)?;
        let mut services = self.services.lock();
        // read under the lock, or this worker could replace another's newer version
        let cached = Arc::clone(self.cached.borrow().get(service)?);
        let before = services.get(service).and_then(|ports| ports.get(&port));
        let limits = match before.filter(|limits| Arc::ptr_eq(&limits.cached, &cached)) {
            Some(limits) => Arc::clone(limits),
            None => {
                let limits =
                    Arc::new(PortRateLimits::new(service, port, cached, before.map(AsRef::as_ref)));
                services.entry(service.clone()).or_default().insert(port, Arc::clone(&limits));
                limits
            }
        };
        Some(limits).filter(|limits| !limits.rules.is_empty())
    }
}

impl PortRateLimits {
    /// Keeps the counts from `before` for unchanged limits.
    fn new(
        service: &ServiceName,
        port: u16,
        cached: Arc<Vec<CachedRoute>>,
        before: Option<&Self>,
    ) -> Self {
        let counts = cached
            .iter()
            .flat_map(|cached| &cached.route.rules)
            .any(RouteRule::has_per_client_limit);
        // most routes apply only on the client side
        let routes = match counts {
            true => compile(
                service,
                port,
                &routes_for_all_clients(&cached),
                before.map(|before| &before.routes),
            ),
            false => RouteTable::passthrough(service, port),
        };
        let counting = routes.rules().filter(|rule| rule.spec().has_per_client_limit());
        let rules = counting.filter_map(|rule| {
            let old = before.and_then(|before| before.rules.get(rule.id()));
            let kept = SpecBoundState::new(rule.spec().rate_limit?, old, |limit| {
                ClientLimiter::new(*limit)
            });
            Some((rule.id().clone(), kept))
        });
        let rules = rules.collect();
        Self { cached, routes, rules }
    }

    /// Admits a request from `client`. Requests that match no rule pass, since the client may have
    /// other routes.
    ///
    /// # Errors
    /// The limit is exceeded, or the path is ambiguous and the rules match on paths.
    pub(crate) fn admit(
        &self,
        parts: &mut request::Parts,
        client: &SpiffeId,
        defaults: Defaults,
    ) -> Result<(), ClientLimitError> {
        let Some(matched) = self.routes.find(parts, defaults)? else { return Ok(()) };
        let rule = matched.rule.id();
        let Some(limiter) = self.rules.get(rule) else { return Ok(()) };
        limiter.get().try_acquire(client, Instant::now()).map_err(|left| {
            ClientLimitError::RateLimited(RateLimitExceeded { rule: rule.clone(), left })
        })
    }
}

/// The routes that apply to all clients, excluding those for this workload's own requests.
fn routes_for_all_clients(cached: &[CachedRoute]) -> Vec<CachedRoute> {
    let routes = cached.iter().filter_map(|cached| {
        let route = cached.route.for_parents(ParentRef::is_for_all)?;
        Some(CachedRoute { route: route.into(), ..cached.clone() })
    });
    routes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_control::RouteCache as Known;
    use causeway_model::{Revision, Route};
    use serde_json::{Value, json};

    fn cached(rules: &Value) -> Arc<RouteCache> {
        let spec = json!({ "parentRefs": [{ "name": "pay.shop" }], "rules": rules });
        let route = Arc::new(Route::from_json(&spec.to_string()).unwrap());
        let mut routes = Known::default();
        let cached =
            CachedRoute { name: "test.shop".parse().unwrap(), created: Revision(1), route };
        routes.set(&"pay.shop".parse().unwrap(), Arc::new(vec![cached]));
        Arc::new(routes)
    }

    #[test]
    fn counts_survive_a_change_of_other_rules() {
        let limited =
            json!({ "name": "few", "rateLimit": { "requestsPerSecond": 1, "per": "client" } });
        let (tell, heard) = watch::channel(cached(&json!([limited])));
        let limits = ClientRateLimits::new(heard);
        let service = "pay.shop".parse().unwrap();
        let (mut parts, ()) = http::Request::new(()).into_parts();
        let client = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
        let mut passes = |limits: &ClientRateLimits| {
            limits
                .for_port(&service, 80)
                .is_none_or(|limits| limits.admit(&mut parts, &client, Defaults::V0_3).is_ok())
        };
        assert!(passes(&limits) && !passes(&limits));
        let other = json!({ "matches": [{ "path": { "value": "/other" } }] });
        tell.send_replace(cached(&json!([limited, other])));
        assert!(!passes(&limits), "it is the same rule");
        tell.send_replace(cached(&json!([{ "rateLimit": { "requestsPerSecond": 1 } }])));
        assert!(limits.for_port(&service, 80).is_none(), "callers' sidecars count that");
    }
}
