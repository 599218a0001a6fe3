//! Records an event for a pod whose sidecar cannot reach the node agent or the gateways.
//!
//! Such a pod cannot report that itself, and the kubelet's events contain neither the output of a
//! hook nor the response to an HTTP probe.

use crate::api_client::{watch_backoff, watch_config};
use crate::list_tracker::{CacheChange, ListTracker};
use crate::reconcile::LeaderContext;
use causeway_inject::{AGENT_PORT, AGENT_UNREACHABLE, SIDECAR};
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use std::collections::HashMap;
use std::pin::pin;
use std::time::{Duration, Instant};

/// How long a running sidecar may be unready. It usually joins within a second.
const JOIN_GRACE: Duration = Duration::from_secs(8);
/// The API server keeps events for an hour.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1800);
const TICK: Duration = Duration::from_millis(500);
/// Leaves room in the recorder's queue when many pods are blocked.
const MAX_EVENTS_PER_TICK: usize = 8;

/// What a sidecar is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StartupBlocker {
    NodeAgent,
    Gateways,
}

impl StartupBlocker {
    fn of(pod: &Pod) -> Option<Self> {
        let containers = pod.status.as_ref()?.init_container_statuses.as_ref()?;
        let sidecar = containers
            .iter()
            .find(|container| container.name == causeway_inject::SIDECAR_CONTAINER)?;
        if sidecar.ready || pod.metadata.deletion_timestamp.is_some() {
            return None;
        }
        if sidecar.state.as_ref()?.running.is_some() {
            return Some(Self::Gateways);
        }
        let mut states = sidecar.state.iter().chain(&sidecar.last_state);
        let exit = states.find_map(|state| state.terminated.as_ref())?;
        exit.message.as_ref()?.contains(AGENT_UNREACHABLE).then_some(Self::NodeAgent)
    }

    fn grace(self) -> Duration {
        match self {
            Self::NodeAgent => Duration::ZERO,
            Self::Gateways => JOIN_GRACE,
        }
    }

    fn reason(self) -> &'static str {
        match self {
            Self::NodeAgent => "NodeAgentUnreachable",
            Self::Gateways => "GatewaysUnreachable",
        }
    }

    fn message(self, mesh_namespace: &str) -> String {
        match self {
            Self::NodeAgent => format!(
                "the sidecar cannot reach the node agent: allow egress to TCP port {AGENT_PORT} of \
                 the pod's node in its NetworkPolicies, and check that the agent in namespace \
                 {mesh_namespace} runs on that node"
            ),
            Self::Gateways => format!(
                "the sidecar is not ready, because the gateways are unreachable or slow: if this \
                 lasts, allow egress to UDP and TCP port 7443 in namespace {mesh_namespace} in the \
                 pod's NetworkPolicies, and read the log of container causeway"
            ),
        }
    }
}

struct BlockedPod {
    reference: ObjectReference,
    blocker: StartupBlocker,
    report_at: Instant,
}

/// The blocked pods, by UID.
#[derive(Default)]
struct BlockedPods(HashMap<String, BlockedPod>);

impl BlockedPods {
    fn apply(&mut self, change: CacheChange<String, Pod>, now: Instant) {
        match change {
            CacheChange::Set(uid, pod) => match StartupBlocker::of(&pod) {
                None => drop(self.0.remove(&uid)),
                Some(blocker) if self.0.get(&uid).is_some_and(|old| old.blocker == blocker) => {}
                Some(blocker) => {
                    let reference = pod.object_ref(&());
                    let report_at = now + blocker.grace();
                    self.0.insert(uid, BlockedPod { reference, blocker, report_at });
                }
            },
            CacheChange::Remove(uid) => drop(self.0.remove(&uid)),
            CacheChange::Retain(uids) => self.0.retain(|uid, _| uids.contains(uid)),
        }
    }

    /// The pods to report now.
    fn take_due(&mut self, now: Instant) -> impl Iterator<Item = &BlockedPod> {
        let due = self.0.values_mut().filter(move |pod| pod.report_at <= now);
        due.take(MAX_EVENTS_PER_TICK).map(move |pod| {
            pod.report_at = now + REPEAT_INTERVAL;
            &*pod
        })
    }
}

/// Watches the pods with sidecars and reports the blocked ones.
pub(super) async fn run(leader: &LeaderContext) {
    let config = watch_config().labels(SIDECAR);
    let mut pods =
        pin!(watcher(Api::<Pod>::all(leader.client.clone()), config).backoff(watch_backoff()));
    let mut list = ListTracker::default();
    let mut blocked = BlockedPods::default();
    let uid = |pod: &Pod| pod.uid().unwrap_or_default();
    let mut ticks = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            Some(event) = pods.next() => {
                let event = event.inspect_err(|error| tracing::debug!(%error, "cannot watch pods"));
                if let Some(change) = event.ok().and_then(|event| list.change(event, uid)) {
                    blocked.apply(change, Instant::now());
                }
            }
            _ = ticks.tick() => {
                for BlockedPod { reference, blocker, .. } in blocked.take_due(Instant::now()) {
                    let message = blocker.message(&leader.install.namespace);
                    leader.events.warn(reference.clone(), blocker.reason(), &message);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_cause_is_reported_once() {
        let exit = |message| json!({ "terminated": { "exitCode": 1, "message": message } });
        let no_agent = exit("reason: agent-unreachable");
        let crash = exit("other");
        let waiting = json!({ "waiting": {} });
        let running = json!({ "running": {} });
        let start = Instant::now();
        let mut blocked = BlockedPods::default();
        for (second, state, last, ready, expected) in [
            (0, &waiting, &json!({}), false, None),
            (20, &waiting, &no_agent, false, Some(StartupBlocker::NodeAgent)),
            (21, &no_agent, &no_agent, false, None),
            (30, &running, &no_agent, false, None),
            (38, &running, &no_agent, false, Some(StartupBlocker::Gateways)),
            (50, &running, &no_agent, false, None),
            (9000, &running, &no_agent, true, None),
            (9001, &crash, &no_agent, false, None),
        ] {
            let sidecar = json!({
                "name": "causeway", "ready": ready, "state": state, "lastState": last
            });
            let pod = json!({ "status": { "initContainerStatuses": [sidecar] } });
            let now = start + Duration::from_secs(second);
            blocked.apply(CacheChange::Set("1".into(), serde_json::from_value(pod).unwrap()), now);
            assert_eq!(blocked.take_due(now).next().map(|pod| pod.blocker), expected, "{second}");
        }
    }
}
