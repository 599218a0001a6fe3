//! Applies the traffic rules to every service whose totals leave room for a problem.

use super::service_traffic::{LATEST_SECS, ServiceTraffic, TRIAL_SECS, WINDOW_SECS, calls, failed};
use super::{failures, hangs, implicit_failover, latency, overload};
use crate::traffic::locality::TransferSums;
use crate::traffic::{self, ClusterDirectory, OfferIndex, ServiceTotals};
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::stats::{EdgeStats, EndpointTraffic, ServiceStats, TrafficPoint};
use causeway_gateway_state::GatewayState;
use causeway_model::ServiceName;
use causeway_runtime::clock::unix_now;
use std::collections::{HashMap, HashSet};

/// Maximum number of services whose history is read. It costs far more than the rest.
const MAX_HISTORIES: usize = 1_000;

/// What follows from the traffic statistics.
pub(super) struct TrafficFindings {
    pub(super) causes: Vec<DiagnosedCause>,
    /// The calls to the services that are suspect or have failures.
    pub(super) edges: Vec<EdgeStats>,
    /// The number of services with traffic.
    pub(super) services: usize,
    pub(super) gaps: Vec<String>,
}

pub(super) fn examine(state: &GatewayState, totals: &ServiceTotals) -> TrafficFindings {
    let mut offers = OfferIndex::default();
    let names = ClusterDirectory::new(&state.replica);
    let services = totals.services(state, &mut offers, |_| true);
    let hanging = hanging(state);
    let is_suspect = |stats: &&ServiceStats| {
        failures::is_suspect(&stats.traffic)
            || overload::is_shedding(&stats.traffic)
            || latency::is_suspect(stats)
            || hanging.contains(&stats.service)
    };
    let relevant = services.iter().filter(|stats| is_suspect(stats) || failed(&stats.traffic) > 0);
    let relevant: HashSet<ServiceName> = relevant.flat_map(|stats| stats.service.parse()).collect();
    let mut edges = traffic::edges_where(&names, totals.edges(), &offers, |edge| {
        relevant.contains(&edge.service)
    });
    let suspects: Vec<_> = services.iter().filter(is_suspect).collect();
    let mut examiner = SuspectExaminer::new(state, &names, &edges);
    let mut causes = examiner.examine_all(&suspects);
    let own = state.replica.node.cluster().name.as_str();
    let sent = || TransferSums::read(&state.telemetry, WINDOW_SECS, None).by_namespace();
    causes.extend(overload::spilled_calls(totals.edges(), own, sent));
    causes.extend(implicit_failover::find(&state.replica, totals.edges()));
    let mut gaps = totals.gaps(&state.telemetry);
    gaps.extend(examiner.gap());
    let named: HashSet<_> = causes.iter().flat_map(|cause| &cause.location.service).collect();
    let to_causes = edges.iter_mut().filter(|edge| named.contains(&edge.service));
    traffic::add_caller_services(to_causes, &offers);
    TrafficFindings { causes, edges, services: services.len(), gaps }
}

/// The services with signs of a hang in the last [`TRIAL_SECS`].
fn hanging(state: &GatewayState) -> HashSet<String> {
    let store = state.telemetry.store();
    let span = store.span(TRIAL_SECS, state.telemetry.now());
    store.stalled(&span, hangs::NEVER_ANSWERED_MS).iter().map(ToString::to_string).collect()
}

struct SuspectExaminer<'a> {
    state: &'a GatewayState,
    names: &'a ClusterDirectory,
    callers: HashMap<&'a str, Vec<&'a EdgeStats>>,
    /// The number of services whose history was needed.
    histories: usize,
}

impl<'a> SuspectExaminer<'a> {
    fn new(state: &'a GatewayState, names: &'a ClusterDirectory, edges: &'a [EdgeStats]) -> Self {
        let mut callers: HashMap<_, Vec<_>> = HashMap::new();
        edges.iter().for_each(|edge| callers.entry(&*edge.service).or_default().push(edge));
        Self { state, names, callers, histories: 0 }
    }

    /// `suspects` is ordered by service. Those with the highest share of failures go first.
    fn examine_all(&mut self, suspects: &[&'a ServiceStats]) -> Vec<DiagnosedCause> {
        let mut services: Vec<_> = suspects.chunk_by(|a, b| a.service == b.service).collect();
        services.sort_by_cached_key(|clusters| {
            let urgency = clusters.iter().map(|ServiceStats { traffic, .. }| {
                let bad = failed(traffic).saturating_add(traffic.overdue_requests);
                (bad.saturating_mul(100) / calls(traffic).max(1), traffic.requests_over_500ms)
            });
            std::cmp::Reverse(urgency.max())
        });
        services.into_iter().flat_map(|clusters| self.examine(clusters)).collect()
    }

    /// The causes of one service in each of `clusters`.
    fn examine(&mut self, clusters: &[&'a ServiceStats]) -> Vec<DiagnosedCause> {
        let Some(Ok(name)) = clusters.first().map(|stats| stats.service.parse()) else {
            return Vec::new();
        };
        let read_last = |seconds| traffic::endpoints(self.state, self.names, &name, seconds);
        let mut tried = read_last(TRIAL_SECS);
        hangs::remove_recovered(&mut tried, read_last);
        let mut endpoints = [read_last(WINDOW_SECS), read_last(LATEST_SECS), tried];
        let mut causes = Vec::new();
        let mut history = None;
        for stats in clusters {
            let mut service = self.without_history(stats, &mut endpoints);
            // History only rules causes out, except that it shows a slow request to be repeated.
            if stats.traffic.slow_requests != 1 && apply_rules(&service).is_empty() {
                continue;
            }
            match history.get_or_insert_with(|| self.history(&name)).clone() {
                Some(points) => {
                    (service.minutes, service.recent) = points;
                    causes.extend(apply_rules(&service));
                }
                None => causes.extend(failures::causes(&service)),
            }
        }
        causes
    }

    fn without_history(
        &self,
        stats: &'a ServiceStats,
        endpoints: &mut [Vec<EndpointTraffic>; 3],
    ) -> ServiceTraffic<'a> {
        let own = self.state.replica.node.cluster().name.as_str();
        let is_here =
            |endpoint: &mut EndpointTraffic| Some(&endpoint.cluster) == stats.cluster.as_ref();
        let [endpoints, latest_endpoints, mut tried_endpoints]: [Vec<_>; 3] =
            endpoints.each_mut().map(|all| all.extract_if(.., is_here).collect());
        // a local endpoint without a zone is gone
        tried_endpoints.retain(|endpoint| endpoint.cluster != own || endpoint.zone.is_some());
        let mut callers = self.callers.get(&*stats.service).cloned().unwrap_or_default();
        callers.retain(|edge| edge.cluster.is_none() || edge.cluster == stats.cluster);
        ServiceTraffic {
            stats,
            cluster: stats.cluster.as_deref().unwrap_or(own),
            callers,
            endpoints,
            latest_endpoints,
            tried_endpoints,
            minutes: Vec::new(),
            recent: Vec::new(),
            now: unix_now(),
        }
    }

    fn history(&mut self, name: &ServiceName) -> Option<(Vec<TrafficPoint>, Vec<TrafficPoint>)> {
        self.histories += 1;
        (self.histories <= MAX_HISTORIES).then(|| traffic::history(&self.state.telemetry, name))
    }

    fn gap(&self) -> Option<String> {
        (self.histories > MAX_HISTORIES).then(|| {
            format!(
                "of {} suspect services, only the worst {MAX_HISTORIES} were examined for hangs \
                 and slowness: `causeway stat` shows the state of all",
                self.histories
            )
        })
    }
}

fn apply_rules(service: &ServiceTraffic<'_>) -> Vec<DiagnosedCause> {
    let mut causes = failures::causes(service);
    causes.extend(hangs::causes(service));
    causes.extend(overload::shedding(service));
    if !failures::is_timing_out(&service.stats.traffic) {
        causes.extend(latency::causes(service));
    }
    causes
}
