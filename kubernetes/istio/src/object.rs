//! Extracts the objects from manifests, including those in lists.

use serde_json::Value;

/// An object's location in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectLocation {
    /// The zero-based index of its manifest.
    pub manifest: usize,
    /// Its index in `items`, if the manifest is a list.
    pub item: Option<usize>,
}

impl ObjectLocation {
    /// Converts a `path` within the object to a path within its manifest.
    pub fn path(self, path: &str) -> String {
        match self.item {
            Some(item) if path.is_empty() => format!("items[{item}]"),
            Some(item) => format!("items[{item}].{path}"),
            None => path.to_owned(),
        }
    }
}

/// A Kubernetes object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ManifestObject<'a> {
    pub(crate) location: ObjectLocation,
    pub(crate) kind: &'a str,
    pub(crate) name: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) value: &'a Value,
}

impl<'a> ManifestObject<'a> {
    fn new(location: ObjectLocation, value: &'a Value, namespace: &'a str) -> Self {
        let text = |pointer: &str| value.pointer(pointer).and_then(Value::as_str);
        Self {
            location,
            kind: text("/kind").unwrap_or_default(),
            name: text("/metadata/name").unwrap_or_default(),
            namespace: text("/metadata/namespace").unwrap_or(namespace),
            value,
        }
    }

    /// Its API group, such as `networking.istio.io`; empty for the core group.
    pub(crate) fn group(&self) -> &'a str {
        let version = self.value.get("apiVersion").and_then(Value::as_str).unwrap_or_default();
        version.split_once('/').map_or("", |(group, _)| group)
    }

    pub(crate) fn is(&self, group: &str, kind: &str) -> bool {
        self.kind == kind && self.group() == group
    }

    pub(crate) fn spec(&self) -> &'a Value {
        self.value.get("spec").unwrap_or(&Value::Null)
    }
}

/// All objects in `manifests`, with `namespace` as the default namespace.
pub(crate) fn objects<'a>(manifests: &'a [Value], namespace: &'a str) -> Vec<ManifestObject<'a>> {
    let mut found = Vec::new();
    for (manifest, value) in manifests.iter().enumerate() {
        match value.get("items").and_then(Value::as_array) {
            Some(items) => found.extend(items.iter().enumerate().map(|(item, value)| {
                ManifestObject::new(ObjectLocation { manifest, item: Some(item) }, value, namespace)
            })),
            None => found.push(ManifestObject::new(
                ObjectLocation { manifest, item: None },
                value,
                namespace,
            )),
        }
    }
    found
}
