//! Finds the sidecar settings of the namespaces that manifests use.

use crate::kube::{Kubectl, text};
use crate::output;
use anyhow::Result;
use causeway_inject::{NamespaceSettings, namespace_of};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The settings by namespace, from the cluster and from the Namespaces among `objects`. The
/// latter take precedence, as they do once they are applied.
pub(super) fn settings(
    objects: &[Value],
    default: &str,
    kubectl: Option<Kubectl<'_>>,
) -> Result<BTreeMap<String, NamespaceSettings>> {
    let mut given = BTreeMap::new();
    for object in objects {
        if object["kind"] == "Namespace" {
            let annotations = object["metadata"]["annotations"].as_object();
            given.insert(text(object, "/metadata/name"), annotations);
        } else if object["spec"].is_object() {
            given.entry(namespace_of(object, default)).or_default();
        }
    }
    let mut all = BTreeMap::new();
    for (name, overrides) in given {
        let stored = kubectl.map(|kubectl| fetch(kubectl, name)).transpose()?.unwrap_or_default();
        let mut annotations =
            stored["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
        annotations.extend(overrides.cloned().unwrap_or_default());
        all.insert(
            name.to_owned(),
            NamespaceSettings::read(&json!({ "annotations": annotations })),
        );
    }
    Ok(all)
}

/// The namespace `name`, or null if it does not exist or the user may not read it.
fn fetch(kubectl: Kubectl<'_>, name: &str) -> Result<Value> {
    let arguments = ["get", "--ignore-not-found", "--output=json", &format!("namespace/{name}")];
    match kubectl.start(&arguments).text() {
        Ok(found) if found.trim().is_empty() => Ok(Value::Null),
        Ok(found) => Ok(serde_json::from_str(&found)?),
        Err(error) if error.is_forbidden() => {
            output::note(&format!(
                "you may not read namespace {name}: if it has sidecar settings, add it to the input"
            ));
            Ok(Value::Null)
        }
        Err(error) => Err(kubectl.explain(&error, format!("cannot read namespace {name}")).into()),
    }
}
