//! Finds sidecars that fail to start or to become ready. A node on which all of them fail is
//! reported once.

use super::super::finding::{CheckBuilder, abbreviate_list};
use super::MAX_RESULTS;
use super::container::StoppedContainer;
use super::remedy::remedy;
use crate::kube::object::{
    conditions, container_statuses, label, name_of, namespace_of, node_of, timestamp,
};
use crate::kube::{KubeClient, Kubectl};
use crate::output;
use causeway_api::CheckResult;
use causeway_inject::SIDECAR;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;

/// The sidecar container, and the init container that installs capture rules when there is no node
/// agent.
const CONTAINERS: [&str; 2] = ["causeway", "causeway-init"];
/// How long a sidecar may run without becoming ready.
const READY_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// A sidecar that is stopped or not ready.
struct FailingSidecar<'a> {
    pod: &'a Pod,
    container: &'a str,
    /// How long it has been running without being ready. `None` if it is not running.
    unready: Option<SignedDuration>,
    /// The cause, if the pod status has one.
    message: Option<&'a str>,
}

/// Failing sidecars that are reported together.
struct FailingSidecarGroup<'a> {
    /// The node, if all of its sidecars are failing.
    node: Option<&'a str>,
    /// The sidecar used to determine the cause.
    sample: FailingSidecar<'a>,
    /// All members, as `POD in namespace NAMESPACE`.
    names: Vec<String>,
}

/// Checks the sidecars of the non-terminated `pods` at time `now`.
pub(super) async fn check(
    client: &KubeClient<'_>,
    pods: &[Pod],
    now: Timestamp,
) -> Vec<CheckResult> {
    let finding = CheckBuilder::new("sidecars");
    let groups = groups(pods, now);
    if groups.is_empty() {
        return vec![finding.ok("none is failing to start or become ready")];
    }
    // Fetching logs is slow, so do it concurrently.
    let results = groups.iter().take(MAX_RESULTS).map(|group| async move {
        evaluate(finding, group, &group.sample.cause(client).await, client.kubectl)
    });
    let mut checks = join_all(results).await;
    let more: usize = groups.iter().skip(MAX_RESULTS).map(|group| group.names.len()).sum();
    if let Some(last) = checks.last_mut()
        && more > 0
    {
        last.seen += &format!("; and {more} more are failing");
    }
    checks
}

impl<'a> FailingSidecar<'a> {
    fn from_pod(pod: &'a Pod, now: Timestamp) -> Option<Self> {
        let mut own = container_statuses(pod).filter(|status| CONTAINERS.contains(&&*status.name));
        own.find_map(|status| {
            let container = &status.name;
            if let Some(stopped) = StoppedContainer::from_status(status) {
                let message = Some(stopped.message).filter(|message| !message.is_empty());
                return Some(Self { pod, container, unready: None, message });
            }
            let unready = now.duration_since(unready_since(pod, status, now)?);
            (unready > READY_TIMEOUT).then_some(Self {
                pod,
                container,
                unready: Some(unready),
                message: None,
            })
        })
    }

    /// Reads the cause from the log, unless the pod status already has it.
    async fn cause(&self, client: &KubeClient<'_>) -> String {
        if let Some(message) = self.message {
            return message.to_owned();
        }
        match client.log_tail(self.pod, self.container).await.as_deref().map(last_error) {
            Ok("") => "its log is empty".to_owned(),
            Ok(cause) => cause.to_owned(),
            Err(error) => format!("cannot read its log: {error}"),
        }
    }

    fn name(&self) -> String {
        format!("{} in namespace {}", name_of(self.pod), namespace_of(self.pod))
    }
}

/// When a running container last became unready. Node clocks may be wrong, so future times are
/// ignored and the pod's creation time is the lower bound.
fn unready_since(pod: &Pod, status: &ContainerStatus, now: Timestamp) -> Option<Timestamp> {
    if status.ready {
        return None;
    }
    let running = status.state.as_ref()?.running.as_ref()?;
    let ready = conditions(pod).find(|one| one.type_ == "ContainersReady");
    let changed = ready.and_then(|one| timestamp(&one.last_transition_time));
    let created = timestamp(&pod.metadata.creation_timestamp);
    let times = [created, timestamp(&running.started_at), changed];
    times.into_iter().flatten().filter(|time| *time <= now).max()
}

/// Groups the failing sidecars, whole nodes first.
fn groups(pods: &[Pod], now: Timestamp) -> Vec<FailingSidecarGroup<'_>> {
    let mut nodes: BTreeMap<&str, (usize, Vec<FailingSidecar<'_>>)> = BTreeMap::new();
    let is_ending = |pod: &Pod| pod.metadata.deletion_timestamp.is_some();
    for pod in pods.iter().filter(|pod| label(pod, SIDECAR) == "true" && !is_ending(pod)) {
        let (count, broken) = nodes.entry(node_of(pod)).or_default();
        *count += 1;
        broken.extend(FailingSidecar::from_pod(pod, now));
    }
    let mut whole = Vec::new();
    let mut single = Vec::new();
    for (node, (count, mut broken)) in nodes {
        if count > 1 && broken.len() == count && !node.is_empty() {
            let names = broken.iter().map(FailingSidecar::name).collect();
            // Prefer a sample whose status has the cause.
            broken.sort_by_key(|one| one.message.is_none());
            whole.extend(broken.into_iter().next().map(|sample| FailingSidecarGroup {
                node: Some(node),
                sample,
                names,
            }));
        } else {
            let alone = broken.into_iter();
            single.extend(alone.map(|sample| FailingSidecarGroup {
                node: None,
                names: vec![sample.name()],
                sample,
            }));
        }
    }
    whole.append(&mut single);
    whole
}

fn evaluate(
    finding: CheckBuilder,
    group: &FailingSidecarGroup<'_>,
    cause: &str,
    kubectl: Kubectl<'_>,
) -> CheckResult {
    let FailingSidecarGroup { node, sample, names } = group;
    let seconds = sample.unready.map(|unready| unready.as_secs().unsigned_abs());
    let count = names.len();
    let names = abbreviate_list(names);
    let seen = match (node, seconds.map(output::duration)) {
        (Some(node), Some(time)) => {
            format!(
                "none of the {count} sidecars on node {node} has been ready for {time}: {names}"
            )
        }
        (Some(node), None) => format!("all {count} sidecars on node {node} fail to start: {names}"),
        (None, Some(time)) => format!("the sidecar of {names} has not been ready for {time}"),
        (None, None) => format!("the sidecar of {names} fails to start"),
    };
    finding.failed(seen, cause, remedy(cause, sample.pod, sample.container, kubectl))
}

/// The most relevant end of a log: the fatal error, else the last warning, else the last line.
fn last_error(log: &str) -> &str {
    let log = log.trim_end();
    if let Some(error) =
        log.rfind("\nerror: ").map(|end| end + 1).or(log.starts_with("error: ").then_some(0))
    {
        return &log[error..];
    }
    let is_relevant = |line: &&str| warning(line).is_some() || line.starts_with("# waiting ");
    let line = log.lines().rfind(is_relevant).or(log.lines().next_back()).unwrap_or_default();
    warning(line).unwrap_or(line)
}

/// The message of a warning or error line, without timestamp and target.
fn warning(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once(" WARN ").or_else(|| line.split_once(" ERROR "))?;
    rest.split_once(": ").map(|(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::typed;
    use serde_json::{Value, json};

    const STARTED: &str = "2026-01-01T00:00:10Z";

    fn now() -> Timestamp {
        "2026-01-01T00:05:10Z".parse().unwrap()
    }

    /// A pod whose sidecar container has the given status.
    fn pod(name: &str, node: &str, sidecar: &Value) -> Pod {
        let mut status =
            json!({ "name": "causeway", "ready": false, "restartCount": 0, "started": true });
        status.as_object_mut().unwrap().extend(sidecar.as_object().unwrap().clone());
        let changed = "2026-01-01T00:00:01Z";
        typed(&json!({
            "metadata": {
                "name": name, "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:00Z",
                "labels": { "app": "web", SIDECAR: "true" },
            },
            "spec": { "nodeName": node },
            "status": {
                "phase": "Pending",
                "conditions": [
                    { "type": "ContainersReady", "status": "False", "lastTransitionTime": changed },
                ],
                "initContainerStatuses": [status],
                "containerStatuses": [{
                    "name": "app", "ready": false,
                    "state": { "waiting": { "reason": "PodInitializing" } },
                }],
            },
        }))
    }

    fn seen(pods: &[Pod]) -> Vec<String> {
        let kubectl = Kubectl { context: "phx", namespace: "causeway-system" };
        groups(pods, now())
            .iter()
            .map(|group| evaluate(CheckBuilder::new("x"), group, "why", kubectl).seen)
            .collect()
    }

    #[test]
    fn a_running_but_unready_sidecar_is_reported_after_a_delay() {
        let running = |started: &str| json!({ "state": { "running": { "startedAt": started } } });
        let pods = [
            pod("a", "n1", &running(STARTED)),
            pod("b", "n1", &running("2026-01-01T00:05:00Z")),
            pod(
                "c",
                "n1",
                &json!({ "ready": true, "state": { "running": { "startedAt": STARTED } } }),
            ),
        ];
        assert_eq!(seen(&pods), ["the sidecar of a in namespace shop has not been ready for 5m"]);
        // the node's clock is an hour ahead
        let ahead = [pod("d", "n2", &running("2026-01-01T01:00:10Z"))];
        assert_eq!(
            seen(&ahead),
            ["the sidecar of d in namespace shop has not been ready for 5m 9s"]
        );
    }

    #[test]
    fn a_node_whose_sidecars_all_fail_is_reported_once() {
        let last = json!({
            "terminated": { "exitCode": 1, "message": "error: the clocks differ by 620 s" }
        });
        let crashed =
            json!({ "state": { "waiting": { "reason": "CrashLoopBackOff" } }, "lastState": last });
        let pulling = json!({
            "state": { "waiting": { "reason": "ImagePullBackOff", "message": "not found" } }
        });
        let pods = [pod("a", "n1", &pulling), pod("b", "n2", &crashed), pod("c", "n2", &crashed)];
        let expected = [
            "all 2 sidecars on node n2 fail to start: b in namespace shop, c in namespace shop",
            "the sidecar of a in namespace shop fails to start",
        ];
        assert_eq!(seen(&pods), expected);
        assert_eq!(
            groups(&pods, now())[0].sample.message,
            Some("error: the clocks differ by 620 s")
        );
        let mut ending = pod("a", "n1", &pulling);
        ending.metadata.deletion_timestamp = typed(&json!(STARTED));
        assert!(groups(&[ending], now()).is_empty());
    }

    #[test]
    fn the_cause_is_extracted_from_the_log() {
        let warning = "2026-01-01T00:00:11.5Z  WARN causeway_control::bootstrap: cannot attach to \
            a gateway yet, retrying cause=\"10.0.0.7:7443: no answer within 4s\"";
        let info = "2026-01-01T00:00:10.1Z  INFO causeway_sidecar: capture is on";
        let cause = last_error(&format!("{info}\n{warning}\n{info}\n")).to_owned();
        assert!(
            cause.starts_with("cannot attach to a gateway") && cause.ends_with("within 4s\""),
            "{cause}"
        );
        assert_eq!(last_error(&format!("{warning}\nerror: a\nreason: b\n")), "error: a\nreason: b");
        assert_eq!(last_error("error: a"), "error: a");
        let agent = "# waiting for the agent of this node at 10.0.0.1:7449: connection refused";
        assert_eq!(last_error(&format!("{agent}\n")), agent);
        assert_eq!((last_error(info), last_error("")), (info, ""));
    }
}
