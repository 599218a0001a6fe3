//! `/v1/diagnose`: the ranked causes of what is broken or slow. `/v1/check` reports them too.
//!
//! [`health_checks`] covers the mesh itself. This file gathers what sidecars and other gateways
//! report, and the rules in its submodules are pure functions of that.

mod failures;
mod hangs;
mod latency;
mod onset;
mod ranking;
mod service_traffic;
mod sidecars;
mod symptoms;
#[cfg(test)]
mod tests;

use crate::health_checks::findings::{CheckFindings, describe};
use crate::health_checks::{self, Reason, gateway_names, lost_sidecars, scans};
use crate::traffic::{self, OfferIndex};
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_api::diagnosis::{DiagnosedCause, Diagnosis};
use causeway_api::stats::{EdgeStats, ServiceStats};
use causeway_api::text::pluralize;
use causeway_catalog::{CommandBody, RemoveLink};
use causeway_gateway_state::{ClusterPeers, ClusterReplica, GatewayState};
use causeway_model::NodeId;
use causeway_runtime::clock::unix_now;
use failures::RemovedLink;
use onset::FirstNoticed;
use service_traffic::{LATEST_SECS, ServiceTraffic, TRIAL_SECS, WINDOW_SECS};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// How long a diagnosis is reused, which bounds the cost of any number of dashboards.
const DIAGNOSIS_TTL: Duration = Duration::from_millis(250);
/// A scan of all imports and documents is reused for this many times as long as it took.
const SCAN_TTL_FACTOR: u32 = 20;
/// Limits that time, so that its findings stay current.
const MAX_SCAN_TTL: Duration = Duration::from_secs(5);
/// Maximum number of services whose endpoints and history are examined.
const MAX_EXAMINED: usize = 100;
/// How long a removed link counts as the reason why a called service is unknown, in seconds.
const REMOVED_LINK_SECS: u64 = 3600;

/// What is kept between requests. Each result has the time until which it is reused.
#[derive(Default)]
pub(crate) struct DiagnosisCache {
    diagnosis: Option<(Diagnosis, Instant)>,
    scan: Option<(CheckFindings, Instant)>,
    first_noticed: FirstNoticed,
}

/// What sidecars and other gateways report.
struct ReportedCauses {
    /// What each gateway observes.
    views: BTreeMap<NodeId, Vec<DiagnosedCause>>,
    /// What follows from the reports of sidecars.
    causes: Vec<DiagnosedCause>,
    edges: Vec<EdgeStats>,
    /// The number of services with traffic.
    services: usize,
    /// The number of sidecars with a status.
    sidecars: usize,
}

pub(crate) async fn diagnose(
    State(ref state): State<GatewayState>,
    Extension(ref peers): Extension<ClusterPeers>,
    Extension(cache): Extension<Arc<Mutex<DiagnosisCache>>>,
) -> Json<Diagnosis> {
    let mut cache = cache.lock().await;
    if let Some(diagnosis) = reusable(cache.diagnosis.as_ref()) {
        return Json(diagnosis);
    }
    let scanned = cache.scan(state).await;
    let mut reported = gather_reports(state, peers).await;
    // Last, so that a gateway that died in the meantime is included.
    let mut found = health_checks::check_quickly(state);
    found.append(scanned);
    let (at, checks) = (unix_now(), found.checks.len() + reported.services + reported.sidecars);
    // In the order of the nodes, so that every gateway picks the same text for a shared cause.
    reported.views.insert(state.replica.node.id(), found.causes);
    let causes = reported.views.into_values().flatten().chain(reported.causes).collect();
    let mut causes = ranking::rank(causes, &reported.edges);
    cache.first_noticed.apply(&mut causes, at);
    for text in causes.iter_mut().flat_map(|cause| [&mut cause.summary, &mut cause.detail]) {
        gateway_names::add_to_text(&state.siblings, text);
    }
    let diagnosis =
        Diagnosis { cluster: state.replica.node.cluster().name.to_string(), at, checks, causes };
    cache.diagnosis = Some((diagnosis.clone(), Instant::now() + DIAGNOSIS_TTL));
    Json(diagnosis)
}

pub(crate) async fn check(
    State(ref state): State<GatewayState>,
    Extension(ref peers): Extension<ClusterPeers>,
) -> Json<Vec<CheckResult>> {
    let (mut checks, mut reported) =
        tokio::join!(health_checks::check_all(state), gather_reports(state, peers));
    let mut causes = health_checks::check_quickly(state).causes;
    let is_new = |cause: &DiagnosedCause| {
        !causes.iter().any(|own| own.reason == cause.reason && own.location == cause.location)
    };
    reported.causes.extend(reported.views.into_values().flatten().filter(is_new));
    if reported.causes.is_empty() {
        let (services, sidecars) =
            (pluralize(reported.services, "service"), pluralize(reported.sidecars, "sidecar"));
        checks.push(ok("traffic", format!("no problem reported for {services} and {sidecars}")));
    }
    causes.retain(symptoms::is_blocked_link);
    causes.extend(reported.causes);
    let mut causes = ranking::rank(causes, &reported.edges);
    // A link has its own check, so it is only repeated in place of the services that it stops.
    causes.retain(|cause| !symptoms::is_blocked_link(cause) || !cause.affected.is_empty());
    // They are only warnings: scripts rely on the exit code being about this gateway and its peers.
    checks.extend(causes.into_iter().map(|cause| {
        let name = format!("{}, {}", cause.reason, describe(&cause.location));
        warning(name, cause.summary, cause.detail, cause.remedy)
    }));
    gateway_names::add_to_checks(&state.siblings, &mut checks);
    Json(checks)
}

impl DiagnosisCache {
    async fn scan(&mut self, state: &GatewayState) -> CheckFindings {
        if let Some(found) = reusable(self.scan.as_ref()) {
            return found;
        }
        let began = Instant::now();
        let found = scans::check(state).await;
        let ttl = (began.elapsed() * SCAN_TTL_FACTOR).min(MAX_SCAN_TTL);
        self.scan = Some((found.clone(), Instant::now() + ttl));
        found
    }
}

fn reusable<T: Clone>(kept: Option<&(T, Instant)>) -> Option<T> {
    kept.filter(|(_, until)| Instant::now() < *until).map(|(value, _)| value.clone())
}

async fn gather_reports(state: &GatewayState, peers: &ClusterPeers) -> ReportedCauses {
    let (views, services) = tokio::join!(
        traffic::sibling_causes(&state.forwarder, &state.siblings, peers),
        traffic::service_stats(state, WINDOW_SECS)
    );
    let (suspects, mut offers) = (suspects(state, &services), OfferIndex::default());
    offers.load(
        &state.services,
        suspects.iter().filter_map(|stats| stats.service.parse().ok()).collect(),
    );
    let edges =
        traffic::edges_where(&state.replica, &state.telemetry, WINDOW_SECS, &offers, |_| true);
    let statuses = traffic::sidecars(state);
    let (cluster, now) = (state.replica.node.cluster().name.as_str(), unix_now());
    let mut causes: Vec<_> =
        statuses.iter().flat_map(|status| sidecars::causes(status, cluster, now)).collect();
    causes.extend(lost_sidecars::causes(state));
    causes.extend(traffic_causes(state, &suspects, &edges, now));
    ReportedCauses { views, causes, edges, services: services.len(), sidecars: statuses.len() }
}

/// The services that need a closer look, those with the most failures first.
fn suspects<'a>(state: &GatewayState, services: &'a [ServiceStats]) -> Vec<&'a ServiceStats> {
    let earlier = traffic::edges(&state.replica, &state.telemetry, TRIAL_SECS).into_iter();
    let hanging: BTreeSet<_> =
        earlier.filter(|edge| hangs::is_suspect(&edge.traffic)).map(|edge| edge.service).collect();
    let is_suspect = |stats: &&ServiceStats| {
        failures::is_suspect(&stats.traffic)
            || latency::is_suspect(stats)
            || hanging.contains(&stats.service)
    };
    let mut suspects: Vec<_> = services.iter().filter(is_suspect).collect();
    suspects.sort_by_key(|ServiceStats { traffic, .. }| {
        Reverse((service_traffic::failed(traffic), traffic.overdue_requests, traffic.slow_requests))
    });
    suspects.truncate(MAX_EXAMINED);
    suspects
}

fn traffic_causes(
    state: &GatewayState,
    suspects: &[&ServiceStats],
    edges: &[EdgeStats],
    now: u64,
) -> Vec<DiagnosedCause> {
    let mut callers: BTreeMap<_, Vec<&EdgeStats>> = BTreeMap::new();
    for edge in edges {
        callers.entry(&edge.service).or_default().push(edge);
    }
    let (own, removed) =
        (state.replica.node.cluster().name.as_str(), removed_link(&state.replica, now));
    let mut causes = Vec::new();
    for stats in suspects {
        let Ok(name) = stats.service.parse() else { continue };
        let cluster = stats.cluster.as_deref().unwrap_or(own);
        let windows = [WINDOW_SECS, LATEST_SECS, TRIAL_SECS];
        let [endpoints, latest_endpoints, mut tried_endpoints]: [Vec<_>; 3] =
            windows.map(|seconds| {
                let all = traffic::endpoints(state, &name, seconds).into_iter();
                all.filter(|endpoint| Some(&endpoint.cluster) == stats.cluster.as_ref()).collect()
            });
        // a local endpoint without a zone is gone
        tried_endpoints.retain(|endpoint| endpoint.cluster != own || endpoint.zone.is_some());
        let (minutes, recent) = traffic::history(&state.telemetry, &name);
        let mut callers = callers.get(&stats.service).cloned().unwrap_or_default();
        callers.retain(|edge| edge.cluster.is_none() || edge.cluster == stats.cluster);
        let service = ServiceTraffic {
            stats,
            cluster,
            callers,
            endpoints,
            latest_endpoints,
            tried_endpoints,
            minutes,
            recent,
            now,
        };
        causes.extend(failures::causes(&service));
        causes.extend(hangs::causes(&service));
        if !failures::is_timing_out(&stats.traffic) {
            causes.extend(latency::causes(&service));
        }
    }
    let unknown = causes.iter().filter(|cause| cause.reason == Reason::UnknownService.name());
    let unlinked = removed.and_then(|link| failures::unlinked_cluster(&link, unknown.collect()));
    causes.extend(unlinked);
    causes
}

/// The latest link that was removed recently and not established again.
fn removed_link(replica: &ClusterReplica, now: u64) -> Option<RemovedLink> {
    let catalog = replica.catalog();
    let command = CommandBody::from(RemoveLink { cluster: replica.node.cluster().name.clone() });
    let removals = catalog.audit().filter(|entry| {
        entry.refused.is_none()
            && entry.command == command.name()
            && now.saturating_sub(entry.at) <= REMOVED_LINK_SECS
            && catalog.links().all(|link| link.peer.name.as_str() != entry.subject)
    });
    let entry = removals.max_by_key(|entry| entry.at)?;
    Some(RemovedLink { cluster: entry.subject.clone(), by: entry.by.clone(), at: entry.at })
}
