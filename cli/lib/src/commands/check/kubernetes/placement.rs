//! Checks that the failure of one node leaves a majority of the gateways.

use super::super::finding::CheckBuilder;
use crate::kube::Kubectl;
use crate::kube::object::{label, name_of, node_of};
use causeway_api::CheckResult;
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;

/// Checks the gateways among the installation's `own` pods. Nodes are known from those and from
/// `all` pods, because few users may list nodes. `None` with one gateway or one node.
pub(super) fn check(kubectl: Kubectl<'_>, own: &[Pod], all: &[Pod]) -> Option<CheckResult> {
    let finding = CheckBuilder::new("gateway placement");
    let mut nodes: BTreeMap<&str, Vec<&str>> =
        own.iter().chain(all).map(|pod| (node_of(pod), Vec::new())).collect();
    for pod in own.iter().filter(|pod| label(pod, "app.kubernetes.io/component") == "gateway") {
        nodes.entry(node_of(pod)).or_default().push(name_of(pod));
    }
    let total: usize = nodes.values().map(Vec::len).sum();
    nodes.remove("");
    if total < 2 || nodes.len() < 2 {
        return None;
    }
    let Some((node, gateways)) = nodes.iter().find(|(_, names)| names.len() * 2 > total) else {
        return Some(finding.ok("no node has a majority of the gateways"));
    };
    Some(finding.warning(
        format!("{} of {total} gateways run on the same node {node}", gateways.len()),
        "if that node fails, the registry loses its quorum",
        format!(
            "make sure that a node without a gateway can run one; if none moves there: {kubectl} \
             delete pod {}",
            gateways.last()?
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::typed;
    use serde_json::json;

    #[test]
    fn a_majority_on_one_of_several_nodes_is_a_warning() {
        let on = |node: &str| {
            let labels = json!({ "app.kubernetes.io/component": "gateway" });
            typed(&json!({ "metadata": { "labels": labels }, "spec": { "nodeName": node } }))
        };
        let kubectl = Kubectl { context: "phx", namespace: "causeway-system" };
        for (gateways, other, expected) in [
            (["a", "b", "c"], "a", Some("ok")),
            (["a", "b", "a"], "c", Some("warning")),
            (["a", "a", "a"], "b", Some("warning")),
            (["a", "", ""], "b", Some("ok")),
            (["a", "a", "a"], "", None),
        ] {
            let state = check(kubectl, &gateways.map(on), &[on(other)])
                .map(|found| found.state.to_string());
            assert_eq!(state.as_deref(), expected, "{gateways:?}");
        }
    }
}
