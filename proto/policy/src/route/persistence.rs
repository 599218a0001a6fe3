//! Session persistence: the token that leads a client back to its backend and endpoint.
//!
//! It is not signed. A client can only choose among the endpoints that it could get anyway.

use super::affinity::{cookie, hash};
use super::rule::{CompiledRule, RouteBackend};
use causeway_model::route::{SessionCarrier, SessionPersistence};
use http::header::SET_COOKIE;
use http::{HeaderMap, HeaderName, HeaderValue};

/// What a token says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionToken {
    /// See [`Self::backend_id`].
    pub backend: u64,
    /// Identifies the endpoint.
    pub endpoint: u64,
    /// In Unix seconds.
    pub issued_at: u64,
}

impl SessionToken {
    /// Identifies `backend`, whatever its position in the rule.
    pub fn backend_id(RouteBackend { service, port, cluster }: &RouteBackend) -> u64 {
        let cluster = cluster.as_ref().map_or("", |name| name.as_str());
        hash(format!("{service}:{port}@{cluster}").as_bytes())
    }

    /// The token for `rule` in a request's `headers`, unless it has expired at `now`.
    pub fn read(rule: &CompiledRule, headers: &HeaderMap, now: u64) -> Option<Self> {
        let spec = rule.spec().session_persistence.as_ref()?;
        let text = match spec.r#type {
            SessionCarrier::Cookie => cookie(headers, &name(rule, spec))?,
            SessionCarrier::Header => headers.get(name(rule, spec))?.as_bytes(),
        };
        let mut parts = str::from_utf8(text).ok()?.split('-');
        let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
        let token = Self { backend: next()?, endpoint: next()?, issued_at: next()? };
        let age = now.saturating_sub(token.issued_at);
        spec.absolute_timeout.is_none_or(|timeout| age <= timeout.get().as_secs()).then_some(token)
    }

    /// The response header that issues it. A cookie `is_secure` if the client uses HTTPS.
    pub fn header(self, rule: &CompiledRule, is_secure: bool) -> Option<(HeaderName, HeaderValue)> {
        let spec = rule.spec().session_persistence.as_ref()?;
        let Self { backend, endpoint, issued_at } = self;
        let name = name(rule, spec);
        let value = format!("{backend:x}-{endpoint:x}-{issued_at:x}");
        if spec.r#type == SessionCarrier::Header {
            return name.parse().ok().zip(value.parse().ok());
        }
        let lifetime = if spec.is_permanent() { spec.absolute_timeout } else { None };
        let age = lifetime
            .map(|lifetime| format!("; Max-Age={}", lifetime.get().as_secs()))
            .unwrap_or_default();
        let secure = if is_secure { "; Secure" } else { "" };
        Some((SET_COOKIE, format!("{name}={value}; Path=/; HttpOnly{age}{secure}").parse().ok()?))
    }
}

fn name(rule: &CompiledRule, spec: &SessionPersistence) -> String {
    let unique = || format!("session-{:x}", hash(rule.id().to_string().as_bytes()));
    spec.session_name.as_ref().map_or_else(unique, ToString::to_string)
}
