//! The routes of a service, and the rule of a request among them.

mod compile;
mod lookup;

pub use compile::{InvalidRouteError, RouteSource, check_route};

use super::cors;
use super::fault_injection::InjectedFault;
use super::matcher::{MatchRank, RequestMatcher};
use super::redirect::{RedirectResponse, redirect};
use super::request::{MatchInput, host};
use super::rewrite::{MessageEdits, RewriteError};
use super::rule::{CompiledRule, RouteBackend};
use http::header::VARY;
use http::{HeaderMap, HeaderName, HeaderValue, request, response};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The routes for one port of a service.
///
/// A request gets the rule that the Gateway API gives it: that of the longest host name without `*`, then of the longest with one; an exact
/// path before a regular expression before the longest prefix; one with a method; that with the most headers, then query parameters; the oldest
/// route, the first by namespace and name; the first rule. A service without routes has one rule that sends everything to itself.
#[derive(Clone, Debug)]
pub struct RouteTable {
    /// By host name: `a.b`, `.b` for what ends so, and nothing for all hosts; the best match first.
    hosts: BTreeMap<String, Vec<RouteCandidate>>,
    tcp_rule: Arc<CompiledRule>,
}

#[derive(Clone, Debug)]
struct RouteCandidate {
    rank: MatchRank,
    matcher: Arc<RequestMatcher>,
    rule: Arc<CompiledRule>,
}

impl RouteTable {
    /// The rule of a request, whose path is in its normal form. Without one it is answered with 404.
    pub fn match_request(&self, parts: &request::Parts) -> Option<MatchedRoute> {
        self.match_request_among(parts, |_| true)
    }

    /// The same among the matches that `may` holds for.
    fn match_request_among(
        &self,
        parts: &request::Parts,
        may: impl Fn(&RequestMatcher) -> bool,
    ) -> Option<MatchedRoute> {
        let request = MatchInput::new(parts);
        // without the dot of a full name at its end, or one at its start, with which it would be taken for an ending
        let named = host(parts).0.trim_matches('.');
        let host = if named.bytes().any(|b| b.is_ascii_uppercase()) {
            Cow::from(named.to_ascii_lowercase())
        } else {
            Cow::from(named)
        };
        let suffixes = host.match_indices('.').filter_map(|(at, _)| host.get(at..));
        let groups = Some(&*host).filter(|host| !host.is_empty()).into_iter().chain(suffixes).chain([""]);
        let mut candidates = groups.filter_map(|host| self.hosts.get(host)).flatten();
        let found =
            candidates.find(|candidate| may(&candidate.matcher) && candidate.matcher.matches(&request))?;
        let (rule, prefix_len) = (Arc::clone(&found.rule), found.matcher.prefix_len());
        Some(MatchedRoute { rule, prefix_len, backend: None, cors_headers: Vec::new() })
    }

    /// All rules; one that has several matches comes several times.
    pub fn rules(&self) -> impl Iterator<Item = &Arc<CompiledRule>> {
        self.hosts.values().flatten().map(|candidate| &candidate.rule).chain([&self.tcp_rule])
    }

    /// The rule of connections whose requests are not looked at: the first that is for all requests to all hosts, as in a TCPRoute. Without
    /// one they go to the service itself.
    pub fn tcp_rule(&self) -> &Arc<CompiledRule> {
        &self.tcp_rule
    }
}

/// The rule of a request, and what it does to it.
#[derive(Clone, Debug)]
pub struct MatchedRoute {
    /// The rule.
    pub rule: Arc<CompiledRule>,
    /// So many bytes of the path are the prefix that matched.
    prefix_len: usize,
    /// The backend that the request goes to, by its place in the rule.
    backend: Option<usize>,
    /// What its answer has for scripts from elsewhere.
    cors_headers: Vec<(HeaderName, HeaderValue)>,
}

impl MatchedRoute {
    /// The trouble that is made for the request on purpose. `random` are two numbers from 0 to 1, without 1.
    pub fn injected_fault(&self, headers: &HeaderMap, random: [f64; 2]) -> InjectedFault {
        self.rule.faults.sample(headers, random)
    }

    /// The answer, if the rule sends clients elsewhere.
    ///
    /// # Errors
    /// If what the rule makes of the address is none.
    pub fn redirect(&self, parts: &request::Parts) -> Result<Option<RedirectResponse>, RewriteError> {
        self.rule.spec().filters.redirect.as_ref().map(|to| redirect(to, parts, self.prefix_len)).transpose()
    }

    /// The headers of the answer to a browser that asks what a script may do; none if that is for the service to answer.
    pub fn preflight(&self, parts: &request::Parts) -> Option<Vec<(HeaderName, HeaderValue)>> {
        let cors = self.rule.spec().filters.cors.as_ref()?;
        cors::preflight_method(parts).map(|_| cors::preflight_headers(cors, &parts.headers))
    }

    /// Takes a backend for the request, by weight; none for a redirect. `random` is from 0 to 1,
    /// without 1: see [`golden_ratio_sequence`](super::evenly).
    pub fn pick(&mut self, random: f64) -> Option<&RouteBackend> {
        self.backend = self.rule.pick_index(random);
        self.backend.and_then(|at| self.rule.backend(at))
    }

    /// Where copies of the request go. `random` gives numbers from 0 to 1, without 1.
    pub fn mirrors(&self, random: impl FnMut() -> f64) -> impl Iterator<Item = &RouteBackend> {
        self.rule.mirrors(self.backend, random)
    }

    /// Changes the request as the rule and its backend say, before it is sent. Its path is still the one that was chosen by.
    ///
    /// # Errors
    /// If what they make of the address is none. The request is not sent then.
    pub fn edit_request(&mut self, parts: &mut request::Parts) -> Result<(), RewriteError> {
        let cors = self.rule.spec().filters.cors.as_ref();
        self.cors_headers = cors.map(|cors| cors::response_headers(cors, &parts.headers)).unwrap_or_default();
        self.rule.edits.request(parts, self.prefix_len)?;
        self.backend_edits().map_or(Ok(()), |edits| edits.request(parts, self.prefix_len))
    }

    /// Whether the answer is changed.
    pub fn edits_response(&self) -> bool {
        !self.cors_headers.is_empty()
            || self.rule.edits.modifies_response()
            || self.backend_edits().is_some_and(MessageEdits::modifies_response)
    }

    /// Changes the answer as the rule and its backend say, before it is passed on.
    pub fn edit_response(&self, parts: &mut response::Parts) {
        if let Some(edits) = self.backend_edits() {
            edits.response(parts);
        }
        self.rule.edits.response(parts);
        for (name, value) in &self.cors_headers {
            // an answer may depend on more than the origin
            if *name == VARY {
                parts.headers.append(name, value.clone());
            } else {
                parts.headers.insert(name, value.clone());
            }
        }
    }

    fn backend_edits(&self) -> Option<&MessageEdits> {
        self.backend.and_then(|at| self.rule.edits_at(at))
    }
}

#[cfg(test)]
mod tests;
