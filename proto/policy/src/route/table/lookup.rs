//! Route lookup with path normalization and CORS preflight handling.

use super::{MatchedRoute, RouteTable, cors};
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
    /// The path cannot be normalized, and no rule matches without using it.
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
                Ok(self.match_request(parts))
            }
            // the application could read it as a path of the rule with the authorization
            Err(bad) if self.has_external_auth => Err(bad),
            Err(bad) => {
                let chosen = self.match_request_among(parts, |matcher| matcher.matches_all_paths());
                let chosen = chosen.filter(|chosen| !chosen.changes_path());
                chosen.map(Some).ok_or(bad)
            }
        }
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
