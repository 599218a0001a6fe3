//! Attestors in the registry's log and snapshots, where gateways of earlier releases read them,
//! too.
//!
//! Those know Kubernetes clusters whose keys are written, and nothing else. They find a cluster
//! without keys, by which nobody joins, that admits the same identities: so every replica decides
//! alike on who was admitted by a newer gateway.

use super::Attestor;
use serde_json::{Map, Value, json};

/// The fields of a Kubernetes cluster that releases before published keys do not know.
const PUBLISHED_KEY_FIELDS: [&str; 2] = ["jwksUri", "certificateAuthority"];

/// `document`, which is that of `attestor`, as it is stored.
pub(super) fn to_stored(mut document: Value, attestor: &Attestor) -> Value {
    let Some(kubernetes) = document.get_mut("kubernetes").and_then(Value::as_object_mut) else {
        let admission = |admission: &super::Admission| {
            let (account, services) = (&admission.service_account, &admission.services);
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

/// The document that [`to_stored`] was given. A set without keys is refused where an attestor is
/// applied, so none that was written looks like this.
pub(super) fn from_stored(mut stored: Value) -> Value {
    let Some(kubernetes) = stored.get_mut("kubernetes").and_then(Value::as_object_mut) else { return stored };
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
