//! Name patterns with a wildcard.

use super::{checked_text, plain_text};
use crate::ParseError;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// Whether `name` matches `pattern`, in which one `*` matches zero or more characters.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((head, tail)) => {
            name.len() >= head.len() + tail.len() && name.starts_with(head) && name.ends_with(tail)
        }
    }
}

/// Whether `text` has 1 to `max_len` bytes, at most one `*`, and otherwise only bytes that `letter`
/// accepts.
fn is_pattern(text: &str, max_len: usize, letter: fn(u8) -> bool) -> bool {
    let stars = text.bytes().filter(|&b| b == b'*').count();
    (1..=max_len).contains(&text.len())
        && stars <= 1
        && text.bytes().all(|b| b == b'*' || letter(b))
}

/// A cluster, namespace or service account name with at most one `*` wildcard: `web`, `web-*`, `*`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NamePattern(Box<str>);

impl NamePattern {
    /// Whether `name` matches.
    pub fn matches(&self, name: &str) -> bool {
        matches(&self.0, name)
    }
}

impl FromStr for NamePattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "use 1 to 63 lower-case letters, digits and hyphens, with at most one * \
            wildcard, for example web-*";
        let letter = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        checked_text("name", text, RULE, is_pattern(text, 63, letter)).map(Self)
    }
}

/// A trust domain with at most one `*` wildcard: `iad.mesh`, `*.mesh`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DomainPattern(Box<str>);

impl DomainPattern {
    /// Whether `domain` matches.
    pub fn matches(&self, domain: &str) -> bool {
        matches(&self.0, domain)
    }
}

impl FromStr for DomainPattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "use 1 to 255 lower-case letters, digits, dots, hyphens and \
            underscores, with at most one * wildcard, for example *.mesh";
        let letter =
            |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'.' | b'-' | b'_');
        checked_text("trust domain", text, RULE, is_pattern(text, 255, letter)).map(Self)
    }
}

plain_text!(NamePattern, DomainPattern);
