//! Suggests a fix for a failing sidecar based on its error message.
//!
//! The sidecar may be of an older release, so keep a phrase when its message is reworded.

use crate::kube::Kubectl;
use crate::kube::object::{name_of, namespace_of, node_of};
use causeway_inject::AGENT_PORT;
use k8s_openapi::api::core::v1::Pod;

/// Returns the fix for a sidecar that exited or is not ready because of `cause`. `kubectl` is bound
/// to the installation's namespace.
pub(super) fn remedy(cause: &str, pod: &Pod, container: &str, kubectl: Kubectl<'_>) -> String {
    let node = node_of(pod);
    if let Some(module) = missing_module(cause) {
        return format!(
            "as root on node {node}: modprobe {module} && echo {module} \
             >/etc/modules-load.d/causeway.conf"
        );
    }
    let mentions = |parts: &[&str]| parts.iter().any(|part| cause.contains(part));
    if mentions(&["the clocks differ", "by this machine's clock"]) {
        return format!(
            "synchronize the clocks with NTP: `timedatectl` on node {node} shows whether it is \
             enabled"
        );
    }
    if mentions(&["waiting for the agent of this node"]) {
        return format!(
            "check that the agent is running on that node, and that pods can reach TCP port \
             {AGENT_PORT} on their node: {kubectl} get pods --output=wide \
             --field-selector=spec.nodeName={node}"
        );
    }
    if mentions(&["no answer within", "did not answer in time"]) {
        return format!(
            "allow UDP in both directions between pods on node {node} and port 7443 of the gateway \
             pods: check the CNI, NetworkPolicies, and firewalls between nodes"
        );
    }
    let pod_kubectl = kubectl.in_namespace(namespace_of(pod));
    format!("{pod_kubectl} logs {} -c {container}", name_of(pod))
}

/// Extracts the name of a missing kernel module from a sidecar's error.
fn missing_module(cause: &str) -> Option<&str> {
    if let Some((_, feature)) = cause.split_once("this kernel has no ") {
        let (_, module) = feature.split_once("(module ")?;
        return module.split_once(')').map(|(module, _)| module);
    }
    // Kubernetes keeps only the end of a long message.
    cause.contains("reason: kernel_lacks").then_some("nf_tables")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::sidecar::node_agent::waiting_note;
    use crate::kube::object::typed;
    use causeway_capture::CaptureError;
    use causeway_control::BootstrapError;
    use causeway_identity::VerifyError;
    use causeway_transport::{ConnectionError, close_reason_text};
    use serde_json::json;
    use std::time::UNIX_EPOCH;

    fn fix_for(cause: &str) -> String {
        let pod = json!({
            "metadata": { "name": "web-0", "namespace": "shop" }, "spec": { "nodeName": "n1" }
        });
        remedy(
            cause,
            &typed(&pod),
            "causeway",
            Kubectl { context: "phx", namespace: "causeway-system" },
        )
    }

    #[test]
    fn the_missing_kernel_module_is_named() {
        let stderr = "Error: Could not process rule: No such file or directory".to_owned();
        let feature = "connection tracking zones (CONFIG_NF_CONNTRACK_ZONES)";
        let error = CaptureError::MissingKernelFeature { feature, module: "nft_ct", stderr };
        assert!(
            fix_for(&format!("error: {error}"))
                .starts_with("as root on node n1: modprobe nft_ct &&")
        );
        let end = format!("\t\t^^^^^^^^\nreason: {}", error.reason());
        assert!(fix_for(&end).contains("modprobe nf_tables"));
    }

    /// `cli/tests/kubernetes` covers the log of a sidecar whose gateway does not respond.
    #[test]
    fn the_current_messages_are_recognized() {
        let skew = BootstrapError::ClockSkew { peer: "10.0.0.7:7443".into(), ours: 620, theirs: 0 };
        let token = BootstrapError::TokenExpired {
            token: "1f".into(),
            cluster: "iad".parse().unwrap(),
            expired_at: 0,
            now: 1,
        };
        let id = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
        let expired = VerifyError::Expired { id, not_after: UNIX_EPOCH, now: UNIX_EPOCH };
        let agent = waiting_note("10.0.0.1:7449".parse().unwrap(), &ureq::Error::ConnectionFailed);
        for (cause, part) in [
            (skew.to_string(), "NTP"),
            (token.to_string(), "NTP"),
            (expired.to_string(), "NTP"),
            (close_reason_text(&ConnectionError::TimedOut), "allow UDP"),
            (agent, "spec.nodeName=n1"),
        ] {
            assert!(fix_for(&cause).contains(part), "{cause}: {}", fix_for(&cause));
        }
    }

    #[test]
    fn the_messages_of_the_first_release_are_recognized() {
        for (cause, part) in [
            ("the clocks differ by 620 s: this machine's says 2026-01-01T00:00:00Z", "NTP"),
            (
                "no gateway takes this sidecar yet cause=\"10.0.0.7:7443: no answer within 4s\"",
                "allow UDP",
            ),
            ("# waiting for the agent of this node at 10.0.0.1:7449: refused", "spec.nodeName=n1"),
            ("something else", "kubectl --context phx -n shop logs web-0 -c causeway"),
        ] {
            assert!(fix_for(cause).contains(part), "{cause}: {}", fix_for(cause));
        }
    }
}
