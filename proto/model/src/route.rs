//! The `Route` kind: how requests and connections to a service are handled.
//!
//! It combines the Gateway API's HTTPRoute, GRPCRoute and TCPRoute, with the same field semantics.
//! A backend's `cluster`, `faultInjection`, `rateLimit`, `circuitBreaker`, `sessionAffinity`,
//! `adaptiveConcurrency` and most of `retry` are extensions. A rule without backends sends to the
//! service itself, so a rule can consist of just a timeout.
//!
//! These types need a self-describing format (JSON, YAML). In other formats, such as the registry
//! log, the whole route is stored as JSON. An invalid value is reported at its field, and a
//! conflict between fields at the enclosing rule.

mod backend;
mod cors;
mod external_auth;
mod filters;
mod grpc;
mod limits;
mod matches;
mod parent;
mod persistence;
mod retry;
mod rule;
mod strings;
#[cfg(test)]
mod tests;
mod units;
pub(crate) mod validate;

pub use backend::{BackendRef, Filters, RequestMirror, Weight};
pub use cors::Cors;
pub use external_auth::{AuthBackend, AuthProtocol, ExternalAuth, ForwardBody, GrpcAuth, HttpAuth};
pub use filters::{
    FaultAbort, FaultDelay, FaultInjection, HeaderEntry, HeaderModifier, PathModifier,
    RedirectScheme, RedirectStatus, RequestRedirect, UrlRewrite,
};
pub use grpc::{GrpcCode, GrpcMethodMatch};
pub use limits::{
    CircuitBreaker, OutlierDetection, RateLimit, RateLimitScope, SessionAffinity, SuccessRate,
};
pub use matches::{
    FieldMatch, HeaderMatch, MethodMatch, PathMatch, QueryMatch, RouteMatch, ValueMatch,
};
pub use parent::{ParentRef, RouteCaller};
pub use persistence::{CookieConfig, CookieLifetime, SessionCarrier, SessionPersistence};
pub use retry::{HedgePolicy, RetryBudgetSpec, RetryOn, RetryPolicy, RouteTimeouts};
pub use rule::RouteRule;
pub use strings::{
    AbsolutePath, CookieKey, CorsMethod, EditableHeader, GrpcName, HeaderKey, HeaderText,
    HostPattern, Hostname, HttpMethod, OriginPattern, Pattern, QueryKey,
};
pub use units::{Percent, RouteDuration};

use crate::{BoundedVec, ParseError, ServiceName, format};
use derive_more::Display;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The name of a route: `NAME.NAMESPACE` (`canary.shop`). Routes are ordered by namespace, then by
/// name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(transparent)]
pub struct RouteName(ServiceName);

impl FromStr for RouteName {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let wrong = |_| {
            ParseError::new(
                "route name",
                s,
                "expected NAME.NAMESPACE, two DNS labels, for example canary.shop",
            )
        };
        s.parse().map(Self).map_err(wrong)
    }
}

impl fmt::Debug for RouteName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RouteName({self})")
    }
}

/// The specification of a `Route` document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct Route {
    /// The services that the route applies to, each for one port or all ports.
    pub parent_refs: BoundedVec<ParentRef, 1, 16>,
    /// The request hosts that the route applies to; *.a.b matches all subdomains of a.b. Defaults
    /// to all hosts.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub hostnames: BoundedVec<HostPattern, 0, 16>,
    /// Each request is handled by the best-matching rule across all routes of the service, as in
    /// the Gateway API. Unmatched requests get 404.
    pub rules: BoundedVec<RouteRule, 1, 64>,
}

impl Route {
    /// Maximum number of matches across all rules. A request may be compared with each.
    pub const MAX_MATCHES: usize = 128;
    /// Maximum number of regular expressions across all matches. Each takes up to 256 KiB compiled.
    pub const MAX_PATTERNS: usize = 64;
    /// Maximum size as JSON, in bytes.
    pub const MAX_SIZE: usize = 16 * 1024;
    /// Maximum number of routes of a service for all callers, and again for each caller namespace,
    /// so that they fit in one message to a sidecar.
    pub const MAX_PER_SERVICE: usize = 16;

    /// Serializes to JSON, omitting empty fields.
    ///
    /// # Errors
    /// A value cannot be represented in JSON.
    pub fn to_json(&self) -> Result<String, serde_json::Error> {
        format::in_version(format::LATEST, || serde_json::to_string(self))
    }

    /// Parses the output of [`to_json`](Self::to_json), possibly from another release.
    ///
    /// # Errors
    /// The route is invalid or has fields unknown to this release.
    pub fn from_json(text: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(text)
    }

    /// Whether a rule sets `rateLimit.per`, which earlier releases cannot parse.
    pub fn has_rate_limit_scope(&self) -> bool {
        self.rules.iter().any(|rule| rule.rate_limit.is_some_and(|limit| limit.per.is_some()))
    }

    /// Whether the route uses features that the first release cannot parse.
    pub fn needs_later_release(&self) -> bool {
        let oldest = format::OLDEST_RELEASED;
        format::in_oldest_version(oldest, || serde_json::to_string(self)).0 > oldest
    }

    /// Strips the fields that are newer than the format `version`, so that an older sidecar can
    /// apply the rest. Requests that need external authorization then fail.
    ///
    /// # Errors
    /// The rest is not a valid route.
    pub fn downgrade(&self, version: u16) -> Result<Self, serde_json::Error> {
        if version >= format::LATEST {
            return Ok(self.clone());
        }
        let mut route = self.clone();
        for rule in route.rules.iter_mut().filter(|rule| rule.filters.external_auth.is_some()) {
            rule.filters.fault = Some(serde_json::from_str(r#"{"abort":{"statusCode":503}}"#)?);
        }
        Self::from_json(&format::in_version(version, || serde_json::to_string(&route))?)
    }

    /// Restricts the route to the parents for which `kept` is true. `None` if none remain.
    pub fn for_parents(&self, kept: impl Fn(&ParentRef) -> bool) -> Option<Self> {
        let parents: Vec<ParentRef> =
            self.parent_refs.iter().filter(|parent| kept(parent)).cloned().collect();
        let parent_refs = parents.try_into().ok()?;
        Some(Self { parent_refs, ..self.clone() })
    }

    fn validation_errors(&self) -> Vec<String> {
        let matches = || self.rules.iter().flat_map(|rule| &rule.matches);
        let faults = self
            .rules
            .iter()
            .filter_map(|rule| rule.filters.fault.as_ref())
            .flat_map(|fault| &fault.headers);
        let in_faults =
            faults.filter(|header| matches!(header.test, ValueMatch::Pattern(_))).count();
        let patterns = matches().map(RouteMatch::regex_count).sum::<usize>() + in_faults;
        let mut validation_errors = Vec::new();
        for (what, count, max) in [
            ("matches", matches().count(), Self::MAX_MATCHES),
            ("regular expressions", patterns, Self::MAX_PATTERNS),
        ] {
            if count > max {
                validation_errors.push(format!(
                    "its rules have {count} {what} in total, the limit is {max}: split the route"
                ));
            }
        }
        let size = self.to_json().map_or(0, |json| json.len());
        if size > Self::MAX_SIZE {
            validation_errors.push(format!(
                "it takes {size} bytes as JSON: split it into routes of at most {} bytes",
                Self::MAX_SIZE
            ));
        }
        let mut names = BTreeSet::new();
        let duplicates = self
            .rules
            .iter()
            .filter_map(|rule| rule.name.as_ref())
            .filter(|name| !names.insert(*name));
        validation_errors
            .extend(duplicates.map(|name| format!("two rules are named {name}: rename one")));
        if self.rules.iter().any(RouteRule::has_per_client_limit)
            && !self.parent_refs.iter().all(ParentRef::is_for_all)
        {
            let cause = "rateLimit.per: client applies to all callers of the service: remove from \
                in parentRefs";
            validation_errors.push(cause.to_owned());
        }
        if self.rules.iter().any(|rule| rule.has_per_client_limit() && !self.targets_parent(rule)) {
            let cause = "rateLimit.per: client is enforced at the services in parentRefs, but this \
                rule sends all requests to other services: set the limit in a route for those \
                services";
            validation_errors.push(cause.to_owned());
        }
        validation_errors
    }

    /// Whether `rule` sends requests to one of the route's parent services.
    fn targets_parent(&self, rule: &RouteRule) -> bool {
        let is_parent = |backend: &BackendRef| {
            self.parent_refs.iter().any(|parent| parent.name == backend.name)
        };
        rule.backend_refs.is_empty() || rule.backend_refs.iter().any(is_parent)
    }
}

impl Serialize for Route {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return Self::serialize(self, serializer);
        }
        // The enclosing record needs the version that the route needs.
        let (version, json) = format::encode(|| serde_json::to_string(self));
        format::require(version);
        serializer.serialize_str(&json.map_err(S::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for Route {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Self::from_json(&String::deserialize(deserializer)?).map_err(D::Error::custom);
        }
        let route = Self::deserialize(deserializer)?;
        let validation_errors = route.validation_errors();
        if validation_errors.is_empty() {
            Ok(route)
        } else {
            Err(D::Error::custom(validation_errors.join("; ")))
        }
    }
}
