//! Checks that the installation's pods are ready.

use super::super::finding::CheckBuilder;
use super::container::StoppedContainer;
use crate::kube::Kubectl;
use crate::kube::object::{conditions, container_statuses, name_of};
use causeway_api::CheckResult;
use k8s_openapi::api::core::v1::Pod;

/// Checks the `pods` in the namespace of `kubectl`.
pub(super) fn check(finding: CheckBuilder, pods: &[Pod], kubectl: Kubectl<'_>) -> CheckResult {
    if pods.is_empty() {
        return finding.failed(
            format!("none found in namespace {}", kubectl.namespace),
            "Causeway is not installed there",
            "pass --kube-namespace if Causeway is installed in another namespace",
        );
    }
    let is_ready =
        |pod: &&Pod| conditions(pod).any(|one| one.type_ == "Ready" && one.status == "True");
    let Some(pod) = pods.iter().find(|pod| !is_ready(pod)) else {
        return finding.ok(format!("all {} are ready", pods.len()));
    };
    let name = name_of(pod);
    let seen = format!(
        "{} of {} are ready; {name} is not",
        pods.iter().filter(is_ready).count(),
        pods.len()
    );
    let Some(stopped) = container_statuses(pod).find_map(StoppedContainer::from_status) else {
        let mut unmet = conditions(pod).filter(|one| one.status == "False");
        let cause = unmet.find_map(|one| one.message.as_deref()).unwrap_or("the pod is starting");
        return finding.failed(seen, cause, format!("{kubectl} describe pod {name}"));
    };
    let StoppedContainer { name: container, reason, message } = stopped;
    if message.is_empty() {
        let logs = format!("{kubectl} logs {name} -c {container} --previous");
        return finding.failed(seen, format!("{container}: {reason}"), logs);
    }
    finding.failed(
        seen,
        format!("{container}: {reason}: {message}"),
        format!("{kubectl} describe pod {name}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::typed;
    use causeway_api::CheckState;
    use serde_json::{Value, json};

    fn pod(ready: &str, container: &Value) -> Pod {
        typed(&json!({
            "metadata": { "name": "causeway-gateway-0", "namespace": "causeway-system" },
            "status": {
                "phase": "Running",
                "conditions": [
                    { "type": "Initialized", "status": "True" },
                    { "type": "Ready", "status": ready, "reason": "ContainersNotReady",
                      "message": "containers with unready status: [gateway]" },
                ],
                "containerStatuses": [container],
            },
        }))
    }

    fn judged(pods: &[Pod]) -> CheckResult {
        check(
            CheckBuilder::new("x"),
            pods,
            Kubectl { context: "phx", namespace: "causeway-system" },
        )
    }

    #[test]
    fn an_unready_pod_is_reported_with_its_cause() {
        let running = json!({ "name": "gateway", "state": { "running": {} } });
        assert_eq!(judged(&[pod("True", &running)]).seen, "all 1 are ready");
        let check = judged(&[pod("True", &running), pod("False", &running)]);
        assert_eq!(check.seen, "1 of 2 are ready; causeway-gateway-0 is not");
        assert_eq!(check.cause.as_deref(), Some("containers with unready status: [gateway]"));
        let message = "Back-off pulling image \"causeway:9\"";
        let waiting = json!({ "waiting": { "reason": "ImagePullBackOff", "message": message } });
        let check = judged(&[pod("False", &json!({ "name": "gateway", "state": waiting }))]);
        assert_eq!(check.cause.unwrap(), format!("gateway: ImagePullBackOff: {message}"));
        let waiting =
            json!({ "waiting": { "reason": "CrashLoopBackOff", "message": "back-off 10s" } });
        let check = judged(&[pod("False", &json!({ "name": "gateway", "state": waiting }))]);
        assert_eq!(
            check.fix.as_deref(),
            Some(
                "kubectl --context phx -n causeway-system logs causeway-gateway-0 -c gateway \
                 --previous"
            )
        );
        assert_eq!(judged(&[]).state, CheckState::Failed);
    }
}
