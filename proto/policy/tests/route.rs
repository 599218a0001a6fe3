//! Simulates a proxy that uses a route, in virtual time. One of its ten endpoints fails half of its
//! requests.

use causeway_model::Revision;
use causeway_model::route::{Route, RouteName};
use causeway_policy::route::{
    AttemptFailure, Breaker, BreakerOutcome, Deadline, FailedAttempt, RetryBudget, RouteSource,
    RouteTable, golden_ratio_sequence, retry_delay,
};
use http::{Method, StatusCode};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const ROUTE: &str = r#"{
    "parentRefs": [{ "name": "orders.shop" }],
    "rules": [{
        "matches": [{ "path": { "type": "PathPrefix", "value": "/orders" } }],
        "backendRefs": [
            { "name": "orders.shop", "weight": 90 },
            { "name": "orders-v2.shop", "weight": 10 }
        ],
        "timeouts": { "request": "1s" },
        "retry": { "attempts": 2, "on": ["5xx"], "budget": { "percent": 20, "minPerSecond": 0 } },
        "circuitBreaker": { "successRate": { "percent": 80 } }
    }]
}"#;

/// xorshift64
struct Random(u64);

impl Random {
    fn bits(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 >> 11
    }

    fn next(&mut self) -> f64 {
        self.bits() as f64 / (1_u64 << 53) as f64
    }
}

/// Ten endpoints, each with a circuit breaker. The first fails half of its requests.
struct Endpoints {
    breakers: Vec<Breaker>,
    asked: [u32; 10],
}

impl Endpoints {
    /// Sends a request to an available endpoint other than `last`. Returns the endpoint and whether
    /// the request succeeded.
    fn ask(&mut self, last: Option<usize>, now: Instant, random: &mut Random) -> (usize, bool) {
        loop {
            let at = usize::try_from(random.bits() % 10).unwrap_or_default();
            let Some(pass) = Some(at)
                .filter(|at| Some(*at) != last)
                .and_then(|at| self.breakers[at].admit(now).ok())
            else {
                continue;
            };
            let well = at != 0 || random.next() < 0.5;
            let outcome = if well { BreakerOutcome::Success } else { BreakerOutcome::Failure };
            self.breakers[at].record_result(pass, outcome, now);
            self.asked[at] += 1;
            return (at, well);
        }
    }
}

#[test]
fn retries_mask_a_failing_endpoint_within_their_budget() {
    let start = Instant::now();
    let name = "canary.shop".parse::<RouteName>().unwrap();
    let route: Route = serde_json::from_str(ROUTE).unwrap();
    let route = &route.into();
    let source = RouteSource { name: &name, created: Revision(1), route };
    let routes = RouteTable::compile(&"orders.shop".parse().unwrap(), 80, &[source]).unwrap();
    let (parts, ()) = http::Request::get("/orders/7")
        .header("host", "orders.shop")
        .body(())
        .unwrap()
        .into_parts();

    let rule = routes.match_request(&parts).unwrap().rule;
    let policy = rule.spec().retry.as_ref().unwrap();
    let breaker = rule.spec().circuit_breaker.as_ref().unwrap();
    let mut budget = RetryBudget::new(policy.budget, start);
    let mut endpoints =
        Endpoints { breakers: vec![Breaker::new(breaker, start); 10], asked: [0; 10] };
    let mut random = Random(42);
    let mut backends = BTreeMap::<_, u32>::new();
    let mut errors = 0;
    let mut retries = 0;
    for count in 0..30_000 {
        let mut now = start + Duration::from_millis(count);
        let chosen = routes.match_request(&parts).unwrap();
        *backends
            .entry(chosen.rule.pick(golden_ratio_sequence(count)).unwrap().service.to_string())
            .or_default() += 1;
        let deadline = Deadline::new(chosen.rule.spec().timeouts, None, now);
        budget.record_request(now);
        let mut last = None;
        for prior_attempts in 0.. {
            let (at, well) = endpoints.ask(last, now, &mut random);
            if well {
                break;
            }
            let failure = AttemptFailure::Status(StatusCode::SERVICE_UNAVAILABLE);
            let tried =
                FailedAttempt { method: &Method::GET, failure, prior_attempts, replayable: true };
            match retry_delay(policy, &tried, &deadline, &mut budget, now, random.next()) {
                Ok(pause) => (now, last, retries) = (now + pause, Some(at), retries + 1),
                Err(_) => {
                    errors += 1;
                    break;
                }
            }
        }
    }
    assert!(errors < 30, "{errors} of 30,000 requests failed");
    assert!(retries > 0 && retries <= 6000, "{retries} retries");
    assert!(endpoints.asked[0] < 600, "the failing endpoint is left alone: {:?}", endpoints.asked);
    assert!(backends["orders.shop"].abs_diff(27_000) <= 10, "{backends:?}");
}
