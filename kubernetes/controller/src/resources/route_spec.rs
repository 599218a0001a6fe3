//! Building blocks for the `spec` of a route.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::borrow::Cow;

/// Shortens a route or rule name to one DNS label, leaving room for a suffix. Kubernetes names may
/// have dots and 253 characters.
pub(super) fn label(name: &str) -> Cow<'_, str> {
    const MAX_LENGTH: usize = 58;
    if name.len() <= MAX_LENGTH && !name.contains('.') {
        return name.into();
    }
    let digest = Sha256::digest(name.as_bytes());
    let digest = data_encoding::HEXLOWER.encode(digest.get(..5).unwrap_or_default());
    let start: String = name.chars().take(MAX_LENGTH - digest.len() - 1).collect();
    format!("{}-{digest}", start.replace('.', "-")).into()
}

/// The items of a list that may be missing.
pub(super) fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    list.and_then(Value::as_array_mut).into_iter().flatten()
}

/// The `from` value for all clients in a namespace.
pub(super) fn callers(namespace: &str) -> Value {
    json!([{ "namespace": namespace }])
}
