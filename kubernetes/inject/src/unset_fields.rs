//! Treats null and empty fields as unset, as Kubernetes does. Templates often produce them.

use serde_json::Value;

/// The namespace of `object`, or else `default`.
pub fn namespace_of<'a>(object: &'a Value, default: &'a str) -> &'a str {
    object["metadata"]["namespace"].as_str().filter(|own| !own.is_empty()).unwrap_or(default)
}

/// Removes the fields of `pod` that injection adds to, if they are null.
pub(crate) fn remove_null_collections(pod: &mut Value) {
    for (parent, keys) in [
        ("", &["metadata"][..]),
        ("/metadata", &["labels", "annotations"]),
        ("/spec", &["volumes", "imagePullSecrets"]),
    ] {
        if let Some(Value::Object(fields)) = pod.pointer_mut(parent) {
            fields.retain(|key, value| !(value.is_null() && keys.contains(&key.as_str())));
        }
    }
}
