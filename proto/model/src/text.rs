//! Support for types that are serialized as text.

/// Implements the conversions for `#[serde(try_from = "String", into = "String")]` in terms of
/// `FromStr` and `Display`.
macro_rules! string_conversions {
    ($name:ident) => {
        impl TryFrom<String> for $name {
            type Error = crate::ParseError;

            fn try_from(text: String) -> Result<Self, crate::ParseError> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.to_string()
            }
        }
    };
}
pub(crate) use string_conversions;

/// Implements [`string_conversions`], and `Debug` as `Name(text)`.
macro_rules! text_form {
    ($($name:ident),*) => {$(
        crate::text::string_conversions!($name);

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }
    )*};
}
pub(crate) use text_form;

/// Defines a string type whose values pass `$is_valid`, which `$rule` explains. It stores the
/// result of `$normalize`, if given.
macro_rules! text_type {
    (
        $(#[$doc:meta])* $name:ident, $what:literal, $is_valid:expr, $rule:literal
        $(, $normalize:path)?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(std::sync::Arc<str>);

        impl $name {
            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = crate::ParseError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let is_valid: fn(&str) -> bool = $is_valid;
                if !is_valid(text) {
                    return Err(crate::ParseError::new($what, text, $rule));
                }
                $(let text = $normalize(text);)?
                Ok(Self(text.into()))
            }
        }

        crate::text::string_conversions!($name);
    };
}
pub(crate) use text_type;

/// Whether `text` is an HTTP token (RFC 9110 section 5.6.2) of at most 256 bytes.
pub(crate) fn is_token(text: &str) -> bool {
    (1..=256).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b))
}
