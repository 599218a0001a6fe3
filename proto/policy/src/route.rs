//! Compiles and evaluates routes: a request's backend, filters, timeouts and retries.
//!
//! [`RouteTable`] finds the rule for a request. The other types are small state machines driven by
//! the proxy. None of them reads a clock, generates random numbers or does I/O.
//!
//! For each request, the client's proxy:
//!
//! 1. normalizes the path in place, so that the matched path is the forwarded path;
//! 2. finds the rule with [`RouteTable::match_request`], or responds with 404;
//! 3. checks the rule's [`RateLimiter`] if [`CompiledRule::spec`] has a client-side limit, and
//!    responds with 429 if it is exceeded;
//! 4. applies [`MatchedRoute::injected_fault`], [`MatchedRoute::preflight`] and
//!    [`MatchedRoute::redirect`];
//! 5. creates a [`Deadline`], selects a backend with [`MatchedRoute::pick`], and calls
//!    [`MatchedRoute::edit_request`];
//! 6. checks the backend's [`Breaker`] and [`AdaptiveLimit`], and responds with 503 if either
//!    refuses;
//! 7. selects an endpoint, using [`session_hash`] and [`weighted_rendezvous`] if the rule has
//!    session affinity;
//! 8. reports the result to the breaker and the limit, and calls [`retry_delay`] after a failure;
//! 9. calls [`MatchedRoute::edit_response`].
//!
//! For per-client rate limits, the server's proxy does the first two steps and checks the rule's
//! [`ClientLimiter`].
//!
//! The proxy keys its state by [`RuleId`] and [`RouteBackend`], and keeps it while that part of the
//! specification is unchanged. Changing one rule does not reset the others.

mod adaptive_concurrency;
mod affinity;
mod backoff;
mod circuit_breaker;
mod client_rate_limit;
mod compiler;
mod cors;
mod deadline;
mod fault_injection;
mod matcher;
mod persistence;
mod rate_limit;
mod redirect;
mod request;
mod retry;
mod retry_budget;
mod rewrite;
mod rule;
mod sliding_window;
mod table;

pub use adaptive_concurrency::AdaptiveLimit;
pub use affinity::{session_hash, weighted_rendezvous};
pub use circuit_breaker::{Breaker, BreakerOutcome, BreakerPermit, BreakerTransition};
pub use client_rate_limit::ClientLimiter;
pub use compiler::CompileError;
pub use deadline::{
    DEADLINE_HEADER, Deadline, TIMEOUT_HEADER, set_deadline, set_time_left, time_left,
};
pub use fault_injection::{InjectedAbort, InjectedFault};
pub use persistence::SessionToken;
pub use rate_limit::RateLimiter;
pub use redirect::RedirectResponse;
pub use retry::{AttemptFailure, FailedAttempt, NoRetryReason, is_safe_to_repeat, retry_delay};
pub use retry_budget::RetryBudget;
pub use rewrite::RewriteError;
pub use rule::{CompiledRule, RouteBackend, RuleId, golden_ratio_sequence};
pub use table::{InvalidRouteError, MatchedRoute, RouteSource, RouteTable, check_route};
