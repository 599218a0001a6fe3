//! Backward-compatible encoding of attestors in the registry log and snapshots.
//!
//! Earlier releases support only Kubernetes attestors with inline keys. They see any other attestor
//! as a Kubernetes attestor without keys: no one can join through it, but it admits the same
//! identities. All replicas therefore agree on workloads that a newer gateway admitted.

use super::Attestor;
use serde_json::{Map, Value, json};

/// The Kubernetes fields that are unknown to releases without published keys.
const PUBLISHED_KEY_FIELDS: [&str; 2] = ["jwksUri", "certificateAuthority"];

/// Converts `document`, the JSON of `attestor`, to its stored form.
pub(super) fn to_stored(mut document: Value, attestor: &Attestor) -> Value {
    let Some(kubernetes) = document.get_mut("kubernetes").and_then(Value::as_object_mut) else {
        let admission = |admission: &super::Admission| {
            let account = &admission.service_account;
            let services = &admission.services;
            let mut known = json!({ "namespace": admission.namespace, "serviceAccount": account });
            if let (Some(known), Some(services)) = (known.as_object_mut(), services) {
                known.insert("services".to_owned(), json!(services));
            }
            known
        };
        let allow: Vec<Value> = attestor.allow.iter().flatten().map(admission).collect();
        let name = attestor.platform.name();
        let none = json!({ "issuer": name, "jwks": { "keys": [], "document": document } });
        return json!({ "kubernetes": none, "allow": allow });
    };
    if !kubernetes.contains_key("jwks") {
        let fields = PUBLISHED_KEY_FIELDS
            .into_iter()
            .filter_map(|field| Some((field.to_owned(), kubernetes.remove(field)?)));
        let published: Map<String, Value> = fields.collect();
        kubernetes.insert("jwks".to_owned(), json!({ "keys": [], "published": published }));
    }
    document
}

/// The inverse of [`to_stored`]. Empty key sets are refused when an attestor is applied, so a real
/// attestor cannot be mistaken for this encoding.
pub(super) fn from_stored(mut stored: Value) -> Value {
    let Some(kubernetes) = stored.get_mut("kubernetes").and_then(Value::as_object_mut) else {
        return stored;
    };
    let Some(Value::Object(keys)) = kubernetes.get_mut("jwks") else { return stored };
    if keys.get("keys") != Some(&json!([])) {
        return stored;
    }
    if let Some(document @ Value::Object(_)) = keys.remove("document") {
        return document;
    }
    if let Some(Value::Object(published)) = keys.remove("published") {
        kubernetes.remove("jwks");
        kubernetes.extend(published);
    }
    stored
}
