//! Request matching and match precedence.

use super::compiler::{RouteCompiler, ValueMatcher};
use super::request::{MatchInput, has_header, is_grpc};
use causeway_model::RequestPath;
use causeway_model::route::{GrpcMethodMatch, MethodMatch, PathMatch, Pattern, RouteMatch};
use http::{HeaderName, Method};
use regex::bytes::{Captures, Regex};

/// A compiled route match.
#[derive(Clone, Debug)]
pub(super) struct RequestMatcher {
    path: PathMatcher,
    method: Option<Method>,
    grpc: bool,
    headers: Vec<(HeaderName, ValueMatcher)>,
    query: Vec<(String, ValueMatcher)>,
}

#[derive(Clone, Debug)]
enum PathMatcher {
    Exact(String),
    /// Has no trailing slash.
    Prefix(String),
    Pattern(Regex),
    /// A gRPC method of any service: the second of exactly two segments.
    Method(String),
}

/// The precedence of a match, according to the Gateway API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MatchRank {
    pub(super) path: PathRank,
    method: bool,
    headers: usize,
    query: usize,
}

/// Ordered from lowest to highest precedence. The Gateway API does not rank regular expressions.
/// Here only exact paths beat them; otherwise a catch-all `/` prefix would shadow them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PathRank {
    Everything,
    Method,
    Prefix(usize),
    Pattern,
    Exact,
}

impl PathRank {
    /// The [`RequestMatcher::literal_path`] that a matcher of this rank needs to match `path`.
    pub(super) fn compared_part(self, path: &str) -> &str {
        match self {
            Self::Exact => path,
            Self::Prefix(length) => path.get(..length).unwrap_or_default(),
            Self::Everything | Self::Method | Self::Pattern => "",
        }
    }
}

impl RequestMatcher {
    /// Compiles `spec`. `location` is its path in the route, for error messages.
    pub(super) fn new(
        spec: &RouteMatch,
        location: &str,
        compiler: &mut RouteCompiler,
    ) -> Option<Self> {
        let grpc = match &spec.method {
            Some(MethodMatch::Grpc(method)) => Some(method),
            _ => None,
        };
        let path = match grpc {
            Some(method) => grpc_path(method, compiler.at(format!("{location}.method"))),
            None => http_path(spec.path.as_ref(), compiler.at(format!("{location}.path"))),
        };
        let method = match &spec.method {
            Some(MethodMatch::Http(method)) => compiler
                .at(format!("{location}.method"))
                .record(Method::from_bytes(method.as_str().as_bytes()))
                .map(Some),
            _ => Some(None),
        };
        let mut headers = Vec::new();
        for (at, header) in spec.headers.iter().enumerate() {
            let compiler = compiler.at(format!("{location}.headers[{at}]"));
            let name = compiler.record(HeaderName::from_bytes(header.name.as_str().as_bytes()));
            headers.extend(name.zip(compiler.value_matcher(&header.test)));
        }
        let mut query = Vec::new();
        for (at, parameter) in spec.query_params.iter().enumerate() {
            let test =
                compiler.at(format!("{location}.queryParams[{at}]")).value_matcher(&parameter.test);
            query.extend(test.map(|test| (parameter.name.as_str().to_owned(), test)));
        }
        Some(Self { path: path?, method: method?, grpc: grpc.is_some(), headers, query })
    }

    pub(super) fn rank(&self) -> MatchRank {
        let path = match &self.path {
            PathMatcher::Exact(_) => PathRank::Exact,
            PathMatcher::Pattern(_) => PathRank::Pattern,
            PathMatcher::Prefix(prefix_len) if prefix_len.is_empty() => PathRank::Everything,
            PathMatcher::Prefix(prefix_len) => PathRank::Prefix(prefix_len.len()),
            PathMatcher::Method(_) => PathRank::Method,
        };
        MatchRank {
            path,
            method: self.method.is_some() || self.grpc,
            headers: self.headers.len(),
            query: self.query.len(),
        }
    }

    pub(super) fn matches_all_paths(&self) -> bool {
        matches!(&self.path, PathMatcher::Prefix(prefix_len) if prefix_len.is_empty())
    }

    /// The exact path or the prefix. Empty for other matchers.
    pub(super) fn literal_path(&self) -> &str {
        match &self.path {
            PathMatcher::Exact(text) | PathMatcher::Prefix(text) => text,
            PathMatcher::Pattern(_) | PathMatcher::Method(_) => "",
        }
    }

    /// Whether it matches `request`, if that had `path`.
    pub(super) fn matches(&self, request: &MatchInput<'_>, path: &str) -> bool {
        self.path.matches(path) && self.matches_apart_from_path(request)
    }

    /// The groups of its regular expression in `path`.
    pub(super) fn captures<'p>(&self, path: &'p str) -> Option<Captures<'p>> {
        let PathMatcher::Pattern(pattern) = &self.path else { return None };
        pattern.captures(path.as_bytes())
    }

    /// Whether it matches only if `path` is read as the most lenient application would.
    pub(super) fn matches_only_leniently(
        &self,
        request: &MatchInput<'_>,
        path: &RequestPath,
    ) -> bool {
        let lenient = path.lenient_form();
        let own = self.literal_path().trim_end_matches('/');
        let rest = lenient.split_at_checked(own.len());
        let rest = rest.filter(|(start, _)| start.eq_ignore_ascii_case(own.as_bytes()));
        let is_match = match &self.path {
            PathMatcher::Exact(_) => matches!(rest, Some((_, []))),
            PathMatcher::Prefix(_) => matches!(rest, Some((_, [] | [b'/', ..]))),
            PathMatcher::Pattern(pattern) => pattern.is_match(lenient),
            PathMatcher::Method(_) => false,
        };
        is_match && !self.path.matches(path.as_str()) && self.matches_apart_from_path(request)
    }

    fn matches_apart_from_path(&self, request: &MatchInput<'_>) -> bool {
        let parts = request.parts;
        self.method.as_ref().is_none_or(|method| *method == parts.method)
            && (!self.grpc || is_grpc(&parts.headers))
            && self.headers.iter().all(|(name, test)| has_header(&parts.headers, name, test))
            && self.query.iter().all(|(name, test)| request.has_query(name, test))
    }

    /// The length of the matched path prefix.
    pub(super) fn prefix_len(&self) -> usize {
        if let PathMatcher::Prefix(prefix_len) = &self.path { prefix_len.len() } else { 0 }
    }
}

impl PathMatcher {
    fn matches(&self, path: &str) -> bool {
        match self {
            Self::Exact(exact) => path == exact,
            Self::Prefix(prefix) => path
                .strip_prefix(prefix.as_str())
                .is_some_and(|rest| prefix.is_empty() || rest.is_empty() || rest.starts_with('/')),
            Self::Pattern(pattern) => pattern.is_match(path.as_bytes()),
            Self::Method(method) => {
                let parts = path.strip_prefix('/').and_then(|path| path.split_once('/'));
                parts.is_some_and(|(service, called)| !service.is_empty() && called == method)
            }
        }
    }
}

fn http_path(path: Option<&PathMatch>, compiler: &mut RouteCompiler) -> Option<PathMatcher> {
    Some(match path {
        None => PathMatcher::Prefix(String::new()),
        Some(PathMatch::Exact(path)) => PathMatcher::Exact(path.as_str().to_owned()),
        Some(PathMatch::Prefix(path)) => {
            PathMatcher::Prefix(path.as_str().trim_end_matches('/').to_owned())
        }
        Some(PathMatch::Pattern(pattern)) => {
            PathMatcher::Pattern(compiler.anchored_regex(pattern.as_str())?)
        }
    })
}

/// The path of a gRPC call is `/SERVICE/METHOD`.
fn grpc_path(method: &GrpcMethodMatch, compiler: &mut RouteCompiler) -> Option<PathMatcher> {
    Some(match method {
        GrpcMethodMatch::Service(service) => PathMatcher::Prefix(format!("/{service}")),
        GrpcMethodMatch::Method(method) => PathMatcher::Method(method.as_str().to_owned()),
        GrpcMethodMatch::Exact(service, method) => {
            PathMatcher::Exact(format!("/{service}/{method}"))
        }
        GrpcMethodMatch::Patterns(service, method) => {
            let part = |pattern: &Option<Pattern>, compiler: &mut RouteCompiler| {
                let pattern = pattern.as_ref().map_or("[^/]+", Pattern::as_str);
                // Validate each separately, so that one cannot break out of its group.
                compiler.anchored_regex(pattern).map(|_| pattern.to_owned())
            };
            let service = part(service, compiler);
            let method = part(method, compiler);
            PathMatcher::Pattern(
                compiler.anchored_regex(&format!("/(?:{})/(?:{})", service?, method?))?,
            )
        }
    })
}
