//! `/v1/diagnose`: the ranked causes of what is broken or slow. `/v1/check` reports them too.
//!
//! [`health_checks`] covers the mesh itself. This file gathers what sidecars and other gateways
//! report, and the rules in its submodules are pure functions of that.

mod failures;
mod hangs;
mod implicit_failover;
mod latency;
mod namespace_view;
mod onset;
mod overload;
mod ranking;
mod recent_changes;
mod selection;
mod service_traffic;
mod sidecars;
mod stopped_calls;
mod suspects;
mod symptoms;
#[cfg(test)]
mod tests;

use crate::health_checks::findings::{CheckFindings, describe};
use crate::health_checks::{self, Reason, gateway_names, lost_sidecars, scans};
use crate::scope::NamespaceScope;
use crate::traffic::{self, ServiceTotals};
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_api::diagnosis::{DiagnosedCause, Diagnosis};
use causeway_api::stats::EdgeStats;
use causeway_api::text::pluralize;
use causeway_catalog::{CommandBody, RemoveLink};
use causeway_gateway_state::{ClusterPeers, ClusterReplica, GatewayState};
use causeway_model::NodeId;
use causeway_runtime::clock::unix_now;
use failures::RemovedLink;
use onset::FirstNoticed;
use selection::MAX_CAUSES;
use service_traffic::WINDOW_SECS;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use suspects::TrafficFindings;
use tokio::sync::Mutex;

/// How long a diagnosis is reused, which bounds the cost of any number of dashboards.
const DIAGNOSIS_TTL: Duration = Duration::from_millis(250);
/// A scan of all imports and documents is reused for this many times as long as it took.
const SCAN_TTL_FACTOR: u32 = 20;
/// Limits that time, so that its findings stay current.
const MAX_SCAN_TTL: Duration = Duration::from_secs(5);
/// A diagnosis of a large cluster is reused for this many times as long as its rules took.
const DIAGNOSIS_TTL_FACTOR: u32 = 4;
/// Limits that time. The statistics change this often.
const MAX_DIAGNOSIS_TTL: Duration = Duration::from_secs(2);
/// How long a diagnosis waits for a linked cluster.
const PATIENCE: Duration = Duration::from_millis(400);
/// How long a removed link counts as the reason why a called service is unknown, in seconds.
const REMOVED_LINK_SECS: u64 = 3600;

/// What is kept between requests. Each result has the time until which it is reused.
#[derive(Default)]
pub(crate) struct DiagnosisCache {
    /// With all causes.
    diagnosis: Option<(Arc<Diagnosis>, Instant)>,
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
    gaps: Vec<String>,
    /// How long the rules ran.
    took: Duration,
}

pub(crate) async fn diagnose(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,
    Extension(peers): Extension<ClusterPeers>,
    Extension(cache): Extension<Arc<Mutex<DiagnosisCache>>>,
) -> Json<Diagnosis> {
    let all = diagnose_cluster(&state, &peers, &cache).await;
    let mut diagnosis = if scope.is_limited() {
        let sidecars = traffic::sidecars(&state, &scope).map(|sidecar| sidecar.id).collect();
        let mut own = namespace_view::limit(&all, &scope, &sidecars);
        let mut rejected = CheckFindings::default();
        health_checks::rejected_objects::check(&state, &scope, &mut rejected);
        own.causes.extend(rejected.causes);
        selection::shorten(&own)
    } else {
        selection::shorten(&all)
    };
    for cause in &mut diagnosis.causes {
        gateway_names::add_to_text(&state.siblings, &mut cause.summary);
        gateway_names::add_to_text(&state.siblings, &mut cause.detail);
    }
    Json(diagnosis)
}

async fn diagnose_cluster(
    state: &GatewayState,
    peers: &ClusterPeers,
    cache: &Mutex<DiagnosisCache>,
) -> Arc<Diagnosis> {
    let mut cache = cache.lock().await;
    if let Some(diagnosis) = reusable(cache.diagnosis.as_ref()) {
        return diagnosis;
    }
    let (mut reported, scanned) = tokio::join!(gather_reports(state, peers), cache.scan(state));
    // Last, so that a gateway that died in the meantime is included.
    let mut found = traffic::compute(state, health_checks::check_quickly).await;
    found.append(scanned);
    let at = unix_now();
    let checks = found.checks.len() + reported.services + reported.sidecars;
    // In the order of the nodes, so that every gateway picks the same text for a shared cause.
    reported.views.insert(state.replica.node.id(), found.causes);
    let causes = reported.views.into_values().flatten().chain(reported.causes).collect();
    let mut causes = traffic::compute(state, move |_| ranking::rank(causes, &reported.edges)).await;
    cache.first_noticed.apply(&mut causes, at);
    let causes = traffic::compute(state, move |state| {
        recent_changes::add(&state.replica.catalog(), &state.history, &mut causes, at);
        causes
    })
    .await;
    let diagnosis = Arc::new(Diagnosis {
        cluster: state.replica.node.cluster().name.to_string(),
        at,
        checks,
        causes,
        omitted: 0,
        omitted_critical: 0,
        gaps: [reported.gaps, found.gaps].concat(),
    });
    let ttl = (reported.took * DIAGNOSIS_TTL_FACTOR).clamp(DIAGNOSIS_TTL, MAX_DIAGNOSIS_TTL);
    cache.diagnosis = Some((diagnosis.clone(), Instant::now() + ttl));
    diagnosis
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
        let services = pluralize(reported.services, "service");
        let sidecars = pluralize(reported.sidecars, "sidecar");
        checks.push(ok("traffic", format!("no problem reported for {services} and {sidecars}")));
    }
    causes.retain(symptoms::is_blocked_link);
    causes.extend(reported.causes);
    let mut causes = traffic::compute(state, move |_| ranking::rank(causes, &reported.edges)).await;
    // A link has its own check, so it is only repeated in place of the services that it stops.
    causes.retain(|cause| !symptoms::is_blocked_link(cause) || !cause.affected.is_empty());
    if causes.len() > MAX_CAUSES {
        let seen = pluralize(causes.len(), "problem");
        let why = "only the first ones are listed";
        checks.push(warning("traffic", seen, why, "`causeway stat` lists every service"));
        causes = selection::most_important(&causes);
    }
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
    let of_sidecars = async {
        let totals = ServiceTotals::gather(state, WINDOW_SECS, PATIENCE).await;
        traffic::compute(state, move |state| judge_reports(state, &totals)).await
    };
    let of_siblings = traffic::sibling_causes(&state.forwarder, &state.siblings, peers);
    let (views, reported) = tokio::join!(of_siblings, of_sidecars);
    ReportedCauses { views, ..reported }
}

fn judge_reports(state: &GatewayState, totals: &ServiceTotals) -> ReportedCauses {
    let began = Instant::now();
    let now = unix_now();
    let mut causes = Vec::new();
    let mut sidecars = 0;
    for status in traffic::sidecars(state, &NamespaceScope::default()) {
        causes.extend(sidecars::causes(&status, state.replica.node.cluster().name.as_str(), now));
        sidecars += 1;
    }
    causes.extend(lost_sidecars::causes(state));
    causes.extend(stopped_calls::causes(state, now));
    causes.extend(health_checks::evacuations::causes(state));
    causes.extend(sidecars::without_egress_support(state));
    let TrafficFindings { causes: found, edges, services, gaps } = suspects::examine(state, totals);
    let unknown = found.iter().filter(|cause| cause.reason == Reason::UnknownService.name());
    let unlinked = removed_link(&state.replica, now)
        .and_then(|link| failures::unlinked_cluster(&link, unknown.collect()));
    causes.extend(found.into_iter().chain(unlinked));
    let views = BTreeMap::new();
    let took = began.elapsed();
    ReportedCauses { views, causes, edges, services, sidecars, gaps, took }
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
