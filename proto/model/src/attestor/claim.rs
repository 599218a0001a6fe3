//! The value of a token claim or other attested attribute.

use crate::ParseError;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// 1 to 512 visible ASCII characters, such as a URL.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct ClaimValue(String);

impl ClaimValue {
    const MAX_LEN: usize = 512;

    /// The value as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for ClaimValue {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        if (1..=Self::MAX_LEN).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic())
        {
            Ok(Self(text))
        } else {
            Err(ParseError::new("claim", &text, "use 1 to 512 ASCII characters without spaces"))
        }
    }
}

impl FromStr for ClaimValue {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        text.to_owned().try_into()
    }
}

impl From<ClaimValue> for String {
    fn from(value: ClaimValue) -> Self {
        value.0
    }
}

impl fmt::Debug for ClaimValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}
