//! Determines from a pod's status why a container is not running.

use crate::kube::text;
use serde_json::Value;

/// A container that should be running but is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoppedContainer<'a> {
    /// The container name.
    pub(super) name: &'a str,
    /// The Kubernetes reason, such as `CrashLoopBackOff`.
    pub(super) reason: &'a str,
    /// Message from the container or the kubelet. May be empty.
    pub(super) message: &'a str,
}

impl<'a> StoppedContainer<'a> {
    /// Reads a container status. Returns `None` if the container is running, completed or starting.
    pub(super) fn from_status(status: &'a Value) -> Option<Self> {
        let waiting = text(status, "/state/waiting/reason");
        let failed = status.pointer("/state/terminated").filter(|ended| ended["exitCode"] != 0);
        let (reason, message) = match failed {
            Some(ended) => (text(ended, "/reason"), text(ended, "/message")),
            None if matches!(waiting, "" | "PodInitializing" | "ContainerCreating") => return None,
            // The backoff is not the cause, so use the last termination message.
            None if waiting == "CrashLoopBackOff" => {
                (waiting, text(status, "/lastState/terminated/message"))
            }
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
    fn the_cause_is_the_containers_last_message() {
        let last = json!({
            "terminated": { "exitCode": 1, "reason": "Error", "message": "error: no nf_tables\n" }
        });
        let message = "back-off 10s restarting failed container=causeway pod=web-0_shop(1d2e)";
        let waiting = json!({ "reason": "CrashLoopBackOff", "message": message });
        for (status, expected) in [
            (
                json!({ "state": { "waiting": waiting }, "lastState": last }),
                Some(("CrashLoopBackOff", "error: no nf_tables")),
            ),
            (json!({ "state": last }), Some(("Error", "error: no nf_tables"))),
            (
                json!({
                    "state": { "waiting": { "reason": "ImagePullBackOff", "message": "not found" } }
                }),
                Some(("ImagePullBackOff", "not found")),
            ),
            (json!({ "state": { "waiting": { "reason": "PodInitializing" } } }), None),
            (json!({ "state": { "terminated": { "exitCode": 0, "reason": "Completed" } } }), None),
            (
                json!({
                    "state": { "running": { "startedAt": "2026-01-01T00:00:00Z" } },
                    "lastState": last
                }),
                None,
            ),
        ] {
            let stopped = StoppedContainer::from_status(&status);
            assert_eq!(
                stopped.map(|stopped| (stopped.reason, stopped.message)),
                expected,
                "{status}"
            );
        }
    }
}
