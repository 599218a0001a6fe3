//! The documents that a conversion produces.

use causeway_model::ServiceName;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Maximum length of a document name without its namespace: one DNS label.
const MAX_NAME: usize = 63;

pub(crate) const SERVICE: &str = "Service";

/// A converted document.
#[derive(Clone, Debug, PartialEq)]
pub struct ConvertedDocument {
    /// A kind of Causeway or of the Gateway API, or `Service`.
    pub kind: &'static str,
    /// Its name in the namespace.
    pub name: String,
    /// The namespace of the services that it applies to.
    pub namespace: String,
    /// Its `spec`.
    pub spec: Value,
    /// For Kubernetes objects.
    pub annotations: Map<String, Value>,
}

impl ConvertedDocument {
    pub(crate) fn new(kind: &'static str, name: &str, namespace: &str, spec: Value) -> Self {
        Self {
            kind,
            name: label(name),
            namespace: namespace.to_owned(),
            spec,
            annotations: Map::new(),
        }
    }

    /// Creates a document for one of an object's services. The name includes the service to keep it
    /// unique.
    pub(crate) fn for_service(
        kind: &'static str,
        name: &str,
        service: &ServiceName,
        spec: Value,
    ) -> Self {
        Self::new(
            kind,
            &format!("{name}-{}", service.service().as_str()),
            service.namespace().as_str(),
            spec,
        )
    }

    /// Lets the objects of a kind in a namespace refer to a Service or a Secret in `namespace`.
    pub(crate) fn grant(from: (&str, &str), (kind, name): (&str, &str), namespace: &str) -> Self {
        let spec = json!({
            "from": [{ "group": "gateway.networking.k8s.io", "kind": from.0, "namespace": from.1 }],
            "to": [{ "group": "", "kind": kind, "name": name }],
        });
        Self::new("ReferenceGrant", &format!("{name}-{}", from.1), namespace, spec)
    }

    /// The form for `causeway apply`.
    pub fn to_document(&self) -> Value {
        let name = format!("{}.{}", self.name, self.namespace);
        json!({
            "apiVersion": "causeway/v1", "kind": self.kind, "metadata": { "name": name },
            "spec": self.spec
        })
    }

    /// The form for `kubectl apply`.
    pub fn to_object(&self) -> Value {
        let mut metadata = json!({ "name": self.name, "namespace": self.namespace });
        if !self.annotations.is_empty() {
            metadata["annotations"] = self.annotations.clone().into();
        }
        let version = match self.kind {
            SERVICE => "v1",
            "Gateway" | "HTTPRoute" | "TLSRoute" => "gateway.networking.k8s.io/v1",
            "ReferenceGrant" => "gateway.networking.k8s.io/v1beta1",
            _ => "causeway.mesh/v1",
        };
        json!({ "apiVersion": version, "kind": self.kind, "metadata": metadata, "spec": self.spec })
    }
}

/// Converts `name` to a DNS label. Kubernetes names may have dots and 253 characters.
pub(crate) fn label(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let label: String = name.chars().map(plain).take(MAX_NAME).collect();
    label.trim_matches('-').to_owned()
}

/// Appends a number to documents with the same kind, namespace and name. Drops repeated grants.
pub(crate) fn rename_duplicates(documents: &mut Vec<ConvertedDocument>) {
    let mut grants = BTreeSet::new();
    documents.retain(|document| {
        document.kind != "ReferenceGrant" || grants.insert(document.to_object().to_string())
    });
    let mut taken = BTreeSet::new();
    for document in documents {
        let base = document.name.clone();
        let mut number = 1;
        while !taken.insert((document.kind, document.namespace.clone(), document.name.clone())) {
            number += 1;
            let end = format!("-{number}");
            let start: String = base.chars().take(MAX_NAME - end.len()).collect();
            document.name = start + &end;
        }
    }
}
