//! Finds Istio's mesh configuration, which has the outbound policy and the authorization servers.

use crate::IstioSettings;
use crate::fields::UnreadFields;
use crate::finding::{ConversionFinding, ObjectFindings};
use crate::object::ManifestObject;
use serde_json::Value;

/// How to provide it.
pub(crate) const ADD_MESH_CONFIG: &str =
    "add the mesh configuration to the files (kubectl -n istio-system get configmap istio -o yaml)";

/// The fields with the default `exportTo` of each kind.
pub(crate) const SERVICE_EXPORT: &str = "defaultServiceExportTo";
pub(crate) const VIRTUAL_SERVICE_EXPORT: &str = "defaultVirtualServiceExportTo";
pub(crate) const DESTINATION_RULE_EXPORT: &str = "defaultDestinationRuleExportTo";
const EXPORTS: [&str; 3] = [SERVICE_EXPORT, VIRTUAL_SERVICE_EXPORT, DESTINATION_RULE_EXPORT];

/// The `meshConfig` of an IstioOperator, or that in Istio's ConfigMap. Null if there is none.
pub(crate) fn read(
    objects: &[ManifestObject<'_>],
    settings: &IstioSettings,
    findings: &mut Vec<ConversionFinding>,
) -> Value {
    let mut first = Value::Null;
    for object in objects {
        let mut found = ObjectFindings::of(object);
        let is_istio = object.name == "istio" || object.name.starts_with("istio-");
        let config = match (object.kind, &object.value["data"]["mesh"]) {
            ("IstioOperator", _) => {
                found.note("kind", &object.kind, "only parts of its meshConfig are used");
                Ok(object.spec()["meshConfig"].clone())
            }
            ("ConfigMap", Value::String(text)) if is_istio => {
                serde_saphyr::from_str(text).map_err(|error| error.without_snippet().to_string())
            }
            ("ConfigMap", other) if is_istio && !other.is_null() => Err("it is not text".into()),
            _ => continue,
        };
        let differs = |config: &Value| {
            let used = ["outboundTrafficPolicy", "extensionProviders"];
            used.iter().chain(&EXPORTS).any(|key| config[key] != first[key])
        };
        if let Ok(config) = &config {
            let path = if object.kind == "ConfigMap" { "data.mesh" } else { "spec.meshConfig" };
            check(config, path, settings, &mut found);
        }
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

/// Reports the settings of `config` that the conversion does not follow.
fn check(config: &Value, path: &str, settings: &IstioSettings, findings: &mut ObjectFindings<'_>) {
    let mut fields = UnreadFields::new(config, path, findings);
    let root = fields.text("rootNamespace", findings);
    if let Some(root) = root.filter(|root| !root.is_empty() && *root != settings.root_namespace) {
        let advice = format!("its policies apply to the whole mesh: pass --root-namespace {root}");
        findings.refuse(&fields.path_of("rootNamespace"), &root, advice);
    }
    for name in EXPORTS {
        let visible = fields.texts(name, findings).filter(|all| !all.contains(&"*"));
        if let Some(visible) = visible
            && name == SERVICE_EXPORT
        {
            let policy = &config["outboundTrafficPolicy"];
            let is_open = policy.is_null() || policy["mode"] == "ALLOW_ANY";
            let report = if is_open { ObjectFindings::note } else { ObjectFindings::leave_out };
            let advice = "it applies to ServiceEntries, but Services stay reachable: restrict \
                their clients with access policies";
            report(findings, &fields.path_of(name), &visible, advice);
        }
    }
}

/// The `exportTo` of `spec`, or else the mesh's `default`. `None` if all namespaces see the object.
pub(crate) fn export_to<'a: 'b, 'b>(
    spec: &mut UnreadFields<'a>,
    default: &'b Value,
    findings: &mut ObjectFindings<'_>,
) -> Option<Vec<&'b str>> {
    let own: Option<Vec<&'b str>> = spec.texts("exportTo", findings);
    let all = own.or_else(|| Some(default.as_array()?.iter().filter_map(Value::as_str).collect()));
    all.filter(|all| !all.is_empty() && !all.contains(&"*"))
}
