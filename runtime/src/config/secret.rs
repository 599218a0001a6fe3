//! Values that must never be displayed.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The text displayed in place of a secret.
const MASK: &str = "***";
/// How join tokens, link tokens and admin credentials start.
const TOKEN_PREFIXES: [&str; 4] = ["cwf1_", "cwj1_", "cwl1_", "cwo1_"];

/// Masks the tokens in an error message, which may quote one that was given in the wrong place,
/// such as instead of a file name. The prefix stays, to show what kind it was.
pub fn mask_tokens(message: &str) -> String {
    let is_encoded = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let mut masked = String::new();
    for word in message.split_inclusive(|c| !is_encoded(c)) {
        let end = word.trim_end_matches(|c| !is_encoded(c)).len();
        let starts = TOKEN_PREFIXES.iter().filter_map(|kind| Some(word.find(kind)? + kind.len()));
        match starts.min().filter(|start| *start < end) {
            Some(start) => masked.extend([&word[..start], MASK, &word[end..]]),
            None => masked.push_str(word),
        }
    }
    masked
}

/// A value that prints, logs and serializes as `***`. Use [`Secret::expose`] to read it.
#[derive(Clone, Default, PartialEq, Eq, derive_more::From)]
pub struct Secret<T>(T);

/// An invalid secret. Omits the value and the cause, which might quote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value (not shown because it is a secret)")]
pub struct SecretError;

impl<T> Secret<T> {
    /// Returns the secret value. Do not log it.
    pub const fn expose(&self) -> &T {
        &self.0
    }

    /// Unwraps the secret value.
    pub fn into_exposed(self) -> T {
        self.0
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

impl<T> fmt::Display for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

impl<T: FromStr> FromStr for Secret<T> {
    type Err = SecretError;

    fn from_str(s: &str) -> Result<Self, SecretError> {
        s.parse().map(Self).map_err(|_| SecretError)
    }
}

impl<T> Serialize for Secret<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(MASK)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Secret<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_always_redacted() {
        let secret = "hunter2".parse::<Secret<String>>().unwrap();
        let json = serde_json::to_string(&secret).unwrap();
        for shown in
            [format!("{secret}"), format!("{secret:?}"), format!("{:#?}", Some(&secret)), json]
        {
            assert!(shown.contains("***") && !shown.contains("hunter2"), "{shown}");
        }
        assert_eq!(secret.expose(), "hunter2");
        assert!(!format!("{}", "12x".parse::<Secret<u32>>().unwrap_err()).contains("12x"));
    }

    #[test]
    fn tokens_are_masked_after_their_prefix() {
        let message = "\"cwj1_a-B_9\" or /cwl1_x… is not cwp1_pin or cwj1_; cwo1_01_02";
        let masked = "\"cwj1_***\" or /cwl1_***… is not cwp1_pin or cwj1_; cwo1_***";
        assert_eq!(mask_tokens(message), masked);
        assert_eq!(mask_tokens(masked), masked);
    }

    #[test]
    fn a_secret_is_read_as_its_value() {
        assert_eq!(serde_json::from_str::<Secret<u32>>("7").unwrap().into_exposed(), 7);
    }
}
