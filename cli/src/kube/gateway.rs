//! The pods of the gateways: which one to speak with, and by which prefix the installation names its objects.

use super::kubectl::Kubectl;
use super::object::{container_statuses, items, text};
use crate::failure::CliError;
use anyhow::Result;
use serde_json::Value;

/// Selects all pods of an installation.
pub(crate) const INSTALLATION_SELECTOR: &str = "--selector=app.kubernetes.io/part-of=causeway";
/// Selects those of its gateways. Pods of older charts lack the second label, and are known by their names.
const GATEWAY_SELECTOR: &str =
    "--selector=app.kubernetes.io/part-of=causeway,app.kubernetes.io/component=gateway";

/// The pod of a gateway.
#[derive(Clone, Debug)]
pub(crate) struct KubectlGatewayPod {
    /// Its name: `PREFIX-gateway-N`.
    pub(crate) name: String,
    /// How the names of all objects of its installation begin.
    pub(crate) prefix: String,
    /// The pod as the API server has it.
    object: Value,
}

impl KubectlGatewayPod {
    /// A gateway that works, if there is one; else one that runs.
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

    /// What the container `name` is started with.
    pub(crate) fn arguments(&self, name: &str) -> impl Iterator<Item = &str> {
        let container = items(&self.object, "/spec/containers").find(|one| one["name"] == name);
        container.into_iter().flat_map(|one| items(one, "/args")).filter_map(Value::as_str)
    }

    /// How little it can be relied on; `None` if it does not run.
    fn rank(&self) -> Option<u8> {
        let status = container_statuses(&self.object).find(|status| status["name"] == "gateway")?;
        status.pointer("/state/running")?;
        let is_terminating = !text(&self.object, "/metadata/deletionTimestamp").is_empty();
        Some(if is_terminating { 2 } else { u8::from(status["ready"] != true) })
    }
}

/// The gateway to speak with. Of several installations in one namespace it is always of the first.
fn choose(pods: &[Value]) -> Option<KubectlGatewayPod> {
    let running =
        pods.iter().filter_map(KubectlGatewayPod::from_pod).filter_map(|pod| Some((pod.rank()?, pod)));
    let best = running.min_by(|(rank, pod), (other_rank, other)| {
        (&pod.prefix, rank, &pod.name).cmp(&(&other.prefix, other_rank, &other.name))
    });
    best.map(|(_, pod)| pod)
}

/// What is wrong when `kubectl` leads to no gateway.
pub(super) fn unreachable_message(Kubectl { context, namespace }: Kubectl<'_>) -> String {
    format!("no gateway can be reached in namespace {namespace} of Kubernetes context {context}")
}

fn no_gateway_error(kubectl: Kubectl<'_>, pods: &[Value]) -> CliError {
    let failure = CliError::new("kubernetes-unreachable", unreachable_message(kubectl));
    let Some(pod) = pods.iter().find_map(KubectlGatewayPod::from_pod) else {
        return failure.cause("there is none").fix(format!(
            "give --kube-namespace if Causeway is installed in another one: kubectl --context {} get pods \
             --all-namespaces {INSTALLATION_SELECTOR}",
            kubectl.context
        ));
    };
    failure
        .cause(format!("none runs: {} does not", pod.name))
        .fix(format!("{kubectl} describe pod {}", pod.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A pod of the chart, as far as it matters here.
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
    fn a_gateway_that_works_is_chosen_and_names_its_installation() {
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
    fn one_that_ends_is_the_last_choice_and_one_that_does_not_run_none() {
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
        assert_eq!(gateway.arguments("controller").collect::<Vec<_>>(), ["--prefix=causeway", "--agents"]);
        assert_eq!(gateway.arguments("other").count(), 0);
    }
}
