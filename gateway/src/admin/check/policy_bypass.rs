//! Services with an access policy that can be reached around it.

use super::{join_limited, ok, warning};
use crate::admin::api::CheckResult;
use causeway_model::{ServiceName, WorkloadId};

/// The most services that are named.
const MAX_LISTED: usize = 8;

/// `exposed` are services with an enforced access policy, each with a workload whose application other hosts reach directly.
pub(super) fn check(exposed: &[(WorkloadId, ServiceName)]) -> CheckResult {
    const NAME: &str = "access policies";
    if exposed.is_empty() {
        return ok(NAME, "no service is known here that can be reached around its access policy");
    }
    let named = exposed.iter().map(|(workload, service)| format!("{service} of workload {workload}"));
    let seen = format!("reached around their access policies: {}", join_limited(named, MAX_LISTED, ", "));
    let cause = "the application listens on all addresses of its host, so that whoever reaches the host or pod by its IP address or its plain \
                 name can call it: without encryption, and whatever the policy says";
    let fix = "let the application listen on 127.0.0.1, or run `causeway sidecar init --capture redirect --inbound refuse --served-port PORT` \
               where it runs (on Kubernetes, give the pods the annotation causeway.mesh/inbound=refuse); a firewall on the way is not seen from \
               here";
    warning(NAME, seen, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_is_reached_around_its_policy_is_named() {
        assert_eq!(check(&[]).state, "ok");
        let found = check(&[(WorkloadId(7), "pay.shop".parse().unwrap())]);
        assert_eq!(found.state, "warning");
        assert_eq!(found.seen, "reached around their access policies: pay.shop of workload 0000000000000007");
    }
}
