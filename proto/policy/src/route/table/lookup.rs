//! Route lookup with path normalization and CORS preflight handling.

use super::{HostRoutes, MatchInput, MatchedRoute, RouteCandidate, RouteTable, cors, host_key};
use causeway_model::{RequestPath, RequestPathError};
use http::uri::PathAndQuery;
use http::{Method, Uri, request};
use std::mem;

impl RouteTable {
    /// Finds the rule for a request. If any rule uses paths, the path is normalized in place, so
    /// that the matched path is the forwarded path. A path that cannot be normalized stays
    /// unchanged and only matches rules for all paths.
    ///
    /// # Errors
    /// The path cannot be normalized, and no rule matches without using it. Or the application
    /// could read it as one that needs external authorization.
    pub fn find(
        &self,
        parts: &mut request::Parts,
    ) -> Result<Option<MatchedRoute>, RequestPathError> {
        let Some(method) = cors::preflight_method(parts) else { return self.find_by_method(parts) };
        // Match a preflight request by the method of the request that will follow it.
        let own = mem::replace(&mut parts.method, method);
        let found = self.find_by_method(parts);
        parts.method = own;
        match found {
            Ok(Some(chosen)) if chosen.rule.spec().filters.cors.is_some() => Ok(Some(chosen)),
            _ => self.find_by_method(parts),
        }
    }

    fn find_by_method(
        &self,
        parts: &mut request::Parts,
    ) -> Result<Option<MatchedRoute>, RequestPathError> {
        let path = parts.uri.path();
        if parts.method == Method::CONNECT || path == "*" || !self.uses_paths {
            return Ok(self.match_request(parts));
        }
        match RequestPath::parse(path) {
            Ok(normal) => {
                if normal.as_str() != path {
                    parts.uri = with_path(&parts.uri, normal.as_str())
                        .ok_or(RequestPathError::Forbidden)?;
                }
                let chosen = self.match_request(parts);
                let is_open =
                    chosen.as_ref().is_some_and(|matched| matched.rule.auth_server().is_none());
                let request = MatchInput::new(parts);
                let resembles = |candidate: &RouteCandidate| {
                    candidate.matcher.matches_only_leniently(&request, &normal)
                };
                match is_open && self.any_protected(parts, resembles) {
                    true => Err(RequestPathError::ResemblesProtected),
                    false => Ok(chosen),
                }
            }
            // the application could read it as a path of the rule with the authorization
            Err(bad) if self.any_protected(parts, |_| true) => Err(bad),
            Err(bad) => {
                let chosen = self.match_request_among(parts, |matcher| matcher.matches_all_paths());
                let chosen = chosen.filter(|chosen| !chosen.changes_path());
                chosen.map(Some).ok_or(bad)
            }
        }
    }

    /// Whether `test` holds for a rule with external authorization for the request's host.
    fn any_protected(
        &self,
        parts: &request::Parts,
        test: impl Fn(&RouteCandidate) -> bool,
    ) -> bool {
        self.has_external_auth
            && self.routes_for(&host_key(parts)).flat_map(HostRoutes::protected).any(test)
    }
}

impl MatchedRoute {
    fn changes_path(&self) -> bool {
        changes_path(&self.rule)
    }
}

pub(super) fn changes_path(rule: &super::CompiledRule) -> bool {
    rule.spec().path_modifiers().next().is_some()
}

/// Replaces the path of `uri`.
fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let text = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    parts.path_and_query = Some(PathAndQuery::try_from(text).ok()?);
    Uri::from_parts(parts).ok()
}
