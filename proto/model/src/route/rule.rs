//! Route rules and their validation.

use super::backend::BackendRefs;
use super::{
    BackendRef, CircuitBreaker, Filters, HedgePolicy, MethodMatch, OutlierDetection, PathMatch,
    PathModifier, RateLimit, RateLimitScope, RetryPolicy, RouteMatch, RouteTimeouts,
    SessionAffinity, SessionPersistence, UrlRewrite, validate::checked,
};
use crate::{BoundedVec, Label, Since};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How matching requests are handled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct RouteRule {
    /// The rule's name in logs and metrics, unique in the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(title = "name in logs")]
    pub name: Option<Label>,
    /// The rule applies to requests that match any entry, or to all requests if omitted. At most
    /// 128 per route.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub matches: BoundedVec<RouteMatch, 0, 64>,
    /// Filters applied to requests and responses, each at most once.
    #[serde(skip_serializing_if = "Filters::is_empty")]
    pub filters: Filters,
    /// Weighted backends for the requests. Defaults to the service itself.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    #[schemars(schema_with = "BackendRef::list_schema")]
    pub backend_refs: BackendRefs,
    /// Request timeouts. A shorter deadline from the caller takes precedence. 0s means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "RouteTimeouts::with_fallback")]
    pub timeouts: Option<RouteTimeouts>,
    /// Retry policy, for requests with a body of at most 64 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryPolicy>,
    /// Also sends a slow request to another endpoint and uses the first response. Applies to
    /// requests that are safe to repeat (see retry.idempotent), with a body of at most 64 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hedge: Option<HedgePolicy>,
    /// Request rate limit. Excess requests get 429.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// Limits that protect a backend from overload. Omitted limits do not apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circuit_breaker: Option<CircuitBreaker>,
    /// Requests with the same value of this key go to the same endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_affinity: Option<SessionAffinity>,
    /// Whether to limit concurrent requests to what a backend can handle without queuing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub adaptive_concurrency: bool,
    /// Keeps a client with its backend and endpoint, by a cookie or header that the mesh sets.
    #[serde(skip_serializing_if = "Since::<4>::omit")]
    pub session_persistence: Option<SessionPersistence>,
    /// When failing endpoints of the backends are ejected. Rules with the same backend share it.
    #[serde(skip_serializing_if = "Since::<4>::omit")]
    pub outlier_detection: Option<OutlierDetection>,
    /// Whether new TCP connections may go to other clusters while the near endpoints are
    /// overloaded, as requests do. Only a rule that matches everything applies to connections.
    #[serde(skip_serializing_if = "Since::<5>::omit")]
    #[schemars(extend("default" = false))]
    pub tcp_overflow: bool,
    /// Requests with a larger body get 413.
    #[serde(skip_serializing_if = "Since::<5>::omit")]
    #[schemars(title = "bytes")]
    pub max_body_bytes: Option<u64>,
}

checked!(RouteRule);

impl RouteRule {
    /// Whether the service's sidecars enforce a rate limit per client.
    pub fn has_per_client_limit(&self) -> bool {
        self.rate_limit.is_some_and(|limit| limit.per == Some(RateLimitScope::Client))
    }

    /// The path modifiers of all redirects and rewrites.
    pub fn path_modifiers(&self) -> impl Iterator<Item = &PathModifier> {
        let redirected = self.filters.redirect.iter().filter_map(|redirect| redirect.path.as_ref());
        redirected.chain(self.url_rewrites().filter_map(|rewrite| rewrite.path.as_ref()))
    }

    fn has_rewrite(&self) -> bool {
        self.url_rewrites().next().is_some()
    }

    fn url_rewrites(&self) -> impl Iterator<Item = &UrlRewrite> {
        let backends =
            self.backend_refs.iter().filter_map(|backend| backend.filters.rewrite.as_ref());
        self.filters.rewrite.iter().chain(backends)
    }

    fn validation_errors(&self) -> Vec<&'static str> {
        let redirect = self.filters.redirect.as_ref();
        let mut paths = self.path_modifiers();
        let prefix = paths.any(|path| matches!(path, PathModifier::PrefixMatch(_)))
            && !self.matches.iter().all(is_prefix);
        let of_backends = || self.backend_refs.iter().map(|backend| &backend.filters);
        let rewrites_twice = self.filters.rewrite.is_some()
            && of_backends().any(|filters| filters.rewrite.is_some());
        let mirrors =
            self.filters.mirrors.iter().chain(of_backends().flat_map(|filters| &filters.mirrors));
        let mirror_has_filters =
            mirrors.into_iter().any(|mirror| !mirror.backend_ref.filters.is_empty());
        let all_weights_zero = !self.backend_refs.is_empty()
            && self.backend_refs.iter().all(|backend| backend.weight.get() == 0);
        let path_and_grpc_method = self
            .matches
            .iter()
            .any(|one| one.path.is_some() && matches!(one.method, Some(MethodMatch::Grpc(_))));
        let validation_errors = [
            of_backends().find_map(Filters::backend_filter_error),
            (self.session_affinity.is_some() && self.session_persistence.is_some()).then_some(
                "sessionAffinity and sessionPersistence both choose the endpoint: keep only one",
            ),
            (self.has_per_client_limit() && self.rate_limit.is_some_and(|limit| limit.per_address))
                .then_some("rateLimit has both per: client and perAddress: keep only one"),
            (self.max_body_bytes == Some(0))
                .then_some("maxBodyBytes is 0: omit it for no limit, or give a positive number"),
            rewrites_twice
                .then_some("urlRewrite is set in both the rule and a backend: keep only one"),
            mirror_has_filters.then_some(
                "the backend of requestMirror cannot have filters: it \
                gets copies of the forwarded requests",
            ),
            (redirect.is_some() && !self.backend_refs.is_empty()).then_some(
                "a redirected request is not forwarded: remove backendRefs or requestRedirect",
            ),
            prefix.then_some(
                "replacePrefixMatch needs a prefix: give every match a path of type \
                PathPrefix, or use replaceFullPath",
            ),
            all_weights_zero
                .then_some("every backend has weight 0: at least one needs a positive weight"),
            (self.has_per_client_limit() && (redirect.is_some() || self.has_rewrite())).then_some(
                "rateLimit.per: client counts requests as they arrive at the service: set the \
                 limit in a rule that matches the result of urlRewrite or requestRedirect",
            ),
            path_and_grpc_method.then_some(
                "the path of a gRPC request is its service and method: \
                remove path or method from the match",
            ),
        ];
        validation_errors.into_iter().flatten().collect()
    }
}

/// Whether the match has a path prefix that can be replaced.
fn is_prefix(one: &RouteMatch) -> bool {
    let path = matches!(one.path, None | Some(PathMatch::Prefix(_)));
    path && !matches!(one.method, Some(MethodMatch::Grpc(_)))
}
