//! Finds the pod or pod template in each manifest.

use crate::pod::PodOwner;
use crate::pod_manifest::PodManifest;
use crate::{Error, InjectionSettings, ServiceManifest, SkipReason, pod};
use serde_json::Value;

/// The result for one manifest that has a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InjectionResult {
    /// `KIND/NAME`.
    pub workload: String,
    /// Why no sidecar was added, if it was skipped.
    pub skipped: Option<SkipReason>,
}

/// JSON pointer to the pod in a manifest of this kind.
pub fn pod_pointer(kind: &str) -> Option<&'static str> {
    match kind {
        "Pod" => Some(""),
        "Deployment"
        | "Rollout"
        | "StatefulSet"
        | "DaemonSet"
        | "ReplicaSet"
        | "ReplicationController"
        | "Job" => Some("/spec/template"),
        "CronJob" => Some("/spec/jobTemplate/spec/template"),
        _ => None,
    }
}

/// Adds a sidecar to each pod in `manifests`, defaulting to `namespace`. A pod serves the Services
/// among the manifests that select it. Lists, as printed by `kubectl get -o yaml`, are traversed.
///
/// # Errors
/// Returns the first invalid workload and its error.
pub fn inject(
    manifests: &mut [Value],
    namespace: &str,
    settings: &InjectionSettings,
) -> Result<Vec<InjectionResult>, (String, Error)> {
    let mut services = Vec::new();
    for_each_manifest(manifests, &mut |manifest| {
        services.extend(ServiceManifest::read(manifest, namespace))
    });
    let mut all = Vec::new();
    let mut failed = None;
    for_each_manifest(manifests, &mut |manifest| {
        let text =
            |path| manifest.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned();
        let kind = text("/kind");
        let name = text("/metadata/name");
        let own = crate::namespace_of(manifest, namespace).to_owned();
        let Some(place) = pod_pointer(&kind) else { return };
        // Other projects have a kind of this name, and Argo's may refer to a Deployment's template.
        if kind == "Rollout" && !manifest["spec"]["template"]["spec"]["containers"].is_array() {
            return;
        }
        let workload = format!("{}/{name}", kind.to_lowercase());
        let Some(pod) = manifest.pointer_mut(place) else {
            failed.get_or_insert((workload, Error::Malformed("spec.template")));
            return;
        };
        let typed = PodManifest::read(pod);
        let owner = if kind == "Pod" {
            PodOwner::of_pod(&typed)
        } else {
            PodOwner::new(&kind, &name, &typed)
        };
        match pod::add(pod, &own, &owner, &services, settings) {
            Ok(added) => all.push(InjectionResult { workload, skipped: added.err() }),
            Err(error) => drop(failed.get_or_insert((workload, error))),
        }
    });
    failed.map_or(Ok(all), Err)
}

/// Calls `visit` for each manifest, including those inside lists.
fn for_each_manifest(manifests: &mut [Value], visit: &mut dyn FnMut(&mut Value)) {
    for manifest in manifests {
        let is_list =
            manifest.get("kind").and_then(Value::as_str).is_some_and(|kind| kind.ends_with("List"));
        match manifest.get_mut("items").and_then(Value::as_array_mut) {
            Some(items) if is_list => for_each_manifest(items, visit),
            _ => visit(manifest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn workload(kind: &str, template: &Value) -> Value {
        let mut manifest =
            json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": "orders" } });
        let place = pod_pointer(kind).unwrap();
        let mut at = &mut manifest;
        for step in place.split('/').skip(1) {
            at = &mut at[step];
        }
        match template {
            Value::Object(fields) if at.is_object() => {
                at.as_object_mut().unwrap().extend(fields.clone())
            }
            _ => *at = template.clone(),
        }
        manifest
    }

    #[test]
    fn every_kind_of_workload_gets_a_sidecar_that_serves_its_services() {
        let template = json!({
            "metadata": { "name": "orders", "labels": { "app": "orders" } },
            "spec": {
                "containers": [{
                    "name": "app", "ports": [{ "name": "http", "containerPort": 8080 }]
                }]
            },
        });
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": "orders" },
            "spec": {
                "selector": { "app": "orders" },
                "ports": [{ "name": "http", "port": 80, "targetPort": "http" }]
            },
        });
        let settings =
            InjectionSettings { image: "causeway:1".into(), ..InjectionSettings::default() };
        for kind in ["Pod", "Deployment", "Rollout", "StatefulSet", "DaemonSet", "Job", "CronJob"] {
            let list = json!({ "kind": "List", "items": [workload(kind, &template), service] });
            let mut manifests = [list, json!({ "kind": "ConfigMap" })];
            let injected = inject(&mut manifests, "shop", &settings).unwrap();
            assert_eq!(
                injected,
                [InjectionResult {
                    workload: format!("{}/orders", kind.to_lowercase()),
                    skipped: None
                }]
            );
            let pod =
                manifests[0]["items"][0].pointer(pod_pointer(kind).unwrap()).unwrap().to_string();
            assert!(pod.contains("--serve=orders.shop:80/http=127.0.0.1:8080"), "{kind}: {pod}");
            let owner = json!({ "name": "CAUSEWAY_WORKLOAD_OWNER", "value": "orders" });
            assert_eq!(pod.contains(&owner.to_string()), kind != "Pod", "{kind}: {pod}");
            assert_eq!(pod.contains("rollouts-pod-template-hash"), kind == "Rollout", "{pod}");
        }
    }

    #[test]
    fn a_rollout_without_a_template_is_left_alone() {
        let mut manifests = [json!({ "kind": "Rollout", "spec": { "workloadRef": {} } })];
        assert_eq!(inject(&mut manifests, "shop", &InjectionSettings::default()), Ok(Vec::new()));
    }

    #[test]
    fn the_error_names_the_malformed_workload() {
        let settings = InjectionSettings::default();
        let mut manifests = [json!({ "kind": "Deployment", "metadata": { "name": "web" } })];
        let (workload, error) = inject(&mut manifests, "shop", &settings).unwrap_err();
        assert_eq!(
            (workload.as_str(), error),
            ("deployment/web", Error::Malformed("spec.template"))
        );
    }
}
