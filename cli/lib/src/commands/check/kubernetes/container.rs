//! Determines from a pod's status why a container is not running.

use crate::kube::object::text;
use k8s_openapi::api::core::v1::ContainerStatus;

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
    pub(super) fn from_status(status: &'a ContainerStatus) -> Option<Self> {
        let state = status.state.as_ref()?;
        let last = status.last_state.as_ref().and_then(|state| state.terminated.as_ref());
        let (reason, message) = match (&state.terminated, &state.waiting) {
            (Some(ended), _) if ended.exit_code != 0 => (text(&ended.reason), text(&ended.message)),
            (_, None) => return None,
            (_, Some(waiting)) => match text(&waiting.reason) {
                "" | "PodInitializing" | "ContainerCreating" => return None,
                // The backoff is not the cause, so use the last termination message.
                reason @ "CrashLoopBackOff" => (reason, last.map_or("", |end| text(&end.message))),
                reason => (reason, text(&waiting.message)),
            },
        };
        Some(Self { name: &status.name, reason, message: message.trim() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::typed;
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
            let parsed = typed(&status);
            let stopped = StoppedContainer::from_status(&parsed);
            assert_eq!(
                stopped.map(|stopped| (stopped.reason, stopped.message)),
                expected,
                "{status}"
            );
        }
    }
}
