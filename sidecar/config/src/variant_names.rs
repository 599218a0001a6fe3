//! Parses enums from the names of their variants.

/// Implements `FromStr` with `Deserialize`. The error is serde's, a `ParseError` with a subject and
/// a hint, or the result of a function.
macro_rules! from_variant_name {
    ($name:ty) => {
        from_variant_name!($name, serde::de::value::Error, |_, error| error);
    };
    ($name:ty, $what:literal, $hint:literal) => {
        from_variant_name!($name, causeway_model::ParseError, |text, _| {
            causeway_model::ParseError::new($what, text, $hint)
        });
    };
    ($name:ty, $error:ty, $describe:expr) => {
        impl std::str::FromStr for $name {
            type Err = $error;

            fn from_str(text: &str) -> Result<Self, $error> {
                use serde::de::value::{Error, StrDeserializer};
                let describe: fn(&str, Error) -> $error = $describe;
                Self::deserialize(StrDeserializer::new(text)).map_err(|error| describe(text, error))
            }
        }
    };
}

pub(crate) use from_variant_name;
