//! Selects a gateway pod and derives the installation's name prefix from it.

use super::kubectl::Kubectl;
use super::object::{container_statuses, items, text};
use crate::error::CliError;
use anyhow::Result;
use serde_json::Value;

/// Selects all pods of an installation.
pub(crate) const INSTALLATION_SELECTOR: &str = "--selector=app.kubernetes.io/part-of=causeway";
/// Selects the gateway pods. Pods from older charts lack the second label and are recognized by
/// name.
const GATEWAY_SELECTOR: &str =
    "--selector=app.kubernetes.io/part-of=causeway,app.kubernetes.io/component=gateway";

/// A gateway pod.
#[derive(Clone, Debug)]
pub(crate) struct KubectlGatewayPod {
    /// The pod name: `PREFIX-gateway-N`.
    pub(crate) name: String,
    /// Name prefix of all objects in the installation.
    pub(crate) prefix: String,
    /// The pod object from the API server.
    object: Value,
}

impl KubectlGatewayPod {
    /// Finds a ready gateway pod, or failing that a running one.
    pub(crate) fn find(kubectl: Kubectl<'_>) -> Result<Self> {
        let list = |selector: &str| kubectl.list(&["pods", selector]).objects();
        let pods = list(GATEWAY_SELECTOR)
            .and_then(|pods| if pods.is_empty() { list(INSTALLATION_SELECTOR) } else { Ok(pods) });
        let pods = pods.map_err(|error| kubectl.explain(&error, unreachable_message(kubectl)))?;
        choose(&pods).ok_or_else(|| no_gateway_error(kubectl, &pods).into())
    }

    fn from_pod(pod: &Value) -> Option<Self> {
        let name = text(pod, "/metadata/name");
        let (set, ordinal) = name.rsplit_once('-')?;
        ordinal.parse::<u32>().ok()?;
        let prefix = set.strip_suffix("-gateway")?.to_owned();
        Some(Self { name: name.to_owned(), prefix, object: pod.clone() })
    }

    /// The arguments of container `name`.
    pub(crate) fn arguments(&self, name: &str) -> impl Iterator<Item = &str> {
        let container = items(&self.object, "/spec/containers").find(|one| one["name"] == name);
        container.into_iter().flat_map(|one| items(one, "/args")).filter_map(Value::as_str)
    }

    /// Preference rank, lower is better. `None` if the gateway is not running.
    fn rank(&self) -> Option<u8> {
        let status = container_statuses(&self.object).find(|status| status["name"] == "gateway")?;
        status.pointer("/state/running")?;
        let is_terminating = !text(&self.object, "/metadata/deletionTimestamp").is_empty();
        Some(if is_terminating { 2 } else { u8::from(status["ready"] != true) })
    }
}

/// Picks the best gateway. With several installations in one namespace, always picks from the
/// first.
fn choose(pods: &[Value]) -> Option<KubectlGatewayPod> {
    let running = pods
        .iter()
        .filter_map(KubectlGatewayPod::from_pod)
        .filter_map(|pod| Some((pod.rank()?, pod)));
    let best = running.min_by(|(rank, pod), (other_rank, other)| {
        (&pod.prefix, rank, &pod.name).cmp(&(&other.prefix, other_rank, &other.name))
    });
    best.map(|(_, pod)| pod)
}

/// Error message for when no gateway can be reached through `kubectl`.
pub(super) fn unreachable_message(Kubectl { context, namespace }: Kubectl<'_>) -> String {
    format!("cannot reach a gateway in namespace {namespace} of Kubernetes context {context}")
}

fn no_gateway_error(kubectl: Kubectl<'_>, pods: &[Value]) -> CliError {
    let failure = CliError::new("kubernetes-unreachable", unreachable_message(kubectl));
    let Some(pod) = pods.iter().find_map(KubectlGatewayPod::from_pod) else {
        return failure.cause("no gateway pod found").fix(format!(
            "pass --kube-namespace if Causeway is installed in another namespace: kubectl \
             --context {} get pods --all-namespaces {INSTALLATION_SELECTOR}",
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
    use serde_json::json;

    /// A gateway pod from the Helm chart, with only the fields that the tests need.
    fn pod(name: &str, is_ready: bool) -> Value {
        let running = json!({ "running": { "startedAt": "2026-01-01T00:00:05Z" } });
        json!({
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
        })
    }

    fn chosen(pods: &[Value]) -> Option<(String, String)> {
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
        ending["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:01:00Z");
        let mut waiting = pod("causeway-gateway-1", false);
        waiting["status"]["containerStatuses"][1]["state"] =
            json!({ "waiting": { "reason": "PodInitializing" } });
        let (ending, waiting) = ([ending, pod("causeway-gateway-2", false)], [waiting]);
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
        assert_eq!(
            gateway.arguments("controller").collect::<Vec<_>>(),
            ["--prefix=causeway", "--agents"]
        );
        assert_eq!(gateway.arguments("other").count(), 0);
    }
}
