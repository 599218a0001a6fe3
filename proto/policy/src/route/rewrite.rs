//! Applies header modifiers and URL rewrites.

use super::compiler::RouteCompiler;
use super::matcher::RequestMatcher;
use causeway_model::route::{
    Filters, HeaderEntry as Written, HeaderModifier, PathModifier, UrlRewrite,
};
use causeway_model::{PathReadings, ReasonCode};
use http::header::HOST;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, request, response};
use regex::bytes::Captures;

/// Why a rewrite or redirect has no result. The request must not be forwarded as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RewriteError {
    /// The result is not a URI.
    #[error(
        "the route rewrites the request to the invalid URI {0:?}; check urlRewrite or \
         requestRedirect in the route"
    )]
    Invalid(String),
    /// A captured part of the path would lead out of the directory that the route names.
    #[error("the rewritten path would have a dot segment")]
    Traversal,
    /// A redirect keeps the request's host, but that has none.
    #[error("the route redirects to the request's host, but the request has no valid Host header")]
    NoHost,
}

impl RewriteError {
    /// A stable reason code for logs, metrics and responses.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Invalid(_) => ReasonCode::RewriteFailed,
            Self::Traversal => ReasonCode::BadPath,
            Self::NoHost => ReasonCode::BadRequest,
        }
    }
}

/// The compiled header modifiers and rewrite of a rule or backend.
#[derive(Clone, Debug, Default)]
pub(super) struct MessageEdits {
    request: HeaderEdits,
    response: HeaderEdits,
    rewrite: Option<UrlRewrite>,
}

#[derive(Clone, Debug, Default)]
struct HeaderEdits {
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
    remove: Vec<HeaderName>,
}

impl MessageEdits {
    pub(super) fn new(filters: &Filters, compiler: &mut RouteCompiler) -> Self {
        let request = HeaderEdits::new(filters.request_headers.as_ref(), compiler);
        let response = HeaderEdits::new(filters.response_headers.as_ref(), compiler);
        Self { request, response, rewrite: filters.rewrite.clone() }
    }

    /// Modifies a request that `matcher` has matched.
    pub(super) fn request(
        &self,
        parts: &mut request::Parts,
        matcher: &RequestMatcher,
    ) -> Result<(), RewriteError> {
        if let Some(rewrite) = &self.rewrite {
            rewrite_uri(rewrite, parts, matcher)?;
        }
        self.request.apply(&mut parts.headers);
        Ok(())
    }

    pub(super) fn modifies_response(&self) -> bool {
        let HeaderEdits { set, add, remove } = &self.response;
        !(set.is_empty() && add.is_empty() && remove.is_empty())
    }

    pub(super) fn response(&self, parts: &mut response::Parts) {
        self.response.apply(&mut parts.headers);
    }
}

impl HeaderEdits {
    fn new(modifier: Option<&HeaderModifier>, compiler: &mut RouteCompiler) -> Self {
        let Some(modifier) = modifier else { return Self::default() };
        let name = |name: &str, compiler: &mut RouteCompiler| {
            compiler.record(HeaderName::from_bytes(name.as_bytes()))
        };
        let pairs = |written: &[Written], compiler: &mut RouteCompiler| {
            let pair = |header: &Written| {
                let value = compiler.record(HeaderValue::from_str(header.value.as_str()));
                name(header.name.as_str(), compiler).zip(value)
            };
            written.iter().filter_map(pair).collect()
        };
        let set = pairs(&modifier.set, compiler);
        let add = pairs(&modifier.add, compiler);
        let remove =
            modifier.remove.iter().filter_map(|header| name(header.as_str(), compiler)).collect();
        Self { set, add, remove }
    }

    fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.set {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name, value.clone());
        }
        for name in &self.remove {
            headers.remove(name);
        }
    }
}

/// Applies `change` to the `path` that `matcher` has matched.
pub(super) fn rewrite_path(
    change: &PathModifier,
    path: &str,
    matcher: &RequestMatcher,
) -> Result<String, RewriteError> {
    match change {
        PathModifier::Full(full) if full.as_str().contains('$') => match matcher.captures(path) {
            Some(groups) => expand(full.as_str(), &groups),
            None => Ok(full.to_string()),
        },
        PathModifier::Full(full) => Ok(full.to_string()),
        PathModifier::PrefixMatch(new) => {
            let rest = path.get(matcher.prefix_len()..).unwrap_or_default();
            let joined = format!("{}{rest}", new.as_str().trim_end_matches('/'));
            Ok(if joined.is_empty() { "/".to_owned() } else { joined })
        }
    }
}

/// Replaces `$1` to `$9` in `template`, where the expression has such a group.
fn expand(template: &str, groups: &Captures<'_>) -> Result<String, RewriteError> {
    let mut pieces = template.split('$');
    let mut path = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let number = piece.get(..1).and_then(|digit| digit.parse::<usize>().ok());
        match number.filter(|number| (1..groups.len()).contains(number)) {
            Some(number) => {
                let text = groups.get(number).map_or(&[][..], |group| group.as_bytes());
                path.push_str(&String::from_utf8_lossy(text));
                path.push_str(&piece[1..]);
            }
            None => path.extend(["$", piece]),
        }
    }
    // `/$1` with a group that starts with a slash
    let path = format!("/{}", path.trim_start_matches('/'));
    match PathReadings::of(&path) {
        Ok(readings) if !readings.has_traversal() => Ok(path),
        _ => Err(RewriteError::Traversal),
    }
}

/// Appends the query of `uri` to `path`.
pub(super) fn with_query(path: String, uri: &Uri) -> String {
    match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    }
}

fn rewrite_uri(
    rewrite: &UrlRewrite,
    parts: &mut request::Parts,
    matcher: &RequestMatcher,
) -> Result<(), RewriteError> {
    let mut uri = parts.uri.clone().into_parts();
    // CONNECT has no path
    if let Some(change) = rewrite.path.as_ref()
        && uri.path_and_query.is_some()
    {
        let path = with_query(rewrite_path(change, parts.uri.path(), matcher)?, &parts.uri);
        uri.path_and_query =
            Some(PathAndQuery::try_from(path.as_str()).map_err(|_| RewriteError::Invalid(path))?);
    }
    if let Some(host) = &rewrite.hostname {
        let wrong = || RewriteError::Invalid(host.to_string());
        if uri.authority.is_some() {
            uri.authority = Some(Authority::try_from(host.as_str()).map_err(|_| wrong())?);
        }
        if uri.authority.is_none() || parts.headers.contains_key(HOST) {
            parts.headers.insert(HOST, HeaderValue::from_str(host.as_str()).map_err(|_| wrong())?);
        }
    }
    parts.uri = Uri::from_parts(uri).map_err(|_| RewriteError::Invalid(parts.uri.to_string()))?;
    Ok(())
}
