//! Sidecars that do not start, or run and do not become ready: a node whose sidecars all do so is told once.

use super::super::finding::{CheckBuilder, abbreviate_list};
use super::container::StoppedContainer;
use super::remedy::remedy;
use super::{MAX_RESULTS, SIDECAR_LABEL};
use crate::kube::{Kubectl, KubectlProcess, condition, container_statuses, label, text, timestamp};
use crate::output;
use causeway_gateway::admin::api::CheckResult;
use serde_json::Value;
use std::collections::BTreeMap;
use time::{Duration, OffsetDateTime};

/// The sidecar's container, and the one that installs its capture rules where nodes have no agent.
const CONTAINERS: [&str; 2] = ["causeway", "causeway-init"];
/// For how long a sidecar may run without being ready.
const READY_TIMEOUT: Duration = Duration::seconds(30);

/// A sidecar that does not work.
struct FailingSidecar<'a> {
    pod: &'a Value,
    container: &'a str,
    /// For how long it has run without being ready; `None` if it does not run.
    unready: Option<Duration>,
    /// Why, if the pod's status says so.
    message: Option<&'a str>,
}

/// Sidecars with the same fault.
struct FailingSidecarGroup<'a> {
    /// The node, if none of its sidecars works.
    node: Option<&'a str>,
    /// One that shows the cause.
    sample: FailingSidecar<'a>,
    /// All of them: `POD in namespace NAMESPACE`.
    names: Vec<String>,
}

/// What `pods` show that have not ended, at the time `now`.
pub(super) fn check(kubectl: Kubectl<'_>, pods: &[Value], now: OffsetDateTime) -> Vec<CheckResult> {
    let finding = CheckBuilder::new("sidecars");
    let groups = groups(pods, now);
    if groups.is_empty() {
        return vec![finding.ok("none fails to start, or to become ready")];
    }
    // each takes a while, so they are read at once
    let logs: Vec<Option<KubectlProcess>> =
        groups.iter().take(MAX_RESULTS).map(|group| group.sample.fetch_log(kubectl)).collect();
    let results = groups.iter().zip(logs).map(|(group, log)| {
        let log_cause = log.map(|log| match log.text() {
            Ok(log) => last_error(&log).to_owned(),
            Err(error) => format!("its log cannot be read: {error}"),
        });
        let cause = log_cause.as_deref().or(group.sample.message).filter(|cause| !cause.is_empty());
        evaluate(finding, group, cause.unwrap_or("its log says nothing"), kubectl)
    });
    let mut checks: Vec<CheckResult> = results.collect();
    let more: usize = groups.iter().skip(MAX_RESULTS).map(|group| group.names.len()).sum();
    if let Some(last) = checks.last_mut().filter(|_| more > 0) {
        last.seen += &format!("; and {more} more do not work");
    }
    checks
}

impl<'a> FailingSidecar<'a> {
    fn from_pod(pod: &'a Value, now: OffsetDateTime) -> Option<Self> {
        let mut own = container_statuses(pod).filter(|status| CONTAINERS.contains(&text(status, "/name")));
        own.find_map(|status| {
            let container = text(status, "/name");
            if let Some(stopped) = StoppedContainer::from_status(status) {
                let message = Some(stopped.message).filter(|message| !message.is_empty());
                return Some(Self { pod, container, unready: None, message });
            }
            let unready = now - unready_since(pod, status, now)?;
            (unready > READY_TIMEOUT).then_some(Self {
                pod,
                container,
                unready: Some(unready),
                message: None,
            })
        })
    }

    /// Begins to read why, if the pod's status does not say it.
    fn fetch_log(&self, kubectl: Kubectl<'_>) -> Option<KubectlProcess> {
        let pod_kubectl = kubectl.in_namespace(text(self.pod, "/metadata/namespace"));
        let name = text(self.pod, "/metadata/name");
        let arguments = ["logs", name, "--container", self.container, "--tail=30"];
        self.message.is_none().then(|| pod_kubectl.start(&arguments))
    }

    fn name(&self) -> String {
        format!("{} in namespace {}", text(self.pod, "/metadata/name"), text(self.pod, "/metadata/namespace"))
    }
}

/// Since when a container runs without being ready. Nodes write these times by their own clocks, which may be
/// wrong: a time that is still to come is left out, and it is not before the pod was made.
fn unready_since(pod: &Value, status: &Value, now: OffsetDateTime) -> Option<OffsetDateTime> {
    status.pointer("/state/running").filter(|_| status["ready"] != true)?;
    let changed = condition(pod, "ContainersReady").and_then(|one| timestamp(one, "/lastTransitionTime"));
    let created = timestamp(pod, "/metadata/creationTimestamp");
    let times = [created, timestamp(status, "/state/running/startedAt"), changed];
    times.into_iter().flatten().filter(|time| *time <= now).max()
}

/// The sidecars that do not work: those of whole nodes first.
fn groups(pods: &[Value], now: OffsetDateTime) -> Vec<FailingSidecarGroup<'_>> {
    let mut nodes: BTreeMap<&str, (usize, Vec<FailingSidecar<'_>>)> = BTreeMap::new();
    let is_ending = |pod: &Value| !text(pod, "/metadata/deletionTimestamp").is_empty();
    for pod in pods.iter().filter(|pod| label(pod, SIDECAR_LABEL) == "true" && !is_ending(pod)) {
        let (count, broken) = nodes.entry(text(pod, "/spec/nodeName")).or_default();
        *count += 1;
        broken.extend(FailingSidecar::from_pod(pod, now));
    }
    let (mut whole, mut single) = (Vec::new(), Vec::new());
    for (node, (count, mut broken)) in nodes {
        if count > 1 && broken.len() == count && !node.is_empty() {
            let names = broken.iter().map(FailingSidecar::name).collect();
            // one whose status has the cause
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
    let seconds = sample.unready.map(|unready| unready.whole_seconds().unsigned_abs());
    let (count, names) = (names.len(), abbreviate_list(names));
    let seen = match (node, seconds.map(output::duration)) {
        (Some(node), Some(time)) => {
            format!("none of {count} on node {node} has been ready for {time}: {names}")
        }
        (Some(node), None) => format!("none of {count} on node {node} starts: {names}"),
        (None, Some(time)) => format!("that of {names} has not been ready for {time}"),
        (None, None) => format!("that of {names} does not start"),
    };
    finding.failed(seen, cause, remedy(cause, sample.pod, sample.container, kubectl))
}

/// What a log says last of a fault: the error with which the sidecar ended, a warning, or else any line.
fn last_error(log: &str) -> &str {
    let log = log.trim_end();
    if let Some(error) = log.rfind("\nerror: ").map(|end| end + 1).or(log.starts_with("error: ").then_some(0))
    {
        return &log[error..];
    }
    let is_relevant = |line: &&str| warning(line).is_some() || line.starts_with("# waiting ");
    let line = log.lines().rfind(is_relevant).or(log.lines().next_back()).unwrap_or_default();
    warning(line).unwrap_or(line)
}

/// What a line of a log warns of, without time and module.
fn warning(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once(" WARN ").or_else(|| line.split_once(" ERROR "))?;
    rest.split_once(": ").map(|(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const STARTED: &str = "2026-01-01T00:00:10Z";

    fn now() -> OffsetDateTime {
        timestamp(&json!("2026-01-01T00:05:10Z"), "").unwrap()
    }

    /// A pod with a sidecar, whose container has this status.
    fn pod(name: &str, node: &str, sidecar: &Value) -> Value {
        let mut status = json!({ "name": "causeway", "ready": false, "restartCount": 0, "started": true });
        status.as_object_mut().unwrap().extend(sidecar.as_object().unwrap().clone());
        let changed = "2026-01-01T00:00:01Z";
        json!({
            "metadata": {
                "name": name, "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:00Z",
                "labels": { "app": "web", SIDECAR_LABEL: "true" },
            },
            "spec": { "nodeName": node },
            "status": {
                "phase": "Pending",
                "conditions": [
                    { "type": "ContainersReady", "status": "False", "lastTransitionTime": changed },
                ],
                "initContainerStatuses": [status],
                "containerStatuses": [{
                    "name": "app", "ready": false, "state": { "waiting": { "reason": "PodInitializing" } },
                }],
            },
        })
    }

    fn seen(pods: &[Value]) -> Vec<String> {
        let kubectl = Kubectl { context: "phx", namespace: "causeway-system" };
        groups(pods, now())
            .iter()
            .map(|group| evaluate(CheckBuilder::new("x"), group, "why", kubectl).seen)
            .collect()
    }

    #[test]
    fn one_that_runs_and_is_not_ready_is_found_after_a_while() {
        let running = |started: &str| json!({ "state": { "running": { "startedAt": started } } });
        let pods = [
            pod("a", "n1", &running(STARTED)),
            pod("b", "n1", &running("2026-01-01T00:05:00Z")),
            pod("c", "n1", &json!({ "ready": true, "state": { "running": { "startedAt": STARTED } } })),
        ];
        assert_eq!(seen(&pods), ["that of a in namespace shop has not been ready for 5m"]);
        // the node's clock is an hour ahead
        let ahead = [pod("d", "n2", &running("2026-01-01T01:00:10Z"))];
        assert_eq!(seen(&ahead), ["that of d in namespace shop has not been ready for 5m 9s"]);
    }

    #[test]
    fn a_node_whose_sidecars_all_fail_is_told_once() {
        let last = json!({ "terminated": { "exitCode": 1, "message": "error: the clocks differ by 620 s" } });
        let crashed = json!({ "state": { "waiting": { "reason": "CrashLoopBackOff" } }, "lastState": last });
        let pulling =
            json!({ "state": { "waiting": { "reason": "ImagePullBackOff", "message": "not found" } } });
        let pods = [pod("a", "n1", &pulling), pod("b", "n2", &crashed), pod("c", "n2", &crashed)];
        let expected = [
            "none of 2 on node n2 starts: b in namespace shop, c in namespace shop",
            "that of a in namespace shop does not start",
        ];
        assert_eq!(seen(&pods), expected);
        assert_eq!(groups(&pods, now())[0].sample.message, Some("error: the clocks differ by 620 s"));
        let mut ending = pod("a", "n1", &pulling);
        ending["metadata"]["deletionTimestamp"] = json!(STARTED);
        assert!(groups(&[ending], now()).is_empty());
    }

    #[test]
    fn the_log_tells_the_cause() {
        let warning = "2026-01-01T00:00:11.5Z  WARN causeway_control::bootstrap: no gateway takes this \
                       sidecar yet; it keeps trying cause=\"10.0.0.7:7443: no answer within 4s\"";
        let info = "2026-01-01T00:00:10.1Z  INFO causeway_sidecar: capture is on";
        let cause = last_error(&format!("{info}\n{warning}\n{info}\n")).to_owned();
        assert!(cause.starts_with("no gateway takes") && cause.ends_with("within 4s\""), "{cause}");
        assert_eq!(last_error(&format!("{warning}\nerror: a\nreason: b\n")), "error: a\nreason: b");
        assert_eq!(last_error("error: a"), "error: a");
        let agent = "# waiting for the agent of this node at 10.0.0.1:7449: connection refused";
        assert_eq!(last_error(&format!("{agent}\n")), agent);
        assert_eq!((last_error(info), last_error("")), (info, ""));
    }
}
