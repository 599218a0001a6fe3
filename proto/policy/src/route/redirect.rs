//! Builds redirect responses.

use super::matcher::RequestMatcher;
use super::request::host;
use super::rewrite::{RewriteError, rewrite_path, with_query};
use causeway_model::route::{self, RedirectScheme};
use http::request::Parts;
use http::{HeaderValue, StatusCode};

/// A redirect response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedirectResponse {
    /// The status.
    pub status: StatusCode,
    /// The `location` header.
    pub location: HeaderValue,
}

/// Builds the redirect for a request that `matcher` has matched. Unset fields are taken from it.
pub(super) fn redirect(
    to: &route::RequestRedirect,
    parts: &Parts,
    matcher: &RequestMatcher,
) -> Result<RedirectResponse, RewriteError> {
    let scheme = match to.scheme {
        Some(RedirectScheme::Http) => "http",
        Some(RedirectScheme::Https) => "https",
        None => parts.uri.scheme_str().unwrap_or("http"),
    };
    let (named, named_port) = host(parts);
    let host = to.hostname.as_ref().map_or(named, |host| host.as_str());
    if host.is_empty() {
        return Err(RewriteError::NoHost);
    }
    // The request's port only applies to the request's scheme.
    let port = match (to.port, to.scheme) {
        (Some(port), _) => Some(port.to_string()),
        (None, Some(_)) => None,
        (None, None) => named_port.map(str::to_owned),
    };
    let default_port = if scheme == "https" { "443" } else { "80" };
    let port =
        port.filter(|port| port != default_port).map(|port| format!(":{port}")).unwrap_or_default();
    let path = match &to.path {
        Some(change) => rewrite_path(change, parts.uri.path(), matcher)?,
        None => parts.uri.path().to_owned(),
    };
    let location = format!("{scheme}://{host}{port}{}", with_query(path, &parts.uri));
    let status = StatusCode::from_u16(to.status_code.into());
    // As bytes, because clients also send targets that are not ASCII.
    match (status, HeaderValue::from_bytes(location.as_bytes())) {
        (Ok(status), Ok(location)) => Ok(RedirectResponse { status, location }),
        _ => Err(RewriteError::Invalid(location)),
    }
}
