//! Evicts pods that were created while the webhook was being installed. `helm install` does not
//! wait for the webhook, so pods in a namespace labeled right afterwards would have no sidecar.

use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use causeway_inject::{INJECT, INJECTS_SINCE, InjectionSettings, SIDECAR, inject_pod};
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{EvictParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const LOG_TARGET: &str = "causeway_controller::missed";

/// How long the API server may take to start calling the webhook once it has the CA bundle.
const WEBHOOK_STARTUP_DELAY: Duration = Duration::from_secs(15);
/// How long to retry evictions that a PodDisruptionBudget blocks.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(300);
/// Owner kinds that recreate an evicted pod.
const OWNER_KINDS: [&str; 3] = ["ReplicaSet", "StatefulSet", "DaemonSet"];

#[derive(Default)]
pub(crate) struct MissedInjectionReconciler {
    /// When this controller first saw the CA bundle in the webhook configuration.
    trusted: Option<Instant>,
    is_done: bool,
}

/// Pods that should have a sidecar but do not.
async fn without_sidecar(leader: &LeaderContext) -> Result<Vec<Pod>, ReconcileError> {
    let none = format!("!{SIDECAR},{INJECT}!=disabled");
    let wanted = ListParams::default().labels(&format!("{INJECT}=enabled"));
    let mut pods = Vec::new();
    for namespace in Api::<Namespace>::all(leader.client.clone()).list_metadata(&wanted).await? {
        let api = Api::<Pod>::namespaced(leader.client.clone(), &namespace.name_any());
        pods.extend(api.list(&ListParams::default().labels(&none)).await?);
    }
    let by_label = ListParams::default().labels(&format!("!{SIDECAR},{INJECT}=enabled"));
    pods.extend(Api::<Pod>::all(leader.client.clone()).list(&by_label).await?);
    Ok(pods)
}

/// Whether `pod` was created after `installed` and would be recreated with a sidecar.
fn is_missed(pod: &Pod, installed: &Time, sidecar: &InjectionSettings) -> bool {
    let owner = pod.owner_references().iter().find(|owner| owner.controller == Some(true));
    let gets_one = || {
        let pod = serde_json::to_value(pod).ok();
        pod.is_some_and(|mut pod| matches!(inject_pod(&mut pod, "", sidecar), Ok(Ok(()))))
    };
    pod.creation_timestamp().is_some_and(|created| created.0 >= installed.0)
        && pod.metadata.deletion_timestamp.is_none()
        && owner.is_some_and(|owner| OWNER_KINDS.contains(&owner.kind.as_str()))
        && gets_one()
}

impl Reconcile for MissedInjectionReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        if self.is_done {
            return Ok(());
        }
        let name = format!("{}-{}", leader.install.prefix, leader.install.namespace);
        let api = Api::<MutatingWebhookConfiguration>::all(leader.client.clone());
        let Some(configuration) = api.get_opt(&name).await? else { return Ok(()) };
        if configuration.annotations().contains_key(INJECTS_SINCE) {
            self.is_done = true;
            return Ok(());
        }
        let webhooks = configuration.webhooks.iter().flatten();
        if !webhooks.clone().all(|webhook| webhook.client_config.ca_bundle.is_some()) {
            return Ok(());
        }
        let trusted = *self.trusted.get_or_insert_with(Instant::now);
        let installed = configuration.creation_timestamp().ok_or(ReconcileError::NoCreationTime)?;
        let mut is_refused = false;
        for pod in without_sidecar(leader)
            .await?
            .iter()
            .filter(|pod| is_missed(pod, &installed, &leader.sidecar))
        {
            let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
            let api = Api::<Pod>::namespaced(leader.client.clone(), &namespace);
            if let Err(error) = api.evict(&name, &EvictParams::default()).await {
                tracing::debug!(
                    target: LOG_TARGET, namespace, pod = name, %error,
                    "cannot evict a pod without a sidecar yet"
                );
                is_refused = true;
                continue;
            }
            tracing::info!(
                target: LOG_TARGET,
                namespace,
                pod = name,
                "evicted a pod that was created before sidecar injection was ready"
            );
        }
        if trusted.elapsed() > if is_refused { EVICTION_TIMEOUT } else { WEBHOOK_STARTUP_DELAY } {
            let since = json!({
                "metadata": { "annotations": { INJECTS_SINCE: Timestamp::now().to_string() } }
            });
            api.patch(&name, &PatchParams::default(), &Patch::Merge(since)).await?;
            self.is_done = true;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn only_pods_that_are_recreated_are_replaced() {
        let installed = Time("2026-01-01T00:00:00Z".parse().unwrap());
        let pod = |created: &str, owner: &str, more: &Value| -> Pod {
            let owner = json!({
                "apiVersion": "apps/v1", "kind": owner, "name": "x", "uid": "1", "controller": true
            });
            let mut pod = json!({
                "metadata": {
                    "creationTimestamp": created, "ownerReferences": [owner], "annotations": {}
                },
                "spec": { "containers": [{ "name": "app" }] },
            });
            for (key, value) in more.as_object().unwrap() {
                pod[key].as_object_mut().unwrap().extend(value.as_object().unwrap().clone());
            }
            serde_json::from_value(pod).unwrap()
        };
        let is_missed =
            |pod: Pod| super::is_missed(&pod, &installed, &InjectionSettings::default());
        let plain = json!({});
        assert!(is_missed(pod("2026-01-01T00:00:05Z", "ReplicaSet", &plain)));
        assert!(!is_missed(pod("2025-12-31T00:00:00Z", "ReplicaSet", &plain)));
        assert!(!is_missed(pod("2026-01-01T00:00:05Z", "Job", &plain)));
        let host = json!({ "spec": { "hostNetwork": true } });
        assert!(!is_missed(pod("2026-01-01T00:00:05Z", "DaemonSet", &host)));
        let disabled = json!({ "metadata": { "annotations": { INJECT: "disabled" } } });
        assert!(!is_missed(pod("2026-01-01T00:00:05Z", "ReplicaSet", &disabled)));
    }
}
