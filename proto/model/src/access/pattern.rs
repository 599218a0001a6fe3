//! Name patterns with a wildcard.

use crate::text::{text_form, text_type};
use crate::{ParseError, account};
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

text_type!(
    /// A cluster or namespace name with at most one `*` wildcard: `web`, `web-*`, `*`.
    NamePattern,
    "name",
    |s| is_pattern(s, 63, |b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-')),
    "use 1 to 63 lower-case letters, digits and hyphens, with at most one * wildcard, for \
     example web-*"
);

impl NamePattern {
    /// Whether `name` matches.
    pub fn matches(&self, name: &str) -> bool {
        matches(&self.0, name)
    }
}

/// A service account name with at most one `*` wildcard. It is stored as a [`NamePattern`] for the
/// account's [label](account).
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize, derive_more::Display)]
#[serde(try_from = "String", into = "String")]
pub struct AccountPattern(Box<str>);

impl AccountPattern {
    /// Whether the account with this label matches; `None` if that depends on a part of its name
    /// that was hashed.
    pub fn matches(&self, label: &str) -> Option<bool> {
        let pattern = account::name_of(&self.0);
        let Some((prefix, suffix)) = pattern.split_once('*') else {
            return Some(*self.0 == *label);
        };
        let Some((head, tail)) = account::hashed_ends(label) else {
            return Some(matches(&pattern, &account::name_of(label)));
        };
        let starts = head.starts_with(prefix);
        let ends = tail.ends_with(suffix);
        let is_certain = starts && ends;
        let is_possible = (starts || prefix.starts_with(head)) && (ends || suffix.ends_with(tail));
        (is_certain == is_possible).then_some(is_certain)
    }
}

impl FromStr for AccountPattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "use 1 to 253 lower-case letters, digits, hyphens and dots, or up to 63 \
            (a dot counts as 7) with at most one * wildcard, for example web-*";
        let encoded = || match text.contains('*') {
            true => account::encode_dots(text),
            false => account::label_of(text).ok().map(String::from),
        };
        let pattern = text.parse().ok().or_else(|| encoded()?.parse().ok());
        let NamePattern(pattern) = pattern.ok_or_else(|| ParseError::new("name", text, RULE))?;
        Ok(Self(Box::from(&*pattern)))
    }
}

text_type!(
    /// A trust domain with at most one `*` wildcard: `iad.mesh`, `*.mesh`.
    DomainPattern,
    "trust domain",
    |s| is_pattern(s, 255, |b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_')),
    "use 1 to 255 lower-case letters, digits, dots, hyphens and underscores, with at most one * \
     wildcard, for example *.mesh"
);

impl DomainPattern {
    /// Whether `domain` matches.
    pub fn matches(&self, domain: &str) -> bool {
        matches(&self.0, domain)
    }
}

text_form!(AccountPattern);
