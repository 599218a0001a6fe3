//! Finds the sidecar settings of the namespaces that manifests use.

use crate::kube::{KubeClient, KubeError, Kubectl, with_client};
use crate::output;
use anyhow::Result;
use causeway_inject::{NamespaceSettings, namespace_of};
use k8s_openapi::api::core::v1::Namespace;
use serde_json::{Map, Value, json};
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
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let annotations = object["metadata"]["annotations"].as_object();
            given.insert(name, annotations.cloned().unwrap_or_default());
        } else if object["spec"].is_object() {
            given.entry(namespace_of(object, default)).or_default();
        }
    }
    if let Some(kubectl) = kubectl {
        with_client(kubectl, async |client| {
            for (name, annotations) in &mut given {
                add_stored(client, name, annotations).await?;
            }
            Ok(())
        })?;
    }
    let read = |annotations| NamespaceSettings::read(&json!({ "annotations": annotations }));
    Ok(given.into_iter().map(|(name, annotations)| (name.to_owned(), read(annotations))).collect())
}

/// Adds the other annotations of namespace `name`, if it exists and the user may read it.
async fn add_stored(
    client: &KubeClient<'_>,
    name: &str,
    to: &mut Map<String, Value>,
) -> Result<()> {
    match client.get::<Namespace>(None, name).await {
        Ok(found) => {
            for (key, value) in found.metadata.annotations.unwrap_or_default() {
                to.entry(key).or_insert(value.into());
            }
        }
        Err(KubeError::Refused(status)) if status.is_not_found() => {}
        Err(error) if error.is_forbidden() => output::note(&format!(
            "you may not read namespace {name}: if it has sidecar settings, add it to the input"
        )),
        Err(error) => {
            let what = format!("cannot read namespace {name}");
            return Err(client.kubectl.explain(&error, what).into());
        }
    }
    Ok(())
}
