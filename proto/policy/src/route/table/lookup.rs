//! Paths that rules are compared with: only where a rule asks for one does it matter how a path is written.

use super::{MatchedRoute, RouteTable, cors};
use causeway_model::{RequestPath, RequestPathError};
use http::uri::PathAndQuery;
use http::{Method, Uri, request};
use std::mem;

impl RouteTable {
    /// The rule of a request; none if no route is for it. Where a rule asks for paths, that of the request is brought to its normal form, so
    /// that what is compared is what is sent. One that has none is for the rules that take all paths, and stays as it is.
    ///
    /// # Errors
    /// The path has no normal form, and all rules for the request ask for one.
    pub fn find(&self, parts: &mut request::Parts) -> Result<Option<MatchedRoute>, RequestPathError> {
        let Some(method) = cors::preflight_method(parts) else { return self.find_by_method(parts) };
        // a browser asks for the request that would follow
        let own = mem::replace(&mut parts.method, method);
        let found = self.find_by_method(parts);
        parts.method = own;
        match found {
            Ok(Some(chosen)) if chosen.rule.spec().filters.cors.is_some() => Ok(Some(chosen)),
            _ => self.find_by_method(parts),
        }
    }

    fn find_by_method(&self, parts: &mut request::Parts) -> Result<Option<MatchedRoute>, RequestPathError> {
        let path = parts.uri.path();
        if parts.method == Method::CONNECT || path == "*" || !self.uses_paths() {
            return Ok(self.match_request(parts));
        }
        match RequestPath::parse(path) {
            Ok(normal) => {
                if normal.as_str() != path {
                    parts.uri = with_path(&parts.uri, normal.as_str()).ok_or(RequestPathError::Forbidden)?;
                }
                Ok(self.match_request(parts))
            }
            Err(bad) => {
                let chosen = self.match_request_among(parts, |matcher| matcher.matches_all_paths());
                let chosen = chosen.filter(|chosen| !chosen.changes_path());
                chosen.map(Some).ok_or(bad)
            }
        }
    }

    /// Whether a rule is for some paths only, or changes them.
    fn uses_paths(&self) -> bool {
        let mut candidates = self.hosts.values().flatten();
        candidates.any(|candidate| !candidate.matcher.matches_all_paths() || changes_path(&candidate.rule))
    }
}

impl MatchedRoute {
    fn changes_path(&self) -> bool {
        changes_path(&self.rule)
    }
}

fn changes_path(rule: &super::CompiledRule) -> bool {
    rule.spec().path_modifiers().next().is_some()
}

/// `uri` with another path.
fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let text = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    parts.path_and_query = Some(PathAndQuery::try_from(text).ok()?);
    Uri::from_parts(parts).ok()
}
