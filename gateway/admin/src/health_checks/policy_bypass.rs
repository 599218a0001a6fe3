//! Checks for services whose access policy can be bypassed.

use super::MAX_LISTED;
use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_api::text::join_limited;
use causeway_model::{ServiceName, WorkloadId};

/// `exposed` lists services with an enforced access policy, each with a workload whose application
/// is reachable another way. `open` lists the services without one that share their ports.
pub(super) fn check(
    exposed: &[(WorkloadId, ServiceName)],
    open: &[(WorkloadId, ServiceName)],
) -> CheckResult {
    const NAME: &str = "access policies";
    if exposed.is_empty() {
        return ok(NAME, "this gateway knows of no service whose access policy can be bypassed");
    }
    let named = exposed.iter().map(|(workload, service)| {
        let shared = open.iter().filter(|(other, _)| other == workload);
        let shared: Vec<String> = shared.map(|(_, service)| service.to_string()).collect();
        match shared.join(", ").as_str() {
            "" => format!("{service} of workload {workload}"),
            shared => format!("{service} of workload {workload} (also reached as {shared})"),
        }
    });
    let seen =
        format!("access policies can be bypassed for: {}", join_limited(named, MAX_LISTED, ", "));
    let cause = "the application listens on all addresses of its host, so anyone who reaches the \
        host or pod by IP address or host name can call it, unencrypted and regardless of the \
        policy; or another service without that policy has the same application port";
    let fix = "bind the application to 127.0.0.1, or restart its sidecar with --capture redirect \
        and run `causeway sidecar init --capture redirect --inbound refuse --served-port PORT` on \
        its host; for shared ports, set the sidecar's inbound.shared-ports to enforce; on \
        Kubernetes, see who would be refused with `causeway policy report`, set the chart's \
        profile=production and restart the pods, and close UDP ports with a NetworkPolicy; this \
        check cannot detect firewalls";
    warning(NAME, seen, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    #[test]
    fn a_service_whose_policy_can_be_bypassed_is_named() {
        assert_eq!(check(&[], &[]).state, CheckState::Ok);
        let found = check(&[(WorkloadId(7), "pay.shop".parse().unwrap())], &[]);
        assert_eq!(found.state, CheckState::Warning);
        assert_eq!(
            found.seen,
            "access policies can be bypassed for: pay.shop of workload 0000000000000007"
        );
    }

    #[test]
    fn the_service_that_shares_the_port_is_named() {
        let of = |workload, name: &str| (WorkloadId(workload), name.parse().unwrap());
        let open = [of(7, "db-headless.shop"), of(8, "web.shop")];
        let seen = check(&[of(7, "db.shop")], &open).seen;
        assert!(seen.ends_with("7 (also reached as db-headless.shop)"), "{seen}");
        assert_eq!(check(&[], &open).state, CheckState::Ok);
    }
}
