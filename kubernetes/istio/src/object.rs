//! The kind, name and namespace of each input object.

use serde_json::{Map, Value};

pub(crate) const NETWORKING: &str = "networking.istio.io";
pub(crate) const SECURITY: &str = "security.istio.io";

/// A Kubernetes object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ManifestObject<'a> {
    /// Its position in the input.
    pub(crate) index: usize,
    pub(crate) kind: &'a str,
    pub(crate) name: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) value: &'a Value,
}

impl<'a> ManifestObject<'a> {
    fn new(index: usize, value: &'a Value, namespace: &'a str) -> Self {
        let text = |pointer: &str| value.pointer(pointer).and_then(Value::as_str);
        Self {
            index,
            kind: text("/kind").unwrap_or_default(),
            name: text("/metadata/name").unwrap_or_default(),
            namespace: text("/metadata/namespace")
                .filter(|own| !own.is_empty())
                .unwrap_or(namespace),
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

    /// The non-empty labels at `pointer` in its `spec`.
    pub(crate) fn labels(&self, pointer: &str) -> Option<&'a Map<String, Value>> {
        self.spec().pointer(pointer)?.as_object().filter(|labels| !labels.is_empty())
    }

    pub(crate) fn spec(&self) -> &'a Value {
        self.value.get("spec").unwrap_or(&Value::Null)
    }
}

/// All objects in `manifests`, with `namespace` as the default namespace.
pub(crate) fn objects<'a>(manifests: &'a [Value], namespace: &'a str) -> Vec<ManifestObject<'a>> {
    let object = |(index, value)| ManifestObject::new(index, value, namespace);
    manifests.iter().enumerate().map(object).collect()
}
