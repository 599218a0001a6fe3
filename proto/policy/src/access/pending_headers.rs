//! The headers of a request that its authorization servers may still set or remove.

use causeway_model::route::{AuthProtocol, ExternalAuth};

/// The headers whose values are unknown until some authorization servers have responded.
#[derive(Clone, Debug)]
pub struct PendingHeaders<'a>(pub &'a [&'a ExternalAuth]);

impl PendingHeaders<'_> {
    /// Whether one of the servers may change the header `name`.
    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|server| may_change(server, name))
    }

    /// Whether one of the servers may change the end user's token.
    pub fn contains_token(&self) -> bool {
        self.contains(http::header::AUTHORIZATION.as_str())
    }
}

fn may_change(server: &ExternalAuth, name: &str) -> bool {
    let (AuthProtocol::Http, Some(http)) = (&server.protocol, &server.http) else { return true };
    let listed = &http.allowed_response_headers;
    listed.is_empty() || listed.iter().any(|key| canonical(key.as_str()).eq(canonical(name)))
}

/// A server's header also replaces those that have `_` in place of `-`.
fn canonical(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().map(|byte| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() })
}
