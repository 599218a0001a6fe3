//! A reason or state that another release may have written.

use crate::text_enum::TextEnum;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;

/// A variant of `T`, or a text for which this release has no variant. It is a string on the wire
/// and in JSON, so an unknown value can still be shown and passed on.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct MaybeKnown<T>(Parsed<T>);

#[derive(Clone, PartialEq, Eq, Hash)]
enum Parsed<T> {
    Known(T),
    Unknown(String),
}

impl<T: TextEnum> MaybeKnown<T> {
    /// The variant, if this release has it.
    pub fn known(&self) -> Option<T> {
        match self.0 {
            Parsed::Known(value) => Some(value),
            Parsed::Unknown(_) => None,
        }
    }

    /// Whether it is one of `values`.
    pub fn is_any_of(&self, values: &[T]) -> bool {
        self.known().is_some_and(|value| values.contains(&value))
    }

    /// The text, as it was received.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Parsed::Known(value) => value.as_str(),
            Parsed::Unknown(text) => text,
        }
    }

    /// The text of an unknown value, so that a receiver can limit its length.
    pub fn unknown_mut(&mut self) -> Option<&mut String> {
        match &mut self.0 {
            Parsed::Known(_) => None,
            Parsed::Unknown(text) => Some(text),
        }
    }
}

/// The empty text, for a field that an older release does not write.
impl<T> Default for MaybeKnown<T> {
    fn default() -> Self {
        Self(Parsed::Unknown(String::new()))
    }
}

impl<T: TextEnum> From<T> for MaybeKnown<T> {
    fn from(value: T) -> Self {
        Self(Parsed::Known(value))
    }
}

impl<T: TextEnum> From<&str> for MaybeKnown<T> {
    fn from(text: &str) -> Self {
        Self(T::from_text(text).map_or_else(|| Parsed::Unknown(text.to_owned()), Parsed::Known))
    }
}

impl<T: TextEnum> From<String> for MaybeKnown<T> {
    fn from(text: String) -> Self {
        Self(T::from_text(&text).map_or(Parsed::Unknown(text), Parsed::Known))
    }
}

impl<T: TextEnum> PartialEq<T> for MaybeKnown<T> {
    fn eq(&self, other: &T) -> bool {
        self.known() == Some(*other)
    }
}

/// By text, so that all releases agree on the order.
impl<T: TextEnum> Ord for MaybeKnown<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl<T: TextEnum> PartialOrd for MaybeKnown<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: TextEnum> fmt::Display for MaybeKnown<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl<T: TextEnum> fmt::Debug for MaybeKnown<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl<T: TextEnum> Serialize for MaybeKnown<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de, T: TextEnum> Deserialize<'de> for MaybeKnown<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

/// Any string, because later releases add values.
impl<T> JsonSchema for MaybeKnown<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        String::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reason_code::ReasonCode;
    use serde_json::json;

    #[test]
    fn known_and_unknown_values_keep_their_text() {
        for (text, known) in [
            ("no-quorum", Some(ReasonCode::NoQuorum)),
            ("No-Quorum", None),
            ("of-a-later-release", None),
            ("", None),
        ] {
            let parsed: MaybeKnown<ReasonCode> = serde_json::from_value(json!(text)).unwrap();
            assert_eq!(parsed.known(), known);
            assert_eq!(parsed.is_any_of(ReasonCode::ALL), known.is_some());
            assert_eq!(parsed.to_string(), text);
            assert_eq!(json!(parsed), json!(text));
        }
    }
}
