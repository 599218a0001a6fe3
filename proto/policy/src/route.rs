//! Routes, compiled and decided: for each request where it goes, what is done to it, how long it
//! may take and what is tried again.
//!
//! [`RouteTable`] finds the rule of a request. The rest are small machines that a proxy feeds with
//! what happens: none reads a clock, draws a number at random or sends anything.
//!
//! For each request a proxy
//!
//! 1. brings its path to the normal form and puts it into the request: what is compared is what is
//!    sent;
//! 2. asks [`RouteTable::match_request`] for the rule, and answers 404 when there is none;
//! 3. asks the rule's [`RateLimiter`], if [`CompiledRule::spec`] has a rate limit that callers'
//!    sidecars count, and answers 429 when it refuses;
//! 4. waits or answers as [`MatchedRoute::injected_fault`], [`MatchedRoute::preflight`] and
//!    [`MatchedRoute::redirect`] say;
//! 5. makes a [`Deadline`], takes a backend with [`MatchedRoute::pick`], and lets
//!    [`MatchedRoute::edit_request`] change the request;
//! 6. asks the backend's [`Breaker`] and [`AdaptiveLimit`], and answers 503 when one refuses;
//! 7. chooses an endpoint, by [`session_hash`] and [`rendezvous`] if the rule has an affinity;
//! 8. tells the breaker and the limit how it ended, and asks [`retry`] after a failure;
//! 9. lets [`MatchedRoute::edit_response`] change the answer.
//!
//! The proxy of a server does the first two for the rules that count clients, and asks the
//! [`ClientLimiter`] of the rule that it finds.
//!
//! What it remembers of a rule it keeps by [`RuleId`], and of a backend by rule and
//! [`RouteBackend`], as long as their part of the specification stays the same: a change of another
//! rule then resets nothing.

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
pub use affinity::{rendezvous, session_hash};
pub use circuit_breaker::{Breaker, BreakerPermit, BreakerTransition};
pub use client_rate_limit::ClientLimiter;
pub use compiler::CompileError;
pub use deadline::{DEADLINE_HEADER, Deadline, TIMEOUT_HEADER, set_deadline, set_time_left, time_left};
pub use fault_injection::{InjectedAbort, InjectedFault};
pub use rate_limit::RateLimiter;
pub use redirect::RedirectResponse;
pub use retry::{AttemptFailure, FailedAttempt, NoRetryReason, is_safe_to_repeat, retry_delay};
pub use retry_budget::RetryBudget;
pub use rewrite::RewriteError;
pub use rule::{CompiledRule, RouteBackend, RuleId, golden_ratio_sequence};
pub use table::{InvalidRouteError, MatchedRoute, RouteSource, RouteTable, check_route};
