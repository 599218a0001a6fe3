//! A rule: for some requests, where they go and how.

use super::{
    BackendRef, BoundedVec, CircuitBreaker, Filters, HedgePolicy, MethodMatch, PathMatch, PathModifier,
    RateLimit, RateLimitScope, RetryPolicy, RouteMatch, RouteTimeouts, SessionAffinity, UrlRewrite,
    validate::checked,
};
use crate::Label;
use serde::{Deserialize, Serialize};

/// What becomes of the requests that match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteRule {
    /// What it is called in logs and metrics; no other rule of the route has this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Label>,
    /// It is for requests that match one of these; without any, for all.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub matches: BoundedVec<RouteMatch, 0, 64>,
    /// What is done to requests and answers on their way.
    #[serde(skip_serializing_if = "Filters::is_empty")]
    pub filters: Filters,
    /// Where requests go, by weight; without any, to the service that the client asked for.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub backend_refs: BoundedVec<BackendRef, 0, 16>,
    /// How long they may take.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeouts: Option<RouteTimeouts>,
    /// What is tried again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryPolicy>,
    /// What is asked of two endpoints at once, when the first takes long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hedge: Option<HedgePolicy>,
    /// How many requests pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// When a backend is left alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circuit_breaker: Option<CircuitBreaker>,
    /// What goes to the same endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_affinity: Option<SessionAffinity>,
    /// Whether as many requests are under way to a backend as it answers without a queue, and no more.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub adaptive_concurrency: bool,
}

checked!(RouteRule);

impl RouteRule {
    /// Whether sidecars of the service count the requests of each client.
    pub fn has_per_client_limit(&self) -> bool {
        self.rate_limit.is_some_and(|limit| limit.per == Some(RateLimitScope::Client))
    }

    /// What becomes of paths, of requests that are sent or redirected.
    pub fn path_modifiers(&self) -> impl Iterator<Item = &PathModifier> {
        let redirected = self.filters.redirect.iter().filter_map(|redirect| redirect.path.as_ref());
        redirected.chain(self.url_rewrites().filter_map(|rewrite| rewrite.path.as_ref()))
    }

    fn has_rewrite(&self) -> bool {
        self.url_rewrites().next().is_some()
    }

    fn url_rewrites(&self) -> impl Iterator<Item = &UrlRewrite> {
        let backends = self.backend_refs.iter().filter_map(|backend| backend.filters.rewrite.as_ref());
        self.filters.rewrite.iter().chain(backends)
    }

    fn validation_errors(&self) -> Vec<&'static str> {
        let redirect = self.filters.redirect.as_ref();
        let mut paths = self.path_modifiers();
        let prefix = paths.any(|path| matches!(path, PathModifier::PrefixMatch(_)))
            && !self.matches.iter().all(is_prefix);
        let of_backends = || self.backend_refs.iter().map(|backend| &backend.filters);
        let rewrites_twice =
            self.filters.rewrite.is_some() && of_backends().any(|filters| filters.rewrite.is_some());
        let mirrors = self.filters.mirrors.iter().chain(of_backends().flat_map(|filters| &filters.mirrors));
        let mirror_has_filters = mirrors.into_iter().any(|mirror| !mirror.backend_ref.filters.is_empty());
        let all_weights_zero = !self.backend_refs.is_empty()
            && self.backend_refs.iter().all(|backend| backend.weight.get() == 0);
        let path_and_grpc_method = self
            .matches
            .iter()
            .any(|one| one.path.is_some() && matches!(one.method, Some(MethodMatch::Grpc(_))));
        let validation_errors = [
            of_backends().find_map(Filters::backend_filter_error),
            rewrites_twice.then_some("urlRewrite is in the rule and in a backend: write it in one of them"),
            mirror_has_filters.then_some("the backend of requestMirror has no filters: its requests are copies of those that are sent"),
            (redirect.is_some() && !self.backend_refs.is_empty())
                .then_some("a redirected request is sent to no server: take backendRefs or requestRedirect out"),
            prefix.then_some("replacePrefixMatch needs a prefix: give each of the matches a path of type PathPrefix, or use replaceFullPath"),
            all_weights_zero.then_some("every backend has weight 0: give one of them more"),
            (self.has_per_client_limit() && (redirect.is_some() || self.has_rewrite()))
                .then_some("rateLimit.per: client counts requests as they arrive at the service: limit clients in a rule for what urlRewrite or requestRedirect makes of them"),
            path_and_grpc_method.then_some("the path of a gRPC request is its service and method: take path or method out of the match"),
        ];
        validation_errors.into_iter().flatten().collect()
    }
}

/// Whether the path that matches has a prefix that can be replaced.
fn is_prefix(one: &RouteMatch) -> bool {
    let path = matches!(one.path, None | Some(PathMatch::Prefix(_)));
    path && !matches!(one.method, Some(MethodMatch::Grpc(_)))
}
