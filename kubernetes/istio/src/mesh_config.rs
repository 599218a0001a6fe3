//! Finds Istio's mesh configuration, which has the outbound policy and the authorization servers.

use crate::finding::{ConversionFinding, ObjectFindings};
use crate::object::ManifestObject;
use serde_json::Value;

/// How to provide it.
pub(crate) const ADD_MESH_CONFIG: &str =
    "add the mesh configuration to the files (kubectl -n istio-system get configmap istio -o yaml)";

/// The `meshConfig` of an IstioOperator, or that in Istio's ConfigMap. Null if there is none.
pub(crate) fn read(objects: &[ManifestObject<'_>], findings: &mut Vec<ConversionFinding>) -> Value {
    let mut first = Value::Null;
    for object in objects {
        let mut found = ObjectFindings::of(object);
        let is_istio = object.name == "istio" || object.name.starts_with("istio-");
        let config = match (object.kind, &object.value["data"]["mesh"]) {
            ("IstioOperator", _) => {
                found.note("kind", &object.kind, "only its outbound policy and providers are used");
                Ok(object.spec()["meshConfig"].clone())
            }
            ("ConfigMap", Value::String(text)) if is_istio => {
                serde_saphyr::from_str(text).map_err(|error| error.without_snippet().to_string())
            }
            ("ConfigMap", other) if is_istio && !other.is_null() => Err("it is not text".into()),
            _ => continue,
        };
        let differs = |config: &Value| {
            ["outboundTrafficPolicy", "extensionProviders"].iter().any(|it| config[it] != first[it])
        };
        match config {
            Ok(config) if first.is_null() => first = config,
            Ok(config) if config.is_null() || !differs(&config) => {}
            Ok(_) => {
                let advice = "the files have another mesh configuration: keep the one in use";
                found.refuse("metadata.name", &object.name, advice);
            }
            Err(error) => found.refuse("data.mesh", &Value::Null, format!("invalid YAML: {error}")),
        }
        findings.extend(found.list);
    }
    first
}
