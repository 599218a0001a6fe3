//! Tells a sidecar which workload owns its pod, and which version the pod runs.
//!
//! Both are environment variables, because an older image ignores those but refuses unknown flags.
//! Owners are derived from names, so that admission needs no call to the API server.

use crate::pod_manifest::PodManifest;
use serde_json::{Value, json};

const OWNER_ENV: &str = "CAUSEWAY_WORKLOAD_OWNER";
const VERSION_ENV: &str = "CAUSEWAY_WORKLOAD_VERSION";
/// The label by which Argo Rollouts identifies a revision, also in the arguments of an analysis.
const ROLLOUT_HASH: &str = "rollouts-pod-template-hash";
/// The labels that may hold the version. The first one that a pod has counts.
const VERSION_LABELS: [&str; 4] =
    [ROLLOUT_HASH, "service.istio.io/canonical-revision", "app.kubernetes.io/version", "version"];
/// The characters of the five that Kubernetes appends to a `generateName`.
const GENERATED_CHARACTERS: &str = "bcdfghjklmnpqrstvwxz2456789";

/// The workload that a pod belongs to.
#[derive(Debug)]
pub(crate) struct PodOwner {
    name: Option<String>,
    version_label: Option<&'static str>,
}

impl PodOwner {
    /// The owner of a pod, by the reference to its controller.
    pub(crate) fn of_pod(pod: &PodManifest) -> Self {
        Self::new(&pod.controller.kind, &pod.controller.name, pod)
    }

    /// The owner of `pod`, a pod or template of the object with this `kind` and `name`.
    pub(crate) fn new(kind: &str, name: &str, pod: &PodManifest) -> Self {
        let without_hash = |key| name.strip_suffix(pod.label(key)?)?.strip_suffix('-');
        let name = match kind {
            "ReplicaSet" => [ROLLOUT_HASH, "pod-template-hash"]
                .into_iter()
                .find_map(without_hash)
                .unwrap_or(name),
            "Job" => without_run_suffix(name),
            "Deployment"
            | "Rollout"
            | "StatefulSet"
            | "DaemonSet"
            | "CronJob"
            | "ReplicationController" => name,
            // Other kinds, such as workflows, may have a new name for every pod.
            _ => "",
        };
        let version_label = match kind {
            "Rollout" => Some(ROLLOUT_HASH),
            _ => VERSION_LABELS.into_iter().find(|key| pod.label(key).is_some()),
        };
        Self { name: (!name.is_empty()).then(|| name.to_owned()), version_label }
    }

    /// Sets the variables of the `sidecar` container.
    pub(super) fn apply_to(&self, sidecar: &mut Value) {
        let Some(env) = sidecar.get_mut("env").and_then(Value::as_array_mut) else { return };
        let owner = self.name.as_ref().map(|name| json!({ "name": OWNER_ENV, "value": name }));
        // A reference, because the label of a template may be set or changed after injection.
        let version = self.version_label.map(|label| {
            let path = format!("metadata.labels['{label}']");
            let field = json!({ "apiVersion": "v1", "fieldPath": path });
            json!({ "name": VERSION_ENV, "valueFrom": { "fieldRef": field } })
        });
        for variable in owner.into_iter().chain(version) {
            match env.iter_mut().find(|known| known["name"] == variable["name"]) {
                Some(known) => *known = variable,
                None => env.push(variable),
            }
        }
    }

    /// Corrects a `sidecar` that was injected for another owner, as when Flagger copies a template
    /// to its primary. Returns whether it changed.
    pub(super) fn correct(&self, sidecar: &mut Value) -> bool {
        let before = sidecar["env"].clone();
        if before.as_array().into_iter().flatten().any(|known| known["name"] == OWNER_ENV) {
            self.apply_to(sidecar);
        }
        sidecar["env"] != before
    }
}

/// The name of a Job without a CronJob's scheduled time or the random part of a generated name.
fn without_run_suffix(name: &str) -> &str {
    let Some((base, suffix)) = name.rsplit_once('-') else { return name };
    let is_time = suffix.len() >= 8 && suffix.bytes().all(|byte| byte.is_ascii_digit());
    let is_random = suffix.len() == 5 && suffix.chars().all(|c| GENERATED_CHARACTERS.contains(c));
    if is_time || is_random { base } else { name }
}
