//! Determines how to recreate a pod from its owner.

use super::super::super::finding::abbreviate_list;
use crate::kube::Kubectl;
use crate::kube::object::{label, name_of};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use std::collections::BTreeSet;

/// Maximum number of workloads named in the restart command.
const MAX_NAMED_WORKLOADS: usize = 5;

/// The workload that owns a pod.
#[derive(Debug, PartialEq, Eq)]
enum PodOwnerKind {
    /// Supported by `kubectl rollout restart`, such as `deployment/web`.
    Restartable(String),
    /// Must be recreated by hand, such as `job/import` or a bare pod.
    Manual(String),
}

impl PodOwnerKind {
    fn of(pod: &Pod) -> Self {
        let owner = pod.owner_references().iter().find(|owner| owner.controller == Some(true));
        let Some(owner) = owner else {
            return Self::Manual(format!("pod/{}", name_of(pod)));
        };
        let kind = owner.kind.as_str();
        let name = &owner.name;
        match kind {
            "StatefulSet" | "DaemonSet" => {
                Self::Restartable(format!("{}/{name}", kind.to_lowercase()))
            }
            "ReplicaSet" => {
                // A Deployment names its ReplicaSets `NAME-HASH`.
                let hash = format!("-{}", label(pod, "pod-template-hash"));
                match name.strip_suffix(&hash) {
                    Some(deployment) => Self::Restartable(format!("deployment/{deployment}")),
                    None => Self::Manual(format!("pod/{}", name_of(pod))),
                }
            }
            _ => Self::Manual(format!("{}/{name}", kind.to_lowercase())),
        }
    }
}

/// Returns instructions for recreating these pods. `kubectl` is bound to their namespace.
pub(super) fn recreate_hint(kubectl: Kubectl<'_>, pods: &[&Pod]) -> String {
    let mut restarted = BTreeSet::new();
    let mut manual = BTreeSet::new();
    for pod in pods {
        match PodOwnerKind::of(pod) {
            PodOwnerKind::Restartable(workload) => restarted.insert(workload),
            PodOwnerKind::Manual(workload) => manual.insert(workload),
        };
    }
    if restarted.len() > MAX_NAMED_WORKLOADS {
        let kinds: BTreeSet<&str> =
            restarted.iter().filter_map(|workload| Some(workload.split_once('/')?.0)).collect();
        let kinds: Vec<&str> = kinds.into_iter().collect();
        restarted = BTreeSet::from([kinds.join(",")]);
    }
    let mut steps = Vec::new();
    if !restarted.is_empty() {
        let workloads: Vec<String> = restarted.into_iter().collect();
        steps.push(format!("{kubectl} rollout restart {}", workloads.join(" ")));
    }
    if !manual.is_empty() {
        let workloads: Vec<String> = manual.into_iter().collect();
        steps.push(format!("delete and recreate manually: {}", abbreviate_list(&workloads)));
    }
    steps.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::typed;
    use serde_json::{Value, json};

    fn pod(name: &str, owner: &[&str]) -> Pod {
        let references: Vec<Value> = owner
            .chunks(2)
            .map(|owner| {
                json!({
                    "kind": owner[0], "name": owner[1], "uid": "1", "controller": true
                })
            })
            .collect();
        typed(&json!({ "metadata": {
            "name": name, "labels": { "pod-template-hash": "7d4b9" }, "ownerReferences": references,
        } }))
    }

    fn remade(pods: &[Pod]) -> String {
        recreate_hint(
            Kubectl { context: "phx", namespace: "shop" },
            &pods.iter().collect::<Vec<_>>(),
        )
    }

    #[test]
    fn each_workload_is_restarted_by_its_kind() {
        let pods = [
            pod("web-7d4b9-a", &["ReplicaSet", "web-7d4b9"]),
            pod("web-7d4b9-b", &["ReplicaSet", "web-7d4b9"]),
            pod("db-0", &["StatefulSet", "db"]),
            pod("logs-x", &["DaemonSet", "logs"]),
            pod("import-x", &["Job", "import"]),
            pod("shell", &[]),
        ];
        let expected = "kubectl --context phx -n shop rollout restart daemonset/logs \
            deployment/web statefulset/db; delete and recreate manually: job/import, pod/shell";
        assert_eq!(remade(&pods), expected);
        assert_eq!(
            PodOwnerKind::of(&pod("rs-a", &["ReplicaSet", "rs"])),
            PodOwnerKind::Manual("pod/rs-a".to_owned())
        );
    }

    #[test]
    fn many_workloads_are_restarted_by_their_kinds() {
        let many: Vec<Pod> =
            (0..6).map(|n| pod("x", &["StatefulSet", &format!("db{n}")])).collect();
        assert_eq!(remade(&many), "kubectl --context phx -n shop rollout restart statefulset");
    }
}
