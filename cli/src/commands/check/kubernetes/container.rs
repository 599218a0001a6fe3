//! Why a container of a pod does not run, by the pod's status.

use crate::kube::text;
use serde_json::Value;

/// A container that should run and does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoppedContainer<'a> {
    /// The container.
    pub(super) name: &'a str,
    /// In a word of Kubernetes: `CrashLoopBackOff`.
    pub(super) reason: &'a str,
    /// What it, or the kubelet, says of the cause; empty if nothing.
    pub(super) message: &'a str,
}

impl<'a> StoppedContainer<'a> {
    /// What the status of a container says; `None` if it runs, has done its work, or is about to start.
    pub(super) fn from_status(status: &'a Value) -> Option<Self> {
        let waiting = text(status, "/state/waiting/reason");
        let failed = status.pointer("/state/terminated").filter(|ended| ended["exitCode"] != 0);
        let (reason, message) = match failed {
            Some(ended) => (text(ended, "/reason"), text(ended, "/message")),
            None if matches!(waiting, "" | "PodInitializing" | "ContainerCreating") => return None,
            // that the kubelet waits before it tries again is no cause
            None if waiting == "CrashLoopBackOff" => (waiting, text(status, "/lastState/terminated/message")),
            None => (waiting, text(status, "/state/waiting/message")),
        };
        Some(Self { name: text(status, "/name"), reason, message: message.trim() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_cause_is_what_the_container_said_last() {
        let last =
            json!({ "terminated": { "exitCode": 1, "reason": "Error", "message": "error: no nf_tables\n" } });
        let message = "back-off 10s restarting failed container=causeway pod=web-0_shop(1d2e)";
        let waiting = json!({ "reason": "CrashLoopBackOff", "message": message });
        for (status, expected) in [
            (
                json!({ "state": { "waiting": waiting }, "lastState": last }),
                Some(("CrashLoopBackOff", "error: no nf_tables")),
            ),
            (json!({ "state": last }), Some(("Error", "error: no nf_tables"))),
            (
                json!({ "state": { "waiting": { "reason": "ImagePullBackOff", "message": "not found" } } }),
                Some(("ImagePullBackOff", "not found")),
            ),
            (json!({ "state": { "waiting": { "reason": "PodInitializing" } } }), None),
            (json!({ "state": { "terminated": { "exitCode": 0, "reason": "Completed" } } }), None),
            (
                json!({ "state": { "running": { "startedAt": "2026-01-01T00:00:00Z" } }, "lastState": last }),
                None,
            ),
        ] {
            let stopped = StoppedContainer::from_status(&status);
            assert_eq!(stopped.map(|stopped| (stopped.reason, stopped.message)), expected, "{status}");
        }
    }
}
