//! Cross-field validation during deserialization.

/// Implements serde for a `#[serde(remote = "Self")]` type. Deserialization fails with all of its
/// `validation_errors` at once.
macro_rules! checked {
    ($name:ty) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                <$name>::serialize(self, serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let read = <$name>::deserialize(deserializer)?;
                let mistakes = read.validation_errors();
                if mistakes.is_empty() {
                    Ok(read)
                } else {
                    Err(serde::de::Error::custom(mistakes.join("; ")))
                }
            }
        }
    };
}

pub(crate) use checked;
