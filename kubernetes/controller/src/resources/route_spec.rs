//! Building blocks for the `spec` of a route.

use sha2::{Digest, Sha256};
use std::borrow::Cow;

/// Shortens a route or rule name to one DNS label, leaving room for a suffix. Kubernetes names may
/// have dots and 253 characters.
pub(crate) fn label(name: &str) -> Cow<'_, str> {
    label_within(name, 58)
}

/// Like [`label`], with at most `length` characters.
pub(crate) fn label_within(name: &str, length: usize) -> Cow<'_, str> {
    if name.len() <= length && !name.contains('.') {
        return name.into();
    }
    let digest = Sha256::digest(name.as_bytes());
    let digest = data_encoding::HEXLOWER.encode(digest.get(..5).unwrap_or_default());
    let start: String = name.chars().take(length - digest.len() - 1).collect();
    format!("{}-{digest}", start.replace('.', "-")).into()
}
