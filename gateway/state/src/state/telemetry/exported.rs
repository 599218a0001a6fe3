//! What a linked cluster may learn about the services that are exported to it.

use crate::RequestError;
use crate::state::telemetry::TelemetryState;
use crate::state::{ClusterReplica, LiveWorkloads, explain_access, inbound_policy};
use causeway_catalog::Catalog;
use causeway_model::{ClusterFacts, Health, ReasonCode, ServiceName};
use causeway_policy::{AccessRequest, Caller, Claims, InboundDecision, Operation};
use causeway_presence::WorkloadRow;
use causeway_wire::telemetry::links::{
    AskCall, CallTrace, ExportStats, MAX_EXPORT_STATS, MAX_STATS_PAGES, TracedEndpoint,
};
use causeway_wire::telemetry::{SpillCounts, TrafficCounts, bounded_text};
use http::{HeaderMap, Method, Uri};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum size of the services in one page of an answer, in bytes.
const MAX_STATS_BYTES: usize = 900 << 10;

fn is_exported(catalog: &Catalog, service: &ServiceName, to: &ClusterFacts) -> bool {
    catalog.link(&to.name).is_some_and(|link| !link.paused)
        && catalog.export_of(service).is_some_and(|export| catalog.is_exported_to(export, &to.name))
}

/// The totals of the services exported to `asker`, without its own calls. It learns neither
/// who else calls them, nor from where, nor any paths.
pub fn export_stats(
    telemetry: &TelemetryState,
    asker: &ClusterFacts,
    seconds: u32,
) -> Vec<ExportStats> {
    let sums = telemetry.edges(seconds);
    let catalog = telemetry.replica.catalog();
    let mut totals: BTreeMap<&ServiceName, TrafficCounts> = BTreeMap::new();
    for (key, _, counts) in &sums.edges {
        if key.cluster == Some(telemetry.replica.node.cluster().id)
            && key.caller_cluster != asker.id
            && is_exported(&catalog, &key.service, asker)
        {
            totals.entry(&key.service).or_default().add(counts);
        }
    }
    paginate(sums.seconds, totals.into_iter().map(|(name, sum)| (name.clone(), sum)).collect())
}

fn paginate(seconds: u32, mut services: Vec<(ServiceName, TrafficCounts)>) -> Vec<ExportStats> {
    services.sort_by_key(|(_, all)| {
        let is_healthy =
            all.failed_requests == 0 && all.failed_connections == 0 && all.shed_requests == 0;
        (is_healthy, Reverse(all.requests.saturating_add(all.connections)))
    });
    let empty = || ExportStats { seconds, services: Vec::new() };
    let mut pages = Vec::new();
    let mut page = empty();
    let mut bytes = 0;
    for mut service in services {
        service.1.failures.iter_mut().for_each(|failure| failure.example.clear());
        service.1.spills = SpillCounts::default();
        let size = causeway_wire::codec::to_vec(&service).map_or(0, |encoded| encoded.len());
        if page.services.len() == MAX_EXPORT_STATS || bytes + size > MAX_STATS_BYTES {
            pages.push(std::mem::replace(&mut page, empty()));
            bytes = 0;
        }
        if pages.len() == MAX_STATS_PAGES {
            return pages;
        }
        bytes += size;
        page.services.push(service);
    }
    let end = (!pages.is_empty() || page.services.len() == MAX_EXPORT_STATS).then(empty);
    pages.into_iter().chain([page]).chain(end).collect()
}

/// [`trace_call`] for a linked cluster, which may only ask about its own workloads.
pub fn trace_linked_call(
    telemetry: &TelemetryState,
    workloads: &LiveWorkloads,
    asker: &ClusterFacts,
    call: &AskCall,
) -> Result<CallTrace, RequestError> {
    if call.caller.trust_domain() != &asker.trust_domain {
        let message = format!("{} is not a workload of cluster {}", call.caller, asker.name);
        return Err(RequestError::new(ReasonCode::WrongRole, message));
    }
    if !is_exported(&telemetry.replica.catalog(), &call.service, asker) {
        let message = format!("{} is not exported to cluster {}", call.service, asker.name);
        return Err(RequestError::new(ReasonCode::NotExported, message));
    }
    trace_call(telemetry, workloads, call)
}

/// The decision and the endpoint that `call` would meet in this cluster.
pub fn trace_call(
    telemetry: &TelemetryState,
    workloads: &LiveWorkloads,
    call: &AskCall,
) -> Result<CallTrace, RequestError> {
    let (decision, text) = decide(&telemetry.replica, call)?;
    Ok(CallTrace {
        is_allowed: decision.refused.is_none(),
        decision: bounded_text(&text),
        endpoint: traced_endpoint(telemetry, workloads, call),
    })
}

fn decide(
    replica: &ClusterReplica,
    call: &AskCall,
) -> Result<(InboundDecision, String), RequestError> {
    let policy = inbound_policy(replica.node.cluster(), &replica.catalog(), &call.service);
    let caller = Caller::new(call.caller.clone());
    let port = call.port;
    let Some((method, path)) = &call.request else {
        return Ok(explain_access(&policy, &caller, &call.service, &Operation::Opaque { port }));
    };
    let (Ok(method), Ok(uri)) = (method.parse::<Method>(), path.parse::<Uri>()) else {
        return Err(RequestError::new(ReasonCode::Invalid, "the method or path is not valid HTTP"));
    };
    let headers = HeaderMap::new();
    let claims = Claims::new();
    let request =
        AccessRequest::new(&method, &uri, &headers, &claims).with_defaults(policy.defaults());
    Ok(explain_access(&policy, &caller, &call.service, &Operation::Request { port, request }))
}

fn traced_endpoint(
    telemetry: &TelemetryState,
    workloads: &LiveWorkloads,
    call: &AskCall,
) -> Option<TracedEndpoint> {
    let is_healthy = |row: &WorkloadRow| {
        let mut services = row.services.iter();
        services.any(|served| served.name == call.service && served.health == Health::Healthy)
    };
    let row = (workloads.read().presence.endpoints(&call.service))
        .max_by_key(|row| (is_healthy(row), Some(row.workload) == call.endpoint))?
        .clone();
    let reported = telemetry.status(row.workload);
    let status = reported.as_ref().map(|reported| &reported.status);
    Some(TracedEndpoint {
        workload: row.workload,
        identity: row.identity.clone(),
        is_healthy: is_healthy(&row),
        svid_expires_at: status.map(|status| status.svid_expires_at),
        gateway_rtt_us: status.and_then(|status| status.gateway_rtt_us),
        uses_tcp: status.is_some_and(|status| status.uses_tcp),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use causeway_model::{ClusterId, PortKey};

    #[test]
    fn the_asker_gets_failing_services_first_and_knows_if_any_are_missing() {
        for count in [0, 1, 4_095, 4_096, 10_000, 16_384, 16_385] {
            let service = |n| {
                let requests = n + 1;
                let failed_requests = u64::from(n == 0);
                let counts = TrafficCounts { requests, failed_requests, ..Default::default() };
                (format!("s{n}.shop").parse().unwrap(), counts)
            };
            let pages = paginate(60, (0..count).map(service).collect());
            let joined = crate::telemetry::link_queries::LinkedStats::join(pages);
            assert_eq!(joined.services.len() as u64, count.min(16_384));
            assert_eq!((joined.seconds, joined.is_partial), (60, count > 16_384), "{count}");
            assert_eq!(joined.services.first(), (count > 0).then(|| service(0)).as_ref());
        }
    }

    #[tokio::test]
    async fn a_linked_cluster_can_only_ask_about_its_own_workloads_and_about_exports() {
        let fixture = Fixture::start().await;
        let own = fixture.state.replica.cluster();
        let asker = ClusterFacts {
            id: ClusterId::new(own.id.get() % 100 + 1).unwrap(),
            name: "other".parse().unwrap(),
            trust_domain: "other.mesh".parse().unwrap(),
            ..own.clone()
        };
        let refusal = |domain: &str| {
            let call = AskCall {
                caller: format!("spiffe://{domain}/ns/shop/sa/web").parse().unwrap(),
                service: "pay.shop".parse().unwrap(),
                port: PortKey::tcp(80),
                request: None,
                endpoint: None,
            };
            trace_linked_call(&fixture.state.telemetry, &fixture.state.workloads, &asker, &call)
                .unwrap_err()
                .reason
                .as_str()
        };
        assert_eq!(refusal(own.trust_domain.as_str()), "wrong-role");
        assert_eq!(refusal("other.mesh"), "not-exported");
        fixture.stop().await;
    }
}
