//! Checks that an application cannot take a path for one that the routes keep from the client.

use super::{CompiledRule, HostRoutes, MatchInput, RouteCandidate, RouteTable, host_key};
use causeway_model::{PathReadings, RequestPathError};
use http::request;
use std::sync::Arc;

impl RouteTable {
    /// Succeeds if the rule `chosen` may serve `request`, however its path is read.
    pub(super) fn check_readings(
        &self,
        request: &MatchInput<'_>,
        chosen: Option<&RouteCandidate>,
        readings: &PathReadings,
    ) -> Result<(), RequestPathError> {
        // neither the server's decision nor the new directory would hold
        let depends_on_directory =
            |one: &RouteCandidate| one.rule.auth_server().is_some() || changes_path(&one.rule);
        if readings.has_traversal() && chosen.is_some_and(depends_on_directory) {
            return Err(RequestPathError::Ambiguous);
        }
        for reading in readings.iter().skip(1).map(|reading| reading.as_str()) {
            let is_covered = match (chosen, self.candidate_among(request, reading, |_| true)) {
                (None, None) => true,
                (Some(chosen), _) if !forwards(&chosen.rule) => true,
                (Some(chosen), Some(other)) => {
                    let is_exposed = chosen.matcher.matches(request, reading)
                        || !changes_path(&other.rule)
                            && chosen.rule.backends().eq(other.rule.backends());
                    is_exposed && !restricts_more(&other.rule, &chosen.rule)
                }
                _ => false,
            };
            if !is_covered {
                return Err(RequestPathError::Ambiguous);
            }
        }
        let resembles = |one: &RouteCandidate| {
            readings.iter().any(|reading| one.matcher.matches_only_leniently(request, reading))
        };
        let is_open = chosen.is_some_and(|chosen| chosen.rule.auth_server().is_none());
        if is_open && self.any_protected(request.parts, resembles) {
            return Err(RequestPathError::ResemblesProtected);
        }
        Ok(())
    }

    /// Whether `test` holds for a rule with external authorization for the request's host.
    pub(super) fn any_protected(
        &self,
        parts: &request::Parts,
        test: impl Fn(&RouteCandidate) -> bool,
    ) -> bool {
        self.has_external_auth
            && self.routes_for(&host_key(parts)).flat_map(HostRoutes::protected).any(test)
    }
}

pub(super) fn changes_path(rule: &CompiledRule) -> bool {
    rule.spec().path_modifiers().next().is_some()
}

fn forwards(rule: &CompiledRule) -> bool {
    rule.backends().next().is_some()
}

/// Whether `rule` may refuse a request that `other` lets pass.
fn restricts_more(rule: &Arc<CompiledRule>, other: &Arc<CompiledRule>) -> bool {
    let spec = rule.spec();
    let server = &spec.filters.external_auth;
    let other_body_limit = other.spec().max_body_bytes.unwrap_or(u64::MAX);
    let may_refuse = !forwards(rule)
        || spec.filters.fault.as_ref().is_some_and(|fault| fault.abort.is_some())
        || spec.rate_limit.is_some_and(|limit| Some(limit) != other.spec().rate_limit)
        || spec.max_body_bytes.is_some_and(|limit| limit < other_body_limit)
        || server.is_some() && *server != other.spec().filters.external_auth;
    may_refuse && !Arc::ptr_eq(rule, other)
}
