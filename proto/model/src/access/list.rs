//! A length-bounded list for access policies.

use crate::ParseError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// A list of `MIN` to `MAX` items. Unlike [`crate::BoundedVec`], its errors explain how to fix the
/// policy: an empty list is easily mistaken for one that matches everything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "Vec<T>")]
#[schemars(extend("minItems" = MIN, "maxItems" = MAX))]
pub struct AccessList<T, const MIN: usize, const MAX: usize>(Vec<T>);

impl<T, const MAX: usize> Default for AccessList<T, 0, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T, const MIN: usize, const MAX: usize> TryFrom<Vec<T>> for AccessList<T, MIN, MAX> {
    type Error = ParseError;

    fn try_from(items: Vec<T>) -> Result<Self, ParseError> {
        let count = items.len();
        let error =
            |rule| Err(ParseError::new("list", &format!("{count} items of at most {MAX}"), rule));
        match count {
            0 if MIN > 0 => error("it is empty: add an item, or omit it to match everything"),
            _ if count > MAX => error(
                "it is too long: split it across several rules or policies, or shorten it with \
                 wildcards or larger networks",
            ),
            _ => Ok(Self(items)),
        }
    }
}

impl<T, const MIN: usize, const MAX: usize> Deref for AccessList<T, MIN, MAX> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}
