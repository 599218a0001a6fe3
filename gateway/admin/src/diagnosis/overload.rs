//! Rules for overload that causes no failures: calls are shed, or go to other zones and regions.

use super::service_traffic::{ServiceTraffic, WINDOW_SECS, host, percent};
use crate::health_checks::Reason;
use crate::health_checks::findings::{cause, describe, location};
use crate::traffic::caller_name;
use crate::traffic::locality::{ServiceSpills, spills_by_service};
use causeway_api::LocationKind;
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::locality::NamespaceBytes;
use causeway_api::stats::TrafficSummary;
use causeway_gateway_state::telemetry::EdgeSums;
use causeway_model::{ServiceName, SpillReason};
use causeway_wire::telemetry::Spill;
use std::cell::LazyCell;
use std::collections::BTreeMap;

/// Shed requests are reported from this number and share.
const MIN_SHED: u64 = 3;
const MIN_SHED_PERCENT: u64 = 1;
/// The same for calls that left their zone. Short bursts are normal.
const MIN_SPILLED: u64 = 20;
const MIN_SPILLED_PERCENT: u64 = 10;

pub(super) fn is_shedding(traffic: &TrafficSummary) -> bool {
    traffic.shed_requests >= MIN_SHED
        && percent(traffic.shed_requests, traffic.requests) >= MIN_SHED_PERCENT
}

/// Always a warning, because a quota that works as intended looks the same.
pub(super) fn shedding(service: &ServiceTraffic<'_>) -> Option<DiagnosedCause> {
    if !is_shedding(&service.stats.traffic) {
        return None;
    }
    let TrafficSummary { shed_requests, requests, .. } = service.stats.traffic;
    let mut detail = format!(
        "the application answered {shed_requests} of {requests} requests in the last \
         {WINDOW_SECS} s with 429 or RESOURCE_EXHAUSTED"
    );
    let shedding: Vec<_> =
        service.endpoints.iter().filter(|endpoint| endpoint.traffic.shed_requests > 0).collect();
    if let [only] = shedding.as_slice()
        && service.endpoints.len() > 1
    {
        detail = format!("{detail}; only the one {} did", host(only));
    }
    let remedy = format!(
        "add endpoints, or raise the application's limit or the callers' quota; \
         `causeway stat {}` shows the shed share of each caller and endpoint",
        service.stats.service
    );
    let mut found = cause(Reason::SheddingService, service.location(), detail, remedy);
    let share = percent(shed_requests, requests);
    found.summary = format!("{} sheds {share} % of its requests", describe(&found.location));
    found.affected = service.affected(|traffic| traffic.shed_requests > 0);
    Some(found)
}

/// The services whose callers in `cluster` avoid near endpoints that are busy or fail. `sent` is
/// only called if there is one.
pub(super) fn spilled_calls(
    sums: &EdgeSums,
    cluster: &str,
    sent: impl FnOnce() -> Vec<NamespaceBytes>,
) -> Vec<DiagnosedCause> {
    let sent = LazyCell::new(sent);
    let mut causes = Vec::new();
    for (service, calls) in spills_by_service(sums) {
        let Some(mut found) = spilled_service(service, cluster, &calls) else { continue };
        let namespace = service.namespace().as_str();
        if let Some(bytes) = sent.iter().find(|bytes| bytes.namespace.as_deref() == Some(namespace))
        {
            found.detail = format!(
                "{}; namespace {namespace} sent {} kB between zones and {} kB between regions",
                found.detail,
                bytes.cross_zone_bytes / 1000,
                bytes.cross_region_bytes / 1000
            );
        }
        causes.push(found);
    }
    causes
}

fn spilled_service(
    service: &ServiceName,
    cluster: &str,
    all: &ServiceSpills<'_>,
) -> Option<DiagnosedCause> {
    let mut totals: BTreeMap<Spill, u64> = BTreeMap::new();
    let mut affected = Vec::new();
    for &(edge, spill, calls) in &all.spills {
        if matches!(spill.reason, SpillReason::Load | SpillReason::Failures) {
            let total = totals.entry(spill).or_default();
            *total = total.saturating_add(calls);
            affected.push(format!("{} in {cluster}", caller_name(&edge.caller)));
        }
    }
    let spilled = totals.values().copied().fold(0, u64::saturating_add);
    let share = percent(spilled, all.calls);
    if spilled < MIN_SPILLED || share < MIN_SPILLED_PERCENT {
        return None;
    }
    let parts = totals.iter().map(|(Spill { boundary, reason }, calls)| {
        format!("{calls} left their {boundary} because of {reason}")
    });
    let parts = parts.collect::<Vec<_>>().join(", ");
    let detail = format!("of {} calls in the last {WINDOW_SECS} s, {parts}", all.calls);
    let remedy = format!(
        "add or repair endpoints near the callers; `causeway stat {service}` shows each endpoint, \
         and `causeway stat --locality` the bytes"
    );
    let at = location(LocationKind::Service, service, cluster);
    let summary =
        format!("{} has {share} % of its calls served in other zones or regions", describe(&at));
    Some(DiagnosedCause { summary, affected, ..cause(Reason::SpilledCalls, at, detail, remedy) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::ClusterId;
    use causeway_stats::EdgeKey;
    use causeway_wire::telemetry::{LocalityBoundary, ObservedBy, TrafficCounts};

    fn causes(stayed: u64, left: u64, reason: SpillReason) -> Vec<DiagnosedCause> {
        let mut edges = [(1, stayed), (2, left)].map(|(cluster, requests)| {
            let key = EdgeKey {
                service: "pay.shop".parse().unwrap(),
                cluster: ClusterId::new(cluster),
                caller: "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap(),
                caller_cluster: ClusterId::new(1).unwrap(),
            };
            (key, ObservedBy::Client, TrafficCounts { requests, ..TrafficCounts::default() })
        });
        edges[1].2.spills.record(Spill { boundary: LocalityBoundary::Region, reason }, left);
        let sent = NamespaceBytes {
            namespace: Some("shop".into()),
            cross_zone_bytes: 0,
            cross_region_bytes: 52_000,
        };
        spilled_calls(&EdgeSums { seconds: WINDOW_SECS, edges: edges.into() }, "iad", || vec![sent])
    }

    #[test]
    fn only_many_calls_that_leave_for_load_or_failures_are_reported() {
        for &reason in SpillReason::ALL {
            let is_problem = [SpillReason::Load, SpillReason::Failures].contains(&reason);
            assert_eq!(causes(900, 100, reason).len(), usize::from(is_problem), "{reason}");
        }
        assert!(causes(901, 99, SpillReason::Load).is_empty());
        assert!(causes(0, 19, SpillReason::Load).is_empty());
    }

    #[test]
    fn the_cause_says_how_much_left_and_why() {
        let found = causes(600, 400, SpillReason::Load).remove(0);
        assert!(found.summary.contains("40 %"), "{}", found.summary);
        assert_eq!(
            found.detail,
            "of 1000 calls in the last 15 s, 400 left their region because of load; namespace \
             shop sent 0 kB between zones and 52 kB between regions"
        );
        assert_eq!(found.affected, ["web.shop in iad"]);
    }
}
