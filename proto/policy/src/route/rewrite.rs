//! Applies header modifiers and URL rewrites.

use super::compiler::RouteCompiler;
use causeway_model::ReasonCode;
use causeway_model::route::{
    Filters, HeaderEntry as Written, HeaderModifier, PathModifier, UrlRewrite,
};
use http::header::HOST;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, request, response};

/// A rewrite or redirect produced an invalid URI. The request must not be forwarded with the
/// original one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the route rewrites the request to the invalid URI {uri:?}; check urlRewrite or \
     requestRedirect in the route"
)]
pub struct RewriteError {
    /// The invalid URI.
    pub uri: String,
}

impl RewriteError {
    /// A stable reason code for logs, metrics and responses.
    pub fn reason(&self) -> ReasonCode {
        ReasonCode::RewriteFailed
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

    /// Modifies a request. `prefix` is the length of the matched path prefix.
    pub(super) fn request(
        &self,
        parts: &mut request::Parts,
        prefix: usize,
    ) -> Result<(), RewriteError> {
        if let Some(rewrite) = &self.rewrite {
            rewrite_uri(rewrite, parts, prefix)?;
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

/// Applies `change` to `path`. `prefix` is the length of the matched prefix.
pub(super) fn rewrite_path(change: &PathModifier, path: &str, prefix: usize) -> String {
    match change {
        PathModifier::Full(full) => full.as_str().to_owned(),
        PathModifier::PrefixMatch(new) => {
            let joined = format!(
                "{}{}",
                new.as_str().trim_end_matches('/'),
                path.get(prefix..).unwrap_or_default()
            );
            if joined.is_empty() { "/".to_owned() } else { joined }
        }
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
    prefix: usize,
) -> Result<(), RewriteError> {
    let mut uri = parts.uri.clone().into_parts();
    // CONNECT has no path
    if let Some(change) = rewrite.path.as_ref()
        && uri.path_and_query.is_some()
    {
        let path = with_query(rewrite_path(change, parts.uri.path(), prefix), &parts.uri);
        uri.path_and_query =
            Some(PathAndQuery::try_from(path.as_str()).map_err(|_| RewriteError { uri: path })?);
    }
    if let Some(host) = &rewrite.hostname {
        let wrong = || RewriteError { uri: host.to_string() };
        if uri.authority.is_some() {
            uri.authority = Some(Authority::try_from(host.as_str()).map_err(|_| wrong())?);
        }
        if uri.authority.is_none() || parts.headers.contains_key(HOST) {
            parts.headers.insert(HOST, HeaderValue::from_str(host.as_str()).map_err(|_| wrong())?);
        }
    }
    parts.uri = Uri::from_parts(uri).map_err(|_| RewriteError { uri: parts.uri.to_string() })?;
    Ok(())
}
