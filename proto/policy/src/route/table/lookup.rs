//! Route lookup with path normalization and CORS preflight handling.

use super::readings::changes_path;
use super::{MatchInput, MatchedRoute, RouteTable, cors};
use crate::route::rewrite::with_query;
use causeway_model::{Defaults, PathReadings, RequestPath, RequestPathError};
use http::{Method, Uri, request};
use std::mem;

impl RouteTable {
    /// Whether a rule or an authorization server decides by the path.
    pub fn reads_paths(&self) -> bool {
        self.uses_paths || self.has_external_auth
    }

    /// Finds the rule for a request by the normal form of its path. That replaces the path if the
    /// rules could otherwise be bypassed; before `defaults` 0.3, whenever a rule uses paths.
    ///
    /// # Errors
    /// The application could read the path as one that the rules treat differently.
    pub fn find(
        &self,
        parts: &mut request::Parts,
        defaults: Defaults,
    ) -> Result<Option<MatchedRoute>, RequestPathError> {
        let Some(method) = cors::preflight_method(parts) else {
            return self.find_by_method(parts, defaults);
        };
        // Match a preflight request by the method of the request that will follow it.
        let own = mem::replace(&mut parts.method, method);
        let found = self.find_by_method(parts, defaults);
        parts.method = own;
        match found {
            Ok(Some(chosen)) if chosen.rule.spec().filters.cors.is_some() => Ok(Some(chosen)),
            _ => self.find_by_method(parts, defaults),
        }
    }

    fn find_by_method(
        &self,
        parts: &mut request::Parts,
        defaults: Defaults,
    ) -> Result<Option<MatchedRoute>, RequestPathError> {
        if parts.method == Method::CONNECT || parts.uri.path() == "*" || !self.uses_paths {
            return Ok(self.match_request(parts));
        }
        match defaults {
            Defaults::V0_2 => self.find_strictly(parts),
            Defaults::V0_3 => self.find_by_readings(parts),
        }
    }

    fn find_by_readings(
        &self,
        parts: &mut request::Parts,
    ) -> Result<Option<MatchedRoute>, RequestPathError> {
        let sent = parts.uri.path();
        let normal = PathReadings::of_normal_form(sent)?;
        let request = MatchInput::new(parts);
        let chosen = self.candidate_among(&request, normal.normal().as_str(), |_| true);
        self.check_readings(&request, chosen, &normal)?;
        let is_harmless = |sent: &str| {
            // a rewrite takes its parts from the path that is forwarded
            chosen.is_none_or(|one| !changes_path(&one.rule) || one.matcher.matches(&request, sent))
                && PathReadings::of(sent)
                    .is_ok_and(|all| self.check_readings(&request, chosen, &all).is_ok())
        };
        if normal.normal().as_str() != sent && !is_harmless(sent) {
            set_path(parts, normal.normal())?;
        }
        Ok(chosen.map(MatchedRoute::of))
    }

    /// A path with several readings stays unchanged, and only matches rules for all paths.
    fn find_strictly(
        &self,
        parts: &mut request::Parts,
    ) -> Result<Option<MatchedRoute>, RequestPathError> {
        match RequestPath::parse(parts.uri.path()) {
            Ok(normal) => {
                if normal.as_str() != parts.uri.path() {
                    set_path(parts, &normal)?;
                }
                let request = MatchInput::new(parts);
                let chosen = self.candidate_among(&request, normal.as_str(), |_| true);
                self.check_readings(&request, chosen, &normal.into())?;
                Ok(chosen.map(MatchedRoute::of))
            }
            // the application could read it as a path of the rule with the authorization
            Err(bad) if self.any_protected(parts, |_| true) => Err(bad),
            Err(bad) => {
                let chosen = self.match_request_among(parts, |matcher| matcher.matches_all_paths());
                let chosen = chosen.filter(|chosen| !changes_path(&chosen.rule));
                chosen.map(Some).ok_or(bad)
            }
        }
    }
}

/// Replaces the path and keeps the query.
fn set_path(parts: &mut request::Parts, path: &RequestPath) -> Result<(), RequestPathError> {
    let mut uri = parts.uri.clone().into_parts();
    let text = with_query(path.to_string(), &parts.uri);
    uri.path_and_query = Some(text.try_into().map_err(|_| RequestPathError::Forbidden)?);
    parts.uri = Uri::from_parts(uri).map_err(|_| RequestPathError::Forbidden)?;
    Ok(())
}
