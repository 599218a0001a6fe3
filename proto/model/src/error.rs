//! The parse error for names, IDs and addresses.

/// An invalid value, with the expected kind and the rule that it breaks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what} {value:?}: {rule}")]
pub struct ParseError {
    /// The expected kind of value, such as "service name" or "cluster id".
    pub what: &'static str,
    /// The given value, truncated to 128 characters.
    pub value: String,
    /// The rule that the value breaks, and how to fix it.
    pub rule: &'static str,
}

impl ParseError {
    /// Creates an error for `value`, which is not a valid `what` because it breaks `rule`.
    pub fn new(what: &'static str, value: &str, rule: &'static str) -> Self {
        Self { what, value: value.chars().take(128).collect(), rule }
    }
}
