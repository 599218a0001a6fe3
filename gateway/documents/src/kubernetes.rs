//! The Kubernetes form of the documents. An object has its namespace in a field of its own, and may
//! leave it out of the names of services.

use crate::{KindScope, is_unset, stored_kind};
use causeway_api::API_VERSION;
use serde_json::{Map, Value, json};

/// The API group of Causeway's own kinds.
pub const GROUP: &str = "causeway.mesh";
/// Their `apiVersion`.
pub const OBJECT_API_VERSION: &str = "causeway.mesh/v1";

/// Why an object has no document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KubernetesFormError {
    /// It would configure another namespace.
    #[error("{0}")]
    OtherNamespace(String),
    /// A field is missing, or conflicts with another.
    #[error("{0}")]
    InvalidValue(String),
}

impl KubernetesFormError {
    /// The stable code.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::OtherNamespace(_) => "other-namespace",
            Self::InvalidValue(_) => "invalid-value",
        }
    }
}

/// Converts an object of Causeway's own API group. Validation of the result finds further errors.
///
/// # Errors
/// It lacks a namespace, refers to a Secret, or cannot be converted by [`document_spec`].
pub fn to_document(object: &Value) -> Result<Value, KubernetesFormError> {
    let invalid = |message: &str| Err(KubernetesFormError::InvalidValue(message.to_owned()));
    let kind = object["kind"].as_str().unwrap_or_default();
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
    let mut name = object["metadata"]["name"].clone();
    if stored_kind(kind).is_some_and(|kind| kind.scope() == KindScope::Namespaced) {
        if namespace.is_empty() {
            return invalid("the object has no metadata.namespace: add the one that it belongs to");
        }
        name = name.as_str().map(|name| format!("{name}.{namespace}")).into();
    }
    if object["spec"].get("invitation").is_some() {
        return invalid(
            "spec.invitation names a Secret, which only the controller reads: remove it, or put \
             the token in spec.token",
        );
    }
    // Unknown fields stay, so that validation reports them.
    let mut document = object.as_object().cloned().unwrap_or_default();
    document.insert("apiVersion".to_owned(), API_VERSION.into());
    document.insert("metadata".to_owned(), json!({ "name": name }));
    if let Some(Value::Object(spec)) = document.get_mut("spec") {
        *spec = document_spec(kind, namespace, AllowedNamespaces::Any, std::mem::take(spec))?;
    }
    Ok(document.into())
}

/// The object for the document `name` of `kind`, which must have a CRD.
pub fn to_object(kind: &str, name: &str, spec: &Value) -> Value {
    let is_namespaced = stored_kind(kind).is_some_and(|kind| kind.scope() == KindScope::Namespaced);
    let metadata = match name.rsplit_once('.') {
        Some((name, namespace)) if is_namespaced => json!({ "name": name, "namespace": namespace }),
        _ => json!({ "name": name }),
    };
    json!({ "apiVersion": OBJECT_API_VERSION, "kind": kind, "metadata": metadata, "spec": spec })
}

/// Converts the spec of an object of `kind` in `namespace` to that of its document.
///
/// # Errors
/// It configures another namespace, or contradicts itself.
pub fn document_spec(
    kind: &str,
    namespace: &str,
    targets: AllowedNamespaces,
    mut spec: Map<String, Value>,
) -> Result<Map<String, Value>, KubernetesFormError> {
    match kind {
        "AccessPolicy" => {
            if let Some(service) = spec.get_mut("service").filter(|service| **service != "*.*") {
                qualify_name(service, namespace, targets)?;
            }
            if let Some(server) =
                spec.get_mut("externalAuth").and_then(|auth| auth.pointer_mut("/server/backendRef"))
            {
                qualify_reference(server, namespace, AllowedNamespaces::Any)?;
            }
        }
        "EgressPolicy" => {
            for exit in items(spec.get_mut("allow")).filter_map(|rule| rule.get_mut("via")) {
                qualify_name(exit, namespace, AllowedNamespaces::Any)?;
            }
        }
        "Route" => {
            for parent in items(spec.get_mut("parentRefs")) {
                qualify_reference(parent, namespace, AllowedNamespaces::Any)?;
                restrict_to_own_callers(parent, namespace)?;
            }
            for rule in items(spec.get_mut("rules")) {
                qualify_filters(rule, namespace)?;
                for backend in items(rule.get_mut("backendRefs")) {
                    qualify_reference(backend, namespace, AllowedNamespaces::Any)?;
                    qualify_filters(backend, namespace)?;
                }
            }
        }
        // Otherwise a Secret that does not exist yet would lead to a second federation.
        "Federation"
            if spec.contains_key("invitation")
                && spec.get("create") == Some(&Value::Bool(true)) =>
        {
            let message = "a cluster either creates a federation or has an invitation: remove one";
            return Err(KubernetesFormError::InvalidValue(message.to_owned()));
        }
        // The Secret is read when the document is applied.
        "Link" | "Federation" => drop(spec.remove("invitation")),
        _ => {}
    }
    Ok(spec)
}

/// Which services an object may refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedNamespaces {
    /// Those in its own namespace.
    Own,
    /// Those in any namespace.
    Any,
}

/// Qualifies the mirror backends in the filters of a rule or backend.
fn qualify_filters(part: &mut Value, namespace: &str) -> Result<(), KubernetesFormError> {
    for filter in items(part.get_mut("filters")) {
        let fields = filter.as_object_mut().into_iter().flat_map(Map::values_mut);
        for backend in fields.filter_map(|field| field.get_mut("backendRef")) {
            qualify_reference(backend, namespace, AllowedNamespaces::Any)?;
        }
    }
    Ok(())
}

/// Restricts a route for a service in another namespace to clients in the route's namespace.
fn restrict_to_own_callers(parent: &mut Value, namespace: &str) -> Result<(), KubernetesFormError> {
    let service = parent.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
    let is_own = service.split_once('.').is_none_or(|(_, its)| its == namespace);
    if is_own {
        return Ok(());
    }
    let Some(fields) = parent.as_object_mut() else { return Ok(()) };
    let from = fields.entry("from").or_insert(Value::Null);
    if is_unset("from", from) {
        *from = callers(namespace);
    }
    let foreign =
        from.as_array().into_iter().flatten().filter_map(|from| from.get("namespace")?.as_str());
    if let Some(other) = foreign.into_iter().find(|other| *other != namespace) {
        let message = format!(
            "{service} is in another namespace, so a route in namespace {namespace} applies only \
             to clients there, not to those in {other}: create it in {other}, or in the service's \
             namespace"
        );
        return Err(KubernetesFormError::OtherNamespace(message));
    }
    Ok(())
}

fn qualify_reference(
    reference: &mut Value,
    namespace: &str,
    which: AllowedNamespaces,
) -> Result<(), KubernetesFormError> {
    reference.get_mut("name").map_or(Ok(()), |name| qualify_name(name, namespace, which))
}

/// Adds the namespace to a service name that has none. Non-string values are left for the registry
/// to reject.
fn qualify_name(
    service: &mut Value,
    namespace: &str,
    which: AllowedNamespaces,
) -> Result<(), KubernetesFormError> {
    let Some(name) = service.as_str() else { return Ok(()) };
    match name.split_once('.') {
        None => *service = format!("{name}.{namespace}").into(),
        Some((_, other)) if other != namespace && which == AllowedNamespaces::Own => {
            let message = format!(
                "{name} is in namespace {other}, but an object in namespace {namespace} can only \
                 configure services in its own namespace: create it in {other}"
            );
            return Err(KubernetesFormError::OtherNamespace(message));
        }
        Some(_) => {}
    }
    Ok(())
}

/// The items of a list that may be missing.
pub fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    list.and_then(Value::as_array_mut).into_iter().flatten()
}

/// The `from` value for all clients in a namespace.
pub fn callers(namespace: &str) -> Value {
    json!([{ "namespace": namespace }])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check_documents;

    #[test]
    fn an_object_becomes_its_document_and_back() {
        let object = json!({
            "apiVersion": OBJECT_API_VERSION, "kind": "AccessPolicy",
            "metadata": { "name": "callers", "namespace": "shop", "labels": { "a": "b" } },
            "spec": { "service": "pay" },
        });
        let document = to_document(&object).unwrap();
        assert_eq!(check_documents(std::slice::from_ref(&document)), []);
        assert_eq!(document["metadata"], json!({ "name": "callers.shop" }));
        assert_eq!(document["spec"], json!({ "service": "pay.shop" }));
        let back = to_object("AccessPolicy", "callers.shop", &document["spec"]);
        assert_eq!(to_document(&back).unwrap(), document);
    }

    #[test]
    fn what_would_be_lost_is_an_error() {
        let object =
            |kind, spec| json!({ "kind": kind, "metadata": { "name": "a" }, "spec": spec });
        let error = |object| to_document(&object).unwrap_err().to_string();
        assert!(error(object("Route", json!({}))).contains("metadata.namespace"));
        assert!(error(object("Link", json!({ "invitation": {} }))).contains("spec.token"));
    }
}
