//! Moves a gateway off a node that it shares with another one, once a node without one is
//! available. The scheduler spreads pods only when it places them, and a hard rule would leave
//! gateways pending during drains and on small clusters.

use super::eviction::{evict, is_available};
use crate::quorum::has_all_voters;
use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use causeway_api::GatewayDetail;
use causeway_model::Backoff;
use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, Pod, PodSpec, Taint, Toleration};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use std::time::Duration;
use tokio::time::Instant;

/// The delay after an eviction that did not help, for example because a volume binds the pod to its
/// node. It is four times longer after each further one.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(120), Duration::MAX).with_factor(4);

#[derive(Default)]
pub(crate) struct GatewaySpreadReconciler {
    last: Option<SpreadAttempt>,
}

struct SpreadAttempt {
    /// How many gateways shared a node before it.
    sharing: usize,
    at: Instant,
    /// How many attempts before it did not help.
    retries: u32,
}

impl Reconcile for GatewaySpreadReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        let pods = leader.install.gateway_pods(&leader.client).await?;
        let gateways: Vec<GatewayDetail> = leader.admin.get("/v1/gateways").await?;
        let all_alive = gateways.iter().all(|gateway| gateway.alive != Some(false));
        // Of two gateways, only one votes.
        if pods.len() < 3 || !(is_settled(&pods) && all_alive && has_all_voters(&gateways)) {
            return Ok(());
        }
        let sharing = sharing_a_node(&pods);
        self.last.take_if(|last| sharing.len() < last.sharing);
        // Evicting this pod would lose the record of the attempt.
        let movable = sharing.iter().rfind(|pod| pod.name_any() != leader.install.pod);
        let is_due = self
            .last
            .as_ref()
            .is_none_or(|last| last.at.elapsed() >= RETRY_BACKOFF.delay_after(last.retries));
        if !is_due {
            return Ok(());
        }
        let Some(pod) = movable else { return Ok(()) };
        let nodes = Api::<Node>::all(leader.client.clone());
        let nodes = nodes.list(&ListParams::default().match_any()).await?;
        let Some(free) = nodes.iter().find(|node| is_free_for(node, pod, &pods)) else {
            return Ok(());
        };
        let name = pod.name_any();
        let free = free.name_any();
        let message =
            format!("evicted {name}: it shares its node with a gateway, and {free} has none");
        evict(leader, pod, "GatewaysShareNode", &message).await?;
        tracing::info!("{message}");
        let retries = self.last.as_ref().map_or(0, |last| last.retries + 1);
        self.last = Some(SpreadAttempt { sharing: sharing.len(), at: Instant::now(), retries });
        Ok(())
    }
}

/// Whether all gateways are ready and no rolling update is in progress.
fn is_settled(pods: &[Pod]) -> bool {
    let revision = |pod: &Pod| pod.labels().get("controller-revision-hash").cloned();
    pods.iter().all(|pod| is_available(pod) && revision(pod) == revision(&pods[0]))
}

fn node_of(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

fn sharing_a_node(pods: &[Pod]) -> Vec<&Pod> {
    let count = |node| pods.iter().filter(|pod| node_of(pod) == node).count();
    pods.iter().filter(|pod| count(node_of(pod)) > 1).collect()
}

/// Whether `node` has none of the `gateways` and could run `pod`, given enough resources.
fn is_free_for(node: &Node, pod: &Pod, gateways: &[Pod]) -> bool {
    let (Some(spec), Some(wanted)) = (&node.spec, &pod.spec) else { return false };
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_tolerated = |taint| wanted.tolerations.iter().flatten().any(|one| tolerates(one, taint));
    gateways.iter().all(|gateway| node_of(gateway) != node.metadata.name.as_ref())
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && spec.unschedulable != Some(true)
        && spec.taints.iter().flatten().all(is_tolerated)
        && selects(wanted, node)
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let covers = |field: &Option<String>, value: &str| {
        field.as_ref().is_none_or(|field| field.is_empty() || field == value)
    };
    covers(&toleration.key, &taint.key)
        && covers(&toleration.effect, &taint.effect)
        && (toleration.operator.as_deref() == Some("Exists") || toleration.value == taint.value)
}

/// Whether the node selector and the required node affinity of `pod` allow the labels of `node`.
fn selects(pod: &PodSpec, node: &Node) -> bool {
    let holds = |term: &NodeSelectorTerm| {
        term.match_expressions.iter().flatten().all(|rule| {
            let value = node.labels().get(&rule.key);
            let is_listed = rule.values.iter().flatten().any(|listed| Some(listed) == value);
            match rule.operator.as_str() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                "DoesNotExist" => value.is_none(),
                _ => value.is_some(),
            }
        })
    };
    let required = pod.affinity.as_ref().and_then(|affinity| {
        let affinity = affinity.node_affinity.as_ref()?;
        affinity.required_during_scheduling_ignored_during_execution.as_ref()
    });
    pod.node_selector.iter().flatten().all(|(key, value)| node.labels().get(key) == Some(value))
        && required.is_none_or(|required| required.node_selector_terms.iter().any(holds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn status(ready: &str) -> Value {
        json!({ "conditions": [{ "type": "Ready", "status": ready }] })
    }

    fn gateway(node: &str) -> Pod {
        let spec = json!({
            "nodeName": node, "containers": [], "nodeSelector": { "pool": "mesh" },
            "tolerations": [{ "key": "mesh", "operator": "Exists" }],
        });
        from_value(json!({ "metadata": {}, "spec": spec, "status": status("True") })).unwrap()
    }

    #[test]
    fn a_gateway_moves_only_to_a_node_that_can_run_it() {
        let pods = ["a", "b", "a"].map(gateway);
        assert_eq!((sharing_a_node(&pods).len(), sharing_a_node(&pods[..2]).len()), (2, 0));
        let taint = |key| json!({ "taints": [{ "key": key, "effect": "NoSchedule" }] });
        for (name, pool, spec, ready, expected) in [
            ("c", "mesh", json!({}), "True", true),
            ("c", "mesh", taint("mesh"), "True", true),
            ("b", "mesh", json!({}), "True", false),
            ("c", "batch", json!({}), "True", false),
            ("c", "mesh", json!({}), "Unknown", false),
            ("c", "mesh", taint("control-plane"), "True", false),
            ("c", "mesh", json!({ "unschedulable": true }), "True", false),
        ] {
            let metadata = json!({ "name": name, "labels": { "pool": pool } });
            let node = json!({ "metadata": metadata, "spec": spec, "status": status(ready) });
            let is_free = is_free_for(&from_value(node.clone()).unwrap(), &pods[0], &pods);
            assert_eq!(is_free, expected, "{node}");
        }
    }

    #[test]
    fn nothing_moves_during_an_update_or_an_outage() {
        let [ready, mut updated, mut unready] = ["a"; 3].map(gateway);
        updated.labels_mut().insert("controller-revision-hash".into(), "2".into());
        unready.status = None;
        let settled =
            [ready.clone(), updated, unready].map(|pod| is_settled(&[ready.clone(), pod]));
        assert_eq!(settled, [true, false, false]);
    }
}
