//! Token and invite IDs.

use causeway_model::ParseError;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const RULE: &str = "use 16 lower-case hexadecimal digits";

/// Unlike the numeric IDs of the model, these are stored as text and have exactly one spelling.
macro_rules! credential_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize, Display, derive_more::From)]
        #[serde(try_from = "String", into = "String")]
        #[display("{:016x}", u64::from_be_bytes(*_0))]
        pub struct $name(pub [u8; 8]);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl FromStr for $name {
            type Err = ParseError;

            fn from_str(s: &str) -> Result<Self, ParseError> {
                let digit = |b: u8| b.is_ascii_digit() || matches!(b, b'a'..=b'f');
                let exact = s.len() == 16 && s.bytes().all(digit);
                match u64::from_str_radix(s, 16) {
                    Ok(id) if exact => Ok(Self(id.to_be_bytes())),
                    _ => Err(ParseError::new($what, s, RULE)),
                }
            }
        }

        impl TryFrom<String> for $name {
            type Error = ParseError;

            fn try_from(s: String) -> Result<Self, ParseError> {
                s.parse()
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> String {
                id.to_string()
            }
        }
    };
}

credential_id!(
    /// The public ID of a join token, written as 16 hexadecimal digits. Only the holder has the
    /// secret.
    TokenId,
    "token id"
);
credential_id!(
    /// The public ID of a link invite, written as 16 hexadecimal digits.
    InviteId,
    "invite id"
);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn an_id_prints_as_it_parses(bytes: [u8; 8], s in "[0-9a-fA-F+]{0,17}") {
            prop_assert_eq!(TokenId(bytes).to_string().parse::<TokenId>().unwrap(), TokenId(bytes));
            if let Ok(id) = s.parse::<InviteId>() {
                prop_assert_eq!(id.to_string(), s);
            }
        }
    }
}
