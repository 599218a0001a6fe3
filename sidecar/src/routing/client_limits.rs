//! Inbound per-client rate limits (`rateLimit.per: client`).
//!
//! The server's sidecar enforces these, because a client has many sidecars and controls them. The
//! local cluster's routes apply, regardless of the client's cluster.

use super::rule_state::SpecBoundState;
use super::table::compile;
use causeway_control::{CachedRoute, RouteCache as Known};
use causeway_model::route::{ParentRef, RateLimit, RouteRule};
use causeway_model::{RequestPathError, ServiceName, SpiffeId};
use causeway_policy::route::{ClientLimiter, RouteTable, RuleId};
use http::request;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The per-client limits of all served services.
pub(crate) struct ClientRateLimits {
    known: watch::Receiver<Arc<Known>>,
    services: Mutex<BTreeMap<ServiceName, BTreeMap<u16, Arc<PortRateLimits>>>>,
}

/// The per-client limits of one service port.
pub(crate) struct PortRateLimits {
    known: Arc<Vec<CachedRoute>>,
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
    /// Follows `known`.
    pub(crate) fn new(known: watch::Receiver<Arc<Known>>) -> Self {
        Self { known, services: Mutex::default() }
    }

    /// The limits for `port` of `service`; `None` if no rule limits clients. Results are cached, so
    /// the port must be a served one.
    pub(crate) fn for_port(&self, service: &ServiceName, port: u16) -> Option<Arc<PortRateLimits>> {
        let known = Arc::clone(self.known.borrow().get(service)?);
        let mut services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        let before = services.get(service).and_then(|ports| ports.get(&port));
        let limits = match before.filter(|limits| Arc::ptr_eq(&limits.known, &known)) {
            Some(limits) => Arc::clone(limits),
            None => {
                let limits = Arc::new(PortRateLimits::new(
                    (service, port),
                    known,
                    before.map(AsRef::as_ref),
                ));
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
        service_port: (&ServiceName, u16),
        known: Arc<Vec<CachedRoute>>,
        before: Option<&Self>,
    ) -> Self {
        let counts =
            known.iter().flat_map(|known| &known.route.rules).any(RouteRule::has_per_client_limit);
        // most routes apply only on the client side
        let routes = match counts {
            true => compile(
                service_port,
                &routes_for_all_clients(&known),
                before.map(|before| &before.routes),
            ),
            false => RouteTable::passthrough(service_port.0, service_port.1),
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
        Self { known, routes, rules }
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
    ) -> Result<(), ClientLimitError> {
        let Some(chosen) = self.routes.find(parts)? else { return Ok(()) };
        let rule = chosen.rule.id();
        let Some(limiter) = self.rules.get(rule) else { return Ok(()) };
        limiter.get().try_acquire(client, Instant::now()).map_err(|left| {
            ClientLimitError::RateLimited(RateLimitExceeded { rule: rule.clone(), left })
        })
    }
}

/// The routes that apply to all clients, excluding those for this workload's own requests.
fn routes_for_all_clients(known: &[CachedRoute]) -> Vec<CachedRoute> {
    let routes = known.iter().filter_map(|known| {
        let route = known.route.for_parents(ParentRef::is_for_all)?;
        Some(CachedRoute { route: route.into(), ..known.clone() })
    });
    routes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{Revision, Route};
    use serde_json::{Value, json};

    fn known(rules: &Value) -> Arc<Known> {
        let spec = json!({ "parentRefs": [{ "name": "pay.shop" }], "rules": rules });
        let route = Arc::new(Route::from_json(&spec.to_string()).unwrap());
        let mut routes = Known::default();
        let known = CachedRoute { name: "test.shop".parse().unwrap(), created: Revision(1), route };
        routes.set(&"pay.shop".parse().unwrap(), Arc::new(vec![known]));
        Arc::new(routes)
    }

    #[test]
    fn a_change_of_other_rules_forgets_nothing() {
        let limited =
            json!({ "name": "few", "rateLimit": { "requestsPerSecond": 1, "per": "client" } });
        let (tell, heard) = watch::channel(known(&json!([limited])));
        let (limits, service) = (ClientRateLimits::new(heard), "pay.shop".parse().unwrap());
        let (mut parts, ()) = http::Request::new(()).into_parts();
        let client = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
        let mut passes = |limits: &ClientRateLimits| {
            limits
                .for_port(&service, 80)
                .is_none_or(|limits| limits.admit(&mut parts, &client).is_ok())
        };
        assert!(passes(&limits) && !passes(&limits));
        let other = json!({ "matches": [{ "path": { "value": "/other" } }] });
        tell.send_replace(known(&json!([limited, other])));
        assert!(!passes(&limits), "it is the same rule");
        tell.send_replace(known(&json!([{ "rateLimit": { "requestsPerSecond": 1 } }])));
        assert!(limits.for_port(&service, 80).is_none(), "callers' sidecars count that");
    }
}
