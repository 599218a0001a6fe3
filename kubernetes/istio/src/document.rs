//! The documents that come out.

use causeway_model::ServiceName;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The longest name of a document before its namespace: a DNS label.
const MAX_NAME: usize = 63;

/// A document.
#[derive(Clone, Debug, PartialEq)]
pub struct ConvertedDocument {
    /// `Route` or `AccessPolicy`.
    pub kind: &'static str,
    /// Its name in the namespace.
    pub name: String,
    /// The namespace of the services that it is for.
    pub namespace: String,
    /// What it says.
    pub spec: Value,
}

impl ConvertedDocument {
    pub(crate) fn new(kind: &'static str, name: &str, namespace: &str, spec: Value) -> Self {
        Self { kind, name: label(name), namespace: namespace.to_owned(), spec }
    }

    /// The same for an object that is only about `service`: its name tells the two apart from those for other services.
    pub(crate) fn for_service(kind: &'static str, name: &str, service: &ServiceName, spec: Value) -> Self {
        Self::new(kind, &format!("{name}-{}", service.service().as_str()), service.namespace().as_str(), spec)
    }

    /// As `causeway apply` takes it.
    pub fn to_document(&self) -> Value {
        let name = format!("{}.{}", self.name, self.namespace);
        json!({ "apiVersion": "causeway/v1", "kind": self.kind, "metadata": { "name": name }, "spec": self.spec })
    }

    /// As `kubectl apply` takes it.
    pub fn to_object(&self) -> Value {
        let metadata = json!({ "name": self.name, "namespace": self.namespace });
        json!({ "apiVersion": "causeway.mesh/v1", "kind": self.kind, "metadata": metadata, "spec": self.spec })
    }
}

/// `name` as a DNS label: Kubernetes allows dots, and 253 letters.
pub(crate) fn label(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let label: String = name.chars().map(plain).take(MAX_NAME).collect();
    label.trim_matches('-').to_owned()
}

/// Gives documents of the same kind and name names of their own.
pub(crate) fn rename_duplicates(documents: &mut [ConvertedDocument]) {
    let mut taken = BTreeSet::new();
    for document in documents {
        let (base, mut number) = (document.name.clone(), 1);
        while !taken.insert((document.kind, document.namespace.clone(), document.name.clone())) {
            number += 1;
            let end = format!("-{number}");
            let start: String = base.chars().take(MAX_NAME - end.len()).collect();
            document.name = start + &end;
        }
    }
}
