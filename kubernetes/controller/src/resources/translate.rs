//! Translates Kubernetes objects to registry documents.
//!
//! Does no I/O. An object affects only its own namespace, so write access to one namespace gives no
//! control over others. Causeway's own namespace is the exception.

use super::gateway_api;
use super::route_spec::label;
use crate::install_scope::{POD_ATTESTOR, PROXY_ATTESTOR};
use crate::kinds::{SourceForm, SourceKind};
use causeway_api::API_VERSION;
use causeway_documents::is_unset;
use causeway_documents::kubernetes::{AllowedNamespaces, document_spec};
use causeway_runtime::suggest::is_typo;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::{Map, Value, json};

/// The annotation that limits a `ServiceExport` to the clusters with certain labels.
const CLUSTER_SELECTOR: &str = "causeway.mesh/cluster-selector";

const MAX_MESSAGE_BYTES: usize = 4096;

/// A document of the registry, by kind and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DocumentId {
    pub(crate) kind: String,
    pub(crate) name: String,
}

/// Why an object was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectRejection {
    /// The machine-readable reason, as in `causeway apply`.
    pub(crate) reason: String,
    /// What is wrong, and what to write instead.
    pub(crate) message: String,
    /// Whether the registry has failed to store an object that it had found valid.
    pub(crate) is_transient: bool,
}

impl ObjectRejection {
    pub(crate) fn new(reason: &str, mut message: String) -> Self {
        // it may quote a value of any size, which would not fit into a status
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Self { reason: reason.to_owned(), message, is_transient: false }
    }
}

/// The document that `object` maps to, even if its spec is invalid.
pub(crate) fn document_id(source: &SourceKind, object: &DynamicObject) -> DocumentId {
    let name = object.name_any();
    let namespace = object.namespace();
    let kind = match source.form {
        SourceForm::Document | SourceForm::Service => source.kind,
        SourceForm::ServiceExport => "Export",
        SourceForm::GatewayRoute => "Route",
    };
    let name = match (source.form, namespace) {
        (_, None) => name,
        // Add the protocol, because a Route may have the same name.
        (SourceForm::GatewayRoute, Some(namespace)) => {
            let protocol = source.kind.trim_end_matches("Route").to_lowercase();
            format!("{}-{protocol}.{namespace}", label(&name))
        }
        (_, Some(namespace)) => format!("{name}.{namespace}"),
    };
    DocumentId { kind: kind.to_owned(), name }
}

/// The document's `spec`; `None` if the object is meant for another controller.
/// Causeway is installed in `own_namespace`.
pub(crate) fn spec(
    source: &SourceKind,
    object: &DynamicObject,
    own_namespace: &str,
) -> Result<Option<Map<String, Value>>, ObjectRejection> {
    let namespace = object.namespace().unwrap_or_default();
    if is_cluster_wide(object) && namespace != own_namespace {
        let message = format!(
            "an object in namespace {namespace} cannot apply to all namespaces: create it in \
             {own_namespace}"
        );
        return Err(ObjectRejection::new("other-namespace", message));
    }
    let is_platform = namespace == own_namespace;
    if object.data["spec"]["tier"] == "platform" && !is_platform {
        let message = format!(
            "an object in namespace {namespace} cannot be in the platform tier: create it in \
             {own_namespace}"
        );
        return Err(ObjectRejection::new("other-namespace", message));
    }
    let given = object.data.get("spec").and_then(Value::as_object).cloned().unwrap_or_default();
    match source.form {
        SourceForm::ServiceExport => export_spec(object).map(Some),
        SourceForm::GatewayRoute => Ok(gateway_api::route(&given, &namespace)),
        SourceForm::Service => Ok(Some(given)),
        SourceForm::Document => {
            // Ignoring it could export the service to every cluster.
            if source.kind == "Export"
                && let Some((key, _)) = selector_annotations(object).next()
            {
                let message =
                    format!("an Export has no annotation {key}: use spec.clusterSelector");
                return Err(ObjectRejection::new("invalid", message));
            }
            let targets = if is_platform { AllowedNamespaces::Any } else { AllowedNamespaces::Own };
            let name = object.name_any();
            if source.kind == "Attestor" && [POD_ATTESTOR, PROXY_ATTESTOR].contains(&name.as_str())
            {
                let message = format!(
                    "the attestor name {name} is reserved by Causeway: choose another name"
                );
                return Err(ObjectRejection::new("name-reserved", message));
            }
            let spec = document_spec(source.kind, &namespace, targets, given);
            spec.map(Some).map_err(|error| ObjectRejection::new(error.reason(), error.to_string()))
        }
    }
}

/// Whether `object` is a policy for all namespaces.
pub(crate) fn is_cluster_wide(object: &DynamicObject) -> bool {
    let spec = &object.data["spec"];
    spec["service"] == "*.*" || spec["allNamespaces"] == true
}

/// The annotations of `object` that are, or resemble, [`CLUSTER_SELECTOR`].
pub(crate) fn selector_annotations(
    object: &DynamicObject,
) -> impl Iterator<Item = (&String, &String)> {
    object.annotations().iter().filter(|(key, _)| is_typo(key, CLUSTER_SELECTOR))
}

fn export_spec(object: &DynamicObject) -> Result<Map<String, Value>, ObjectRejection> {
    let (field, value) = match selector_annotations(object).next() {
        None => ("to", json!(["*"])),
        Some((key, selector)) if key == CLUSTER_SELECTOR => ("clusterSelector", json!(selector)),
        // Ignoring it would export the service to every cluster.
        Some((key, _)) => {
            let message = format!("unknown annotation {key}: rename it to {CLUSTER_SELECTOR}");
            return Err(ObjectRejection::new("invalid", message));
        }
    };
    Ok(Map::from_iter([(field.to_owned(), value)]))
}

/// Builds the complete document.
pub(crate) fn document(id: &DocumentId, spec: &Map<String, Value>) -> Value {
    let mut spec = Value::Object(spec.clone());
    // translation adds them, and the Gateway API allows them
    if id.kind == "Route" {
        remove_unset_fields(&mut spec);
    }
    json!({
        "apiVersion": API_VERSION, "kind": id.kind, "metadata": { "name": id.name }, "spec": spec
    })
}

fn remove_unset_fields(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, value| !is_unset(name, value));
            fields.values_mut().for_each(remove_unset_fields);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_unset_fields),
        _ => {}
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use causeway_documents::check_documents;

    pub(crate) fn object(
        kind: &str,
        namespace: Option<&str>,
        name: &str,
        spec: &Value,
    ) -> DynamicObject {
        let metadata = json!({ "name": name, "namespace": namespace, "generation": 1 });
        serde_json::from_value(
            json!({ "kind": kind, "apiVersion": "v1", "metadata": metadata, "spec": spec }),
        )
        .unwrap()
    }

    fn translated(
        kind: &str,
        namespace: Option<&str>,
        name: &str,
        spec: &Value,
    ) -> Result<Value, ObjectRejection> {
        let source = SourceKind::of(kind).unwrap();
        let object = object(kind, namespace, name, spec);
        let document = document(
            &document_id(source, &object),
            &super::spec(source, &object, "mesh")?.unwrap(),
        );
        assert_eq!(check_documents(std::slice::from_ref(&document)), [], "{document}");
        Ok(document)
    }

    #[test]
    fn service_names_are_qualified_with_the_namespace() {
        for service in ["payments", "payments.shop"] {
            let policy =
                translated("AccessPolicy", Some("shop"), "callers", &json!({ "service": service }))
                    .unwrap();
            assert_eq!(
                (&policy["metadata"]["name"], &policy["spec"]["service"]),
                (&json!("callers.shop"), &json!("payments.shop"))
            );
        }
        let all =
            translated("AccessPolicy", Some("shop"), "all", &json!({ "service": "*" })).unwrap();
        assert_eq!(all["spec"]["service"], "*.shop");
        let refused =
            translated("AccessPolicy", Some("shop"), "x", &json!({ "service": "ledger.bank" }))
                .unwrap_err();
        assert_eq!(refused.reason, "other-namespace");
        assert!(refused.message.ends_with("create it in bank"), "{}", refused.message);
    }

    #[test]
    fn policies_for_all_namespaces_belong_in_the_namespace_of_the_mesh() {
        for (kind, spec) in [
            ("AccessPolicy", json!({ "service": "*.*" })),
            ("EgressPolicy", json!({ "allNamespaces": true })),
        ] {
            assert_eq!(translated(kind, Some("mesh"), "all", &spec).unwrap()["spec"], spec);
            let refused = translated(kind, Some("shop"), "all", &spec).unwrap_err();
            assert!(refused.message.ends_with("create it in mesh"), "{}", refused.message);
        }
    }

    #[test]
    fn only_the_namespace_of_the_mesh_has_the_platform_tier_and_policies_for_others() {
        let deny = json!([{ "action": "deny" }]);
        for spec in [
            json!({ "service": "*.bank" }),
            json!({ "service": "*.shop", "tier": "platform", "rules": deny }),
        ] {
            assert_eq!(translated("AccessPolicy", Some("mesh"), "a", &spec).unwrap()["spec"], spec);
            let refused = translated("AccessPolicy", Some("shop"), "a", &spec).unwrap_err();
            assert_eq!(refused.reason, "other-namespace");
        }
    }

    #[test]
    fn a_route_for_another_namespace_applies_only_to_its_own_clients() {
        let mirror = json!({
            "type": "RequestMirror", "requestMirror": { "backendRef": { "name": "copy" } }
        });
        let rule = json!({
            "backendRefs": [{ "name": "orders" }, { "name": "orders.old" }], "filters": [mirror]
        });
        let route = translated(
            "Route",
            Some("shop"),
            "canary",
            &json!({ "parentRefs": [{ "name": "orders" }], "rules": [rule] }),
        )
        .unwrap();
        assert_eq!(route["spec"]["parentRefs"][0]["name"], "orders.shop");
        assert_eq!(
            route["spec"]["rules"][0]["backendRefs"],
            json!([{ "name": "orders.shop" }, { "name": "orders.old" }])
        );
        assert_eq!(
            route["spec"]["rules"][0]["filters"][0]["requestMirror"]["backendRef"]["name"],
            "copy.shop"
        );
        let mut foreign = json!({ "parentRefs": [{ "name": "orders.old" }], "rules": [{}] });
        let route = translated("Route", Some("shop"), "x", &foreign).unwrap();
        assert_eq!(
            route["spec"]["parentRefs"],
            json!([{ "name": "orders.old", "from": [{ "namespace": "shop" }] }])
        );
        for nobody in [json!([]), Value::Null] {
            foreign["parentRefs"][0]["from"] = nobody;
            assert_eq!(translated("Route", Some("shop"), "x", &foreign).unwrap(), route);
        }
        foreign["parentRefs"][0]["from"] = json!([{ "namespace": "web" }]);
        assert_eq!(
            translated("Route", Some("shop"), "x", &foreign).unwrap_err().reason,
            "other-namespace"
        );
    }

    #[test]
    fn route_names_are_converted_to_dns_labels() {
        assert_eq!(label("orders"), "orders");
        let dotted = label("a.b");
        let long = "a.".repeat(100);
        assert!(dotted.starts_with("a-b-") && dotted != label("a-b"), "{dotted}");
        assert!(label(&long).len() <= 58 && label(&long) != label(&long[2..]));
        let route = |kind: &str| {
            document_id(
                SourceKind::of(kind).unwrap(),
                &object(kind, Some("shop"), "a", &Value::Null),
            )
            .name
        };
        assert_eq!(
            [route("Route"), route("HTTPRoute"), route("GRPCRoute")],
            ["a.shop", "a-http.shop", "a-grpc.shop"]
        );
    }

    #[test]
    fn an_annotation_limits_a_service_export() {
        let annotated = |key: &str| {
            let object = json!({ "metadata": { "annotations": { key: "env=prod" } } });
            export_spec(&serde_json::from_value(object).unwrap()).map(Value::Object)
        };
        assert_eq!(annotated(CLUSTER_SELECTOR), Ok(json!({ "clusterSelector": "env=prod" })));
        assert_eq!(annotated("causeway.mesh/config"), Ok(json!({ "to": ["*"] })));
        assert!(annotated("causeway.mesh/clusterSelector").is_err());
    }

    #[test]
    fn an_export_does_not_ignore_the_annotation_of_a_service_export() {
        let object = json!({ "metadata": { "annotations": { CLUSTER_SELECTOR: "env=prod" } } });
        let object: DynamicObject = serde_json::from_value(object).unwrap();
        let rejection = spec(&crate::kinds::EXPORT, &object, "mesh").unwrap_err();
        assert!(rejection.message.contains("spec.clusterSelector"), "{}", rejection.message);
    }

    #[test]
    fn cluster_scoped_objects_keep_their_names() {
        let link = translated(
            "Link",
            None,
            "iad",
            &json!({ "invitation": { "secretName": "iad" }, "paused": true }),
        )
        .unwrap();
        assert_eq!(
            (&link["metadata"]["name"], &link["spec"]),
            (&json!("iad"), &json!({ "paused": true }))
        );
        let mut spec = json!({ "invitation": { "secretName": "fleet" } });
        assert_eq!(translated("Federation", None, "fleet", &spec).unwrap()["spec"], json!({}));
        spec["create"] = json!(true);
        assert!(translated("Federation", None, "fleet", &spec).is_err());
        let rejection = translated("Attestor", None, "kubernetes", &json!({})).unwrap_err();
        assert_eq!(rejection.reason, "name-reserved");
        let export = translated("ServiceExport", Some("shop"), "orders", &Value::Null).unwrap();
        assert_eq!(
            (&export["kind"], &export["metadata"]["name"], &export["spec"]),
            (&json!("Export"), &json!("orders.shop"), &json!({ "to": ["*"] }))
        );
    }
}
