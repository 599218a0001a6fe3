//! Checks for services whose access policy can be bypassed.

use super::MAX_LISTED;
use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_api::text::join_limited;
use causeway_model::{ServiceName, WorkloadId};

/// `exposed` lists services with an enforced access policy, each with a workload whose application
/// is directly reachable from other hosts.
pub(super) fn check(exposed: &[(WorkloadId, ServiceName)]) -> CheckResult {
    const NAME: &str = "access policies";
    if exposed.is_empty() {
        return ok(NAME, "this gateway knows of no service whose access policy can be bypassed");
    }
    let named =
        exposed.iter().map(|(workload, service)| format!("{service} of workload {workload}"));
    let seen =
        format!("access policies can be bypassed for: {}", join_limited(named, MAX_LISTED, ", "));
    let cause = "the application listens on all addresses of its host, so anyone who reaches the \
        host or pod by IP address or host name can call it, unencrypted and regardless of the \
        policy";
    let fix = "bind the application to 127.0.0.1, or run `causeway sidecar init --capture redirect \
        --inbound refuse --served-port PORT` on its host (on Kubernetes, annotate the pods with \
        causeway.mesh/inbound=refuse); this check cannot detect firewalls";
    warning(NAME, seen, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_whose_policy_can_be_bypassed_is_named() {
        assert_eq!(check(&[]).state, "ok");
        let found = check(&[(WorkloadId(7), "pay.shop".parse().unwrap())]);
        assert_eq!(found.state, "warning");
        assert_eq!(
            found.seen,
            "access policies can be bypassed for: pay.shop of workload 0000000000000007"
        );
    }
}
