//! Selects a gateway pod and derives the installation's name prefix from it.

use super::client::KubeClient;
use super::error::KubeError;
use super::kubectl::Kubectl;
use super::object::{container_statuses, name_of};
use crate::error::CliError;
use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;

/// Selects all pods of an installation.
pub(crate) const INSTALLATION_SELECTOR: &str = "app.kubernetes.io/part-of=causeway";
/// Selects the gateway pods. Pods from older charts lack the second label and are recognized by
/// name.
const GATEWAY_SELECTOR: &str =
    "app.kubernetes.io/part-of=causeway,app.kubernetes.io/component=gateway";

/// A gateway pod.
#[derive(Clone, Debug)]
pub(crate) struct SelectedGatewayPod {
    /// The pod name: `PREFIX-gateway-N`.
    pub(crate) name: String,
    /// Name prefix of all objects in the installation.
    pub(crate) prefix: String,
    /// The pod object from the API server.
    pub(crate) object: Pod,
}

impl SelectedGatewayPod {
    /// Finds a ready gateway pod, or failing that a running one.
    pub(crate) async fn find(client: &KubeClient<'_>) -> Result<Self> {
        let mut pods = client.own_pods(GATEWAY_SELECTOR).await;
        if pods.as_ref().is_ok_and(Vec::is_empty) {
            pods = client.own_pods(INSTALLATION_SELECTOR).await;
        }
        let pods = pods.map_err(|error| unreachable(client.kubectl, &error))?;
        choose(&pods).ok_or_else(|| no_gateway_error(client.kubectl, &pods).into())
    }

    fn from_pod(pod: &Pod) -> Option<Self> {
        let name = name_of(pod);
        let (set, ordinal) = name.rsplit_once('-')?;
        ordinal.parse::<u32>().ok()?;
        let prefix = set.strip_suffix("-gateway")?.to_owned();
        Some(Self { name: name.to_owned(), prefix, object: pod.clone() })
    }

    /// Preference rank, lower is better. `None` if the gateway is not running.
    fn rank(&self) -> Option<u8> {
        let status = container_statuses(&self.object).find(|status| status.name == "gateway")?;
        status.state.as_ref()?.running.as_ref()?;
        let is_terminating = self.object.metadata.deletion_timestamp.is_some();
        Some(if is_terminating { 2 } else { u8::from(!status.ready) })
    }
}

/// Picks the best gateway. With several installations in one namespace, always picks from the
/// first.
fn choose(pods: &[Pod]) -> Option<SelectedGatewayPod> {
    let running = pods
        .iter()
        .filter_map(SelectedGatewayPod::from_pod)
        .filter_map(|pod| Some((pod.rank()?, pod)));
    let best = running.min_by(|(rank, pod), (other_rank, other)| {
        (&pod.prefix, rank, &pod.name).cmp(&(&other.prefix, other_rank, &other.name))
    });
    best.map(|(_, pod)| pod)
}

/// The error for a request that was needed to reach a gateway.
pub(super) fn unreachable(kubectl: Kubectl<'_>, error: &KubeError) -> CliError {
    kubectl.explain(error, unreachable_message(kubectl))
}

fn unreachable_message(Kubectl { context, namespace }: Kubectl<'_>) -> String {
    format!("cannot reach a gateway in namespace {namespace} of Kubernetes context {context}")
}

fn no_gateway_error(kubectl: Kubectl<'_>, pods: &[Pod]) -> CliError {
    let failure = CliError::new("kubernetes-unreachable", unreachable_message(kubectl));
    let Some(pod) = pods.iter().find_map(SelectedGatewayPod::from_pod) else {
        return failure.cause("no gateway pod found").fix(format!(
            "pass --kube-namespace if Causeway is installed in another namespace: kubectl \
             --context {} get pods --all-namespaces --selector={INSTALLATION_SELECTOR}",
            kubectl.context
        ));
    };
    failure
        .cause(format!("no gateway pod is running, including {}", pod.name))
        .fix(format!("{kubectl} describe pod {}", pod.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::{arguments, typed};
    use serde_json::json;

    /// A gateway pod from the Helm chart, with only the fields that the tests need.
    fn pod(name: &str, is_ready: bool) -> Pod {
        let running = json!({ "running": { "startedAt": "2026-01-01T00:00:05Z" } });
        typed(&json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": name, "namespace": "causeway-system" },
            "spec": { "containers": [
                { "name": "gateway", "args": ["gateway", "--cluster=phx"] },
                { "name": "controller", "args": ["--prefix=causeway", "--agents"] },
            ] },
            "status": { "phase": "Running", "containerStatuses": [
                { "name": "controller", "ready": true, "state": running },
                { "name": "gateway", "ready": is_ready, "state": running },
            ] },
        }))
    }

    fn chosen(pods: &[Pod]) -> Option<(String, String)> {
        choose(pods).map(|pod| (pod.name, pod.prefix))
    }

    #[test]
    fn a_ready_gateway_is_preferred_and_yields_the_name_prefix() {
        let pods = [
            pod("mesh-causeway-agent-x7k2p", true),
            pod("mesh-causeway-proxy-5d8f9c7b6-2vx8q", true),
            pod("mesh-causeway-gateway-0", false),
            pod("mesh-causeway-gateway-1", true),
        ];
        let expected = Some(("mesh-causeway-gateway-1".to_owned(), "mesh-causeway".to_owned()));
        assert_eq!(chosen(&pods), expected);
        assert_eq!(
            chosen(&pods[..3]).unwrap().0,
            "mesh-causeway-gateway-0",
            "one that is not ready may answer"
        );
        assert_eq!(chosen(&pods[..2]), None);
    }

    #[test]
    fn terminating_pods_come_last_and_stopped_ones_are_skipped() {
        let mut ending = pod("causeway-gateway-0", true);
        ending.metadata.deletion_timestamp = typed(&json!("2026-01-01T00:01:00Z"));
        let mut waiting = pod("causeway-gateway-1", false);
        waiting.status.as_mut().unwrap().container_statuses.as_mut().unwrap()[1].state =
            typed(&json!({ "waiting": { "reason": "PodInitializing" } }));
        let ending = [ending, pod("causeway-gateway-2", false)];
        let waiting = [waiting];
        assert_eq!(chosen(&ending).unwrap().0, "causeway-gateway-2");
        assert_eq!(chosen(&ending[..1]).unwrap().0, "causeway-gateway-0");
        assert_eq!(chosen(&waiting), None);
        let kubectl = Kubectl { context: "phx", namespace: "causeway-system" };
        let failure = no_gateway_error(kubectl, &waiting);
        assert_eq!(
            failure.fixes,
            ["kubectl --context phx -n causeway-system describe pod causeway-gateway-1"]
        );
        assert!(no_gateway_error(kubectl, &[]).fixes[0].contains("--kube-namespace"));
    }

    #[test]
    fn the_arguments_of_a_container_are_found() {
        let gateway = choose(&[pod("causeway-gateway-0", true)]).unwrap();
        assert_eq!(arguments(&gateway.object, "controller"), ["--prefix=causeway", "--agents"]);
        assert_eq!(arguments(&gateway.object, "other").len(), 0);
    }
}
