//! Claim and header conditions of access rules.

use super::{AccessList, ApproxSize, OVERHEAD, checked_text};
use crate::ParseError;
use crate::text::{is_token, text_form, text_type};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::str::FromStr;

/// Alternative values; any one must match.
type ValuePatternList = AccessList<ValuePattern, 1, { AccessConditions::MAX_VALUES }>;

/// Conditions on an HTTP request. There is at least one, and each must match one of its values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "ConditionFields")]
#[schemars(extend("minProperties" = 1))]
pub struct AccessConditions(ConditionFields);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct ConditionFields {
    /// Required claims of an end-user token from an issuer in jwt. Each claim must have one of the
    /// listed values; * matches any value. For a nested claim, write `realm_access[roles]`.
    #[schemars(title = "NAME: list of values")]
    #[schemars(extend("maxProperties" = AccessConditions::MAX_NAMES))]
    claims: BTreeMap<ClaimName, ValuePatternList>,
    /// Required request headers. Each header must have one of the listed values; * matches any
    /// value.
    #[schemars(title = "NAME: list of values")]
    #[schemars(extend("maxProperties" = AccessConditions::MAX_NAMES))]
    headers: BTreeMap<AccessHeaderName, ValuePatternList>,
}

impl AccessConditions {
    /// Maximum number of claims, and of headers, in one rule.
    pub const MAX_NAMES: usize = 16;
    /// Maximum number of values per claim or header.
    pub const MAX_VALUES: usize = 64;

    /// Conditions on the claims of the end user's verified JSON Web Token (RFC 7519).
    pub fn claims(&self) -> impl Iterator<Item = (&ClaimName, &[ValuePattern])> {
        self.0.claims.iter().map(|(name, values)| (name, &**values))
    }

    /// Whether there is any condition on claims.
    pub fn has_claims(&self) -> bool {
        !self.0.claims.is_empty()
    }

    /// Conditions on request headers.
    pub fn headers(&self) -> impl Iterator<Item = (&AccessHeaderName, &[ValuePattern])> {
        self.0.headers.iter().map(|(name, values)| (name, &**values))
    }
}

impl TryFrom<ConditionFields> for AccessConditions {
    type Error = ParseError;

    fn try_from(fields: ConditionFields) -> Result<Self, ParseError> {
        let counts = [fields.claims.len(), fields.headers.len()];
        let error = |rule| Err(ParseError::new("conditions", &format!("{counts:?} names"), rule));
        if counts == [0, 0] {
            return error("they are empty: set claims or headers, or omit `when`");
        }
        if counts.iter().any(|&count| count > Self::MAX_NAMES) {
            return error("a rule may have at most 16 claims and 16 headers");
        }
        Ok(Self(fields))
    }
}

impl ApproxSize for AccessConditions {
    fn approx_size(&self) -> usize {
        let claims =
            self.0.claims.iter().map(|(name, values)| name.approx_size() + values.approx_size());
        let headers =
            self.0.headers.iter().map(|(name, values)| name.approx_size() + values.approx_size());
        OVERHEAD + claims.sum::<usize>() + headers.sum::<usize>()
    }
}

/// A case-sensitive claim name (RFC 7519 section 4). Nested claims use brackets, as in
/// `realm_access[roles]`, because names often contain dots or are URLs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, derive_more::Display)]
#[serde(into = "String")]
pub struct ClaimName(Box<str>);

impl ClaimName {
    /// Maximum length in bytes.
    pub const MAX_LEN: usize = MAX_LEN;

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this names a nested claim.
    pub fn is_nested(&self) -> bool {
        self.0.contains('[')
    }
}

impl FromStr for ClaimName {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "use 1 to 256 bytes without control characters; put the name of a \
            nested claim in brackets, for example realm_access[roles]";
        let (outer, inner) =
            text.split_once('[').map_or((text, None), |(outer, inner)| (outer, Some(inner)));
        let is_name = |name: &str| !name.is_empty() && !name.contains(['[', ']']);
        let closed = |inner: &str| {
            inner.strip_suffix(']').is_some_and(|names| names.split("][").all(is_name))
        };
        let fits = is_plain(text) && is_name(outer) && inner.is_none_or(closed);
        checked_text("claim", text, RULE, fits).map(Self)
    }
}

impl<'de> Deserialize<'de> for ClaimName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = !deserializer.is_human_readable();
        let text = String::deserialize(deserializer)?;
        // Stored policies may predate the bracket syntax. A name with malformed brackets matches no
        // claim.
        if stored && is_plain(&text) {
            return Ok(Self(text.into()));
        }
        text.parse().map_err(D::Error::custom)
    }
}

text_type!(
    /// A header name (RFC 9110 section 5.1), stored in lower case.
    AccessHeaderName,
    "header",
    |s| s.len() <= 128 && is_token(s) && !s.eq_ignore_ascii_case("host"),
    "expected a header name of at most 128 letters, digits and hyphens; to match `host`, use \
     hosts under `to`",
    str::to_ascii_lowercase
);

text_type!(
    /// An exact value, or `*` for any value.
    ValuePattern,
    "value",
    is_plain,
    "use 1 to 256 bytes without control characters; * matches any value"
);

impl ValuePattern {
    /// Whether `value` matches.
    pub fn matches(&self, value: &str) -> bool {
        &*self.0 == "*" || *self.0 == *value
    }
}

/// Maximum length of a claim name, value, issuer or audience, in bytes.
const MAX_LEN: usize = 256;

pub(super) fn is_plain(text: &str) -> bool {
    (1..=MAX_LEN).contains(&text.len()) && !text.chars().any(char::is_control)
}

text_form!(ClaimName);
