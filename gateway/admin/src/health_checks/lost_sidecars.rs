//! Checks for sidecars that were killed or disconnected without deregistering.

use super::findings::{cause, local, set_age};
use super::{MAX_LISTED, Reason};
use causeway_api::check::{ok, warning};
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::text::{format_rough_duration, join_limited};
use causeway_api::{CheckResult, LocationKind};
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::telemetry::LostSidecar;
use causeway_model::{ServiceName, SpiffeId, WorkloadId};
use std::collections::BTreeSet;
use std::time::Duration;

const NAME: &str = "lost sidecars";
const REMEDY: &str = "restart it; `systemctl status 'causeway-sidecar@*'` and `journalctl` on its \
    host show why it stopped (out of memory, for example); on Kubernetes, use `kubectl describe \
    pod`";

/// A sidecar that was attached to this gateway and disappeared without deregistering.
pub(super) struct LostSidecarInfo {
    pub(super) workload: WorkloadId,
    pub(super) identity: SpiffeId,
    pub(super) ago: Duration,
    /// The services its identity may serve, with their remaining healthy endpoints.
    pub(super) services: Vec<(ServiceName, usize)>,
}

/// `lost` covers the last ten minutes, oldest first.
pub(super) fn check(lost: &[LostSidecarInfo]) -> CheckResult {
    if lost.is_empty() {
        return ok(NAME, "none in the last 10 minutes");
    }
    let newest = lost.iter().rev();
    let named = newest.map(|lost| {
        format!(
            "workload {} of {} {} ago",
            lost.workload,
            lost.identity,
            format_rough_duration(lost.ago)
        )
    });
    let seen =
        format!("{} in the last 10 minutes: {}", lost.len(), join_limited(named, MAX_LISTED, ", "));
    let without_endpoints: BTreeSet<String> = lost
        .iter()
        .flat_map(|lost| &lost.services)
        .filter(|(_, healthy)| *healthy == 0)
        .map(|(service, _)| service.to_string())
        .collect();
    if without_endpoints.is_empty() {
        return ok(NAME, format!("{seen}; every service has healthy endpoints left"));
    }
    let without_endpoints = join_limited(without_endpoints, MAX_LISTED, ", ");
    let cause = format!(
        "{without_endpoints} has no healthy endpoint left in this cluster: the sidecar was killed, \
         its host failed, or the network to it is down"
    );
    warning(NAME, seen, cause, REMEDY)
}

/// A cause for an ingress, or each service of a sidecar, that this gateway has lost, until that is
/// replaced.
pub(crate) fn causes(state: &GatewayState) -> Vec<DiagnosedCause> {
    let catalog = state.replica.catalog();
    let lost = state.telemetry.statuses().lost.clone();
    let mut causes = Vec::new();
    for LostSidecar { workload, since, reported } in lost {
        let identity = &reported.identity;
        let host = &reported.status.host;
        let detail = format!(
            "it went silent without shutting down: it is frozen or was killed, its host failed, or \
             the network to it is down (workload {workload} of {identity})"
        );
        if state.workloads.is_alive(workload) {
            continue;
        }
        let mut services: Vec<_> =
            catalog.services_of(identity).map(|service| Some(service.name.to_string())).collect();
        if services.is_empty() && reported.status.is_ingress {
            services.push(None);
        }
        for service in services {
            let mut at = local(&state.replica, LocationKind::Sidecar, workload);
            at.service = service;
            at.host = Some(host.clone());
            causes.push(cause(Reason::LostSidecar, at, &detail, REMEDY));
            set_age(causes.last_mut(), Some(since.elapsed()));
        }
    }
    causes
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    fn lost(workload: u64, healthy: usize) -> LostSidecarInfo {
        LostSidecarInfo {
            workload: WorkloadId(workload),
            identity: "spiffe://iad.mesh/ns/shop/sa/payments".parse().unwrap(),
            ago: Duration::from_secs(30),
            services: vec![("payments.shop".parse().unwrap(), healthy)],
        }
    }

    #[test]
    fn a_lost_sidecar_is_a_warning_if_no_endpoint_is_left() {
        assert_eq!(check(&[]).state, CheckState::Ok);
        let others = check(&[lost(1, 2)]);
        assert_eq!(others.state, CheckState::Ok);
        assert!(
            others.seen.starts_with(
                "1 in the last 10 minutes: workload 0000000000000001 of \
                 spiffe://iad.mesh/ns/shop/sa/payments 30 s ago; every"
            ),
            "{}",
            others.seen
        );
        let without_endpoints = check(&[lost(1, 2), lost(2, 0)]);
        assert!(
            without_endpoints.state == CheckState::Warning
                && without_endpoints
                    .cause
                    .unwrap()
                    .starts_with("payments.shop has no healthy endpoint left")
        );
        let many: Vec<LostSidecarInfo> = (0..20).map(|workload| lost(workload, 1)).collect();
        assert!(
            check(&many).seen.contains("workload 0000000000000013 of")
                && check(&many).seen.contains(", and 12 more")
        );
    }
}
