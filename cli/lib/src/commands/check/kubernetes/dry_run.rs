//! Tests sidecar injection by creating a pod with a server-side dry run.

use crate::kube::object::label;
use crate::kube::{KubeClient, KubeError};
use causeway_inject::SIDECAR;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

/// The result of the dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InjectionDryRun {
    /// The pod got a sidecar.
    Injected,
    /// The pod got no sidecar.
    NotInjected,
    /// The webhook refused the pod with this message.
    Refused(String),
    /// The webhook did not respond, which blocks pod creation.
    WebhookUnreachable(String),
    /// The dry run failed for a reason unrelated to the webhook.
    Inconclusive(String),
}

/// Makes a dry run with a copy of `pod`.
pub(super) async fn run(client: &KubeClient<'_>, namespace: &str, pod: &Pod) -> InjectionDryRun {
    InjectionDryRun::from_result(client.dry_run(namespace, &replacement_pod(pod)).await)
}

/// Builds a replacement for `pod` that passes the same admission policies.
fn replacement_pod(pod: &Pod) -> Pod {
    let mut copy = Pod { spec: pod.spec.clone(), ..Pod::default() };
    copy.metadata.generate_name = Some("causeway-check-".to_owned());
    copy.metadata.labels = pod.metadata.labels.clone();
    copy.metadata.annotations = pod.metadata.annotations.clone();
    if let Some(spec) = &mut copy.spec {
        // These are only set after a pod is created.
        spec.node_name = None;
        spec.ephemeral_containers = None;
    }
    copy
}

/// A pod that every Pod Security level and most quotas allow.
pub(super) fn minimal_pod() -> Pod {
    let resources = json!({ "cpu": "10m", "memory": "16Mi" });
    let container = json!({
        "name": "app",
        "image": "causeway-check",
        "resources": { "requests": resources, "limits": resources },
        "securityContext": {
            "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] }
        },
    });
    let security = json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } });
    let spec = json!({ "containers": [container], "securityContext": security });
    Pod { spec: serde_json::from_value(spec).ok(), ..Pod::default() }
}

impl InjectionDryRun {
    /// Interprets the response to the dry run.
    fn from_result(created: Result<Pod, KubeError>) -> Self {
        let error = match created {
            Ok(pod) if label(&pod, SIDECAR).is_empty() => return Self::NotInjected,
            Ok(_) => return Self::Injected,
            Err(error) => error,
        };
        let text = error.to_string();
        if error.is_forbidden() {
            return Self::Inconclusive(
                "you do not have permission to create pods there".to_owned(),
            );
        }
        // Only Causeway's webhooks have this name suffix.
        let Some((_, ours)) = text.split_once(".inject.causeway.mesh\"") else {
            return Self::Inconclusive(text);
        };
        match ours.strip_prefix(" denied the request: ") {
            Some(message) => Self::Refused(message.to_owned()),
            None => Self::WebhookUnreachable(ours.trim_start_matches(':').trim().to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::typed;
    use serde_json::Value;

    #[test]
    fn the_response_shows_whether_the_webhook_works() {
        let pod =
            |labels: Value| typed(&json!({ "kind": "Pod", "metadata": { "labels": labels } }));
        assert_eq!(
            InjectionDryRun::from_result(Ok(pod(json!({ "app": "web", SIDECAR: "true" })))),
            InjectionDryRun::Injected
        );
        assert_eq!(
            InjectionDryRun::from_result(Ok(pod(json!({ "app": "web" })))),
            InjectionDryRun::NotInjected
        );
        let failed = |reason: &str, text: &str| {
            InjectionDryRun::from_result(Err(KubeError::refused(reason, text)))
        };
        let refused = failed(
            "BadRequest",
            "admission webhook \
             \"namespace.inject.causeway.mesh\" denied the request: this pod cannot get a sidecar: \
             container app runs as user 1337",
        );
        let message = "this pod cannot get a sidecar: container app runs as user 1337";
        assert_eq!(refused, InjectionDryRun::Refused(message.to_owned()));
        let unanswered = failed(
            "InternalError",
            "Internal error \
             occurred: failed calling webhook \"pod.inject.causeway.mesh\": failed to call \
             webhook: Post \
             \"https://causeway-controller.causeway-system.svc:443/inject?timeout=5s\": context \
             deadline exceeded",
        );
        assert!(matches!(
            unanswered,
            InjectionDryRun::WebhookUnreachable(text) if text.starts_with(
                "failed to call webhook: Post"
            )
        ));
        let forbidden = failed(
            "Forbidden",
            "pods is forbidden: User \
             \"ana\" cannot create resource \"pods\" in API group \"\" in the namespace \"shop\"",
        );
        assert_eq!(
            forbidden,
            InjectionDryRun::Inconclusive(
                "you do not have permission to create pods there".to_owned()
            )
        );
        let quota =
            "pods \"causeway-check-x\" is forbidden: exceeded quota: small, requested: pods=1";
        assert_eq!(failed("Forbidden", quota), InjectionDryRun::Inconclusive(quota.to_owned()));
    }

    #[test]
    fn the_test_pod_is_modeled_on_a_running_pod() {
        let pod = json!({
            "metadata": {
                "name": "web-7d4b9-x2x", "resourceVersion": "7", "uid": "1d2e",
                "labels": { "app": "web" },
                "ownerReferences": [{ "kind": "ReplicaSet", "name": "web-7d4b9" }],
            },
            "spec": {
                "nodeName": "n1", "serviceAccountName": "web", "containers": [{ "name": "app" }]
            },
            "status": { "phase": "Running" },
        });
        let expected = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "generateName": "causeway-check-", "labels": { "app": "web" } },
            "spec": { "serviceAccountName": "web", "containers": [{ "name": "app" }] },
        });
        assert_eq!(json!(replacement_pod(&typed(&pod))), expected);
        assert_eq!(replacement_pod(&minimal_pod()).spec, Some(minimal_pod().spec.unwrap()));
    }
}
