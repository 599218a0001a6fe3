//! Macros for types that are serialized as text.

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
