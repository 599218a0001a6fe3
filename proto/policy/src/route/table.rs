//! The route table of a service.

mod compile;
mod host_routes;
mod lookup;
mod readings;

pub use compile::{InvalidRouteError, RouteSource, check_route};

use super::cors;
use super::fault_injection::InjectedFault;
use super::matcher::RequestMatcher;
use super::persistence::SessionToken;
use super::redirect::{RedirectResponse, redirect};
use super::request::{MatchInput, host};
use super::rewrite::{MessageEdits, RewriteError};
use super::rule::{CompiledRule, RouteBackend};
use compile::CompiledRoute;
use host_routes::{HostRoutes, RouteCandidate};
use http::header::VARY;
use http::{HeaderMap, HeaderName, HeaderValue, request, response};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The compiled routes for one port of a service.
///
/// Precedence follows the Gateway API: the exact host name, then the longest wildcard; an exact
/// path, then a regular expression, then the longest prefix; a method match; the most headers; the
/// most query parameters; the oldest route; the first route by namespace and name; the first rule.
/// A service without routes has one rule that sends everything to the service itself.
#[derive(Clone, Debug)]
pub struct RouteTable {
    /// By age and name.
    routes: Vec<Arc<CompiledRoute>>,
    /// Keyed by exact host (`a.b`), suffix (`.b`), or the empty string for all hosts.
    hosts: BTreeMap<String, HostRoutes>,
    tcp_rule: Arc<CompiledRule>,
    /// Whether any rule matches on paths, rewrites them, or sends them to an authorization server.
    uses_paths: bool,
    has_external_auth: bool,
}

impl RouteTable {
    /// Finds the rule for a request whose path is already normalized. `None` means 404.
    pub fn match_request(&self, parts: &request::Parts) -> Option<MatchedRoute> {
        self.match_request_among(parts, |_| true)
    }

    /// Like `match_request`, considering only the matchers that `may` accepts.
    fn match_request_among(
        &self,
        parts: &request::Parts,
        may: impl Fn(&RequestMatcher) -> bool,
    ) -> Option<MatchedRoute> {
        self.candidate_among(&MatchInput::new(parts), parts.uri.path(), may).map(MatchedRoute::of)
    }

    /// The best match for `request`, if it had `path`.
    fn candidate_among(
        &self,
        request: &MatchInput<'_>,
        path: &str,
        may: impl Fn(&RequestMatcher) -> bool,
    ) -> Option<&RouteCandidate> {
        let host = host_key(request.parts);
        let mut candidates = self.routes_for(&host).flat_map(|routes| routes.for_path(path));
        candidates.find(|one| may(&one.matcher) && one.matcher.matches(request, path))
    }

    /// The routes that apply to `host`, the most specific first.
    fn routes_for<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a HostRoutes> {
        let suffixes = host.match_indices('.').filter_map(|(at, _)| host.get(at..));
        let keys = Some(host).filter(|host| !host.is_empty()).into_iter().chain(suffixes);
        keys.chain([""]).filter_map(|key| self.hosts.get(key))
    }

    /// All rules. A rule with several matches appears several times.
    pub fn rules(&self) -> impl Iterator<Item = &Arc<CompiledRule>> {
        let candidates = self.hosts.values().flat_map(HostRoutes::all);
        candidates.map(|candidate| &candidate.rule).chain([&self.tcp_rule])
    }

    /// Whether any rule has external authorization, which opaque connections would bypass.
    pub fn has_external_auth(&self) -> bool {
        self.has_external_auth
    }

    /// The rule for opaque connections: the first that matches all requests to all hosts, as in a
    /// TCPRoute. The default sends them to the service itself.
    pub fn tcp_rule(&self) -> &Arc<CompiledRule> {
        &self.tcp_rule
    }
}

fn host_key(parts: &request::Parts) -> Cow<'_, str> {
    // Trim the trailing dot of a fully qualified name, and a leading dot, which would look like a
    // suffix key.
    let named = host(parts).0.trim_matches('.');
    match named.bytes().any(|b| b.is_ascii_uppercase()) {
        true => named.to_ascii_lowercase().into(),
        false => named.into(),
    }
}

/// The rule that matched a request, with per-request state.
#[derive(Clone, Debug)]
pub struct MatchedRoute {
    /// The rule.
    pub rule: Arc<CompiledRule>,
    /// The match of that rule, to whose path rewrites refer.
    matcher: Arc<RequestMatcher>,
    /// The index of the selected backend.
    backend: Option<usize>,
    /// CORS headers to add to the response.
    cors_headers: Vec<(HeaderName, HeaderValue)>,
}

impl MatchedRoute {
    fn of(candidate: &RouteCandidate) -> Self {
        Self {
            rule: Arc::clone(&candidate.rule),
            matcher: Arc::clone(&candidate.matcher),
            backend: None,
            cors_headers: Vec::new(),
        }
    }

    /// Selects the faults to inject. Both `random` values are in `[0, 1)`.
    pub fn injected_fault(&self, headers: &HeaderMap, random: [f64; 2]) -> InjectedFault {
        self.rule.faults.sample(headers, random)
    }

    /// The redirect response, if the rule redirects.
    ///
    /// # Errors
    /// The resulting location is invalid.
    pub fn redirect(
        &self,
        parts: &request::Parts,
    ) -> Result<Option<RedirectResponse>, RewriteError> {
        self.rule
            .spec()
            .filters
            .redirect
            .as_ref()
            .map(|to| redirect(to, parts, &self.matcher))
            .transpose()
    }

    /// The response headers, if this is a CORS preflight request and the rule has a CORS filter.
    /// Otherwise the request is forwarded.
    pub fn preflight(&self, parts: &request::Parts) -> Option<Vec<(HeaderName, HeaderValue)>> {
        let cors = self.rule.spec().filters.cors.as_ref()?;
        cors::preflight_method(parts).map(|_| cors::preflight_headers(cors, &parts.headers))
    }

    /// Selects a backend by weight. `None` for a redirect. `random` is in `[0, 1)`; see
    /// [`golden_ratio_sequence`](super::golden_ratio_sequence).
    pub fn pick(&mut self, random: f64) -> Option<&RouteBackend> {
        self.backend = self.rule.pick_index(random);
        self.backend.and_then(|at| self.rule.backend(at))
    }

    /// Selects the backend of a session, if it still has a weight.
    pub fn resume(&mut self, token: SessionToken) -> Option<&RouteBackend> {
        self.backend = self
            .rule
            .backends()
            .position(|backend| SessionToken::backend_id(backend) == token.backend);
        self.backend.and_then(|at| self.rule.backend(at))
    }

    /// Selects the mirrors for the request. `random` returns values in `[0, 1)`.
    pub fn mirrors(&self, random: impl FnMut() -> f64) -> impl Iterator<Item = &RouteBackend> {
        self.rule.mirrors(self.backend, random)
    }

    /// Applies the request filters of the rule and the backend. The path must still be the one that
    /// was matched.
    ///
    /// # Errors
    /// The rewritten URI is invalid. The request must then not be sent.
    pub fn edit_request(&mut self, parts: &mut request::Parts) -> Result<(), RewriteError> {
        let cors = self.rule.spec().filters.cors.as_ref();
        self.cors_headers =
            cors.map(|cors| cors::response_headers(cors, &parts.headers)).unwrap_or_default();
        self.rule.edits.request(parts, &self.matcher)?;
        self.backend_edits().map_or(Ok(()), |edits| edits.request(parts, &self.matcher))
    }

    /// Whether any filter modifies the response.
    pub fn edits_response(&self) -> bool {
        !self.cors_headers.is_empty()
            || self.rule.edits.modifies_response()
            || self.backend_edits().is_some_and(MessageEdits::modifies_response)
    }

    /// Applies the response filters of the backend and the rule.
    pub fn edit_response(&self, parts: &mut response::Parts) {
        if let Some(edits) = self.backend_edits() {
            edits.response(parts);
        }
        self.rule.edits.response(parts);
        for (name, value) in &self.cors_headers {
            // The response may also vary by other headers.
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
