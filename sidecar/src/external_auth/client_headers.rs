//! The headers that an authorization server adds to the response, such as a renewed cookie.

use http::{HeaderMap, HeaderName, HeaderValue};

/// What happens if the response has the header already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderAction {
    Append,
    AddIfAbsent,
    Replace,
    ReplaceIfPresent,
}

#[derive(Debug, Default)]
pub(crate) struct ClientHeaderEdits(Vec<(HeaderName, HeaderValue, HeaderAction)>);

impl ClientHeaderEdits {
    pub(super) fn push(&mut self, name: HeaderName, value: HeaderValue, action: HeaderAction) {
        self.0.push((name, value, action));
    }

    /// Adds those of a later check.
    pub(crate) fn extend(&mut self, later: Self) {
        self.0.extend(later.0);
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value, action) in &self.0 {
            match (action, headers.contains_key(name)) {
                (HeaderAction::AddIfAbsent, true) | (HeaderAction::ReplaceIfPresent, false) => {}
                (HeaderAction::Append, _) => _ = headers.append(name, value.clone()),
                _ => _ = headers.insert(name, value.clone()),
            }
        }
    }
}
