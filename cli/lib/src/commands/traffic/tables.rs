//! Tables of services and of the calls between them.

use super::cells::{FIGURES, TrafficState, figures, latency, scaled, shed};
use crate::output::{TextTable, duration, optional};
use causeway_api::stats::{
    EdgeStats, RequestGroupStats, ServiceStats, StatsResponse, TrafficSummary,
};
use causeway_api::text::join_limited;
use std::collections::BTreeMap;

/// Clusters that a warning names before the rest are only counted.
const MAX_LISTED_CLUSTERS: usize = 8;

/// A table with these columns, followed by those of the traffic.
pub(in crate::commands) fn with_columns(first: &[&'static str]) -> TextTable {
    let last = ["BYTES", "FAILURE", "PARTY", "WAITING", "OLDEST", "SHED"];
    TextTable::with_header(first.iter().copied().chain(FIGURES).chain(last))
}

/// Adds a row to a table of [`with_columns`].
pub(in crate::commands) fn add_row(
    table: &mut TextTable,
    first: impl IntoIterator<Item = String>,
    traffic: &TrafficSummary,
    state: TrafficState,
) {
    let bytes = Some(traffic.bytes_per_second).filter(|bytes| *bytes > 0.0);
    let [reason, party] = main_failure(traffic);
    let last = [
        optional(bytes.map(|bytes| scaled(bytes, "B/s"))),
        reason,
        party,
        optional(Some(traffic.waiting_requests).filter(|count| *count > 0)),
        optional(traffic.oldest_waiting_ms.map(|ms| latency(ms as f64))),
        shed(traffic),
    ];
    table.add_with_tone(state.tone(), first.into_iter().chain(figures(traffic, state)).chain(last));
}

/// The most frequent reason for failures, and the party that is responsible for it.
fn main_failure(traffic: &TrafficSummary) -> [String; 2] {
    let first = traffic.failures.first();
    first.map(|failure| [failure.reason.clone(), failure.party.clone()]).unwrap_or_default()
}

/// One row per route rule or path. The name is last, because it can be long and contain spaces.
pub(in crate::commands) fn request_groups(
    title: &'static str,
    groups: &[RequestGroupStats],
) -> TextTable {
    let mut table = TextTable::with_header(FIGURES.into_iter().chain(["FAILURE", "PARTY", title]));
    for RequestGroupStats { name, traffic } in groups {
        let state = TrafficState::of(traffic);
        let cells = figures(traffic, state).into_iter().chain(main_failure(traffic));
        table.add_with_tone(state.tone(), cells.chain([name.clone()]));
    }
    table
}

/// One row per service and cluster.
pub(in crate::commands) fn services(services: &[ServiceStats]) -> TextTable {
    let mut table = with_columns(&["SERVICE", "CLUSTER", "HEALTHY"]);
    for stats in services {
        let healthy = match stats.unreachable {
            true if stats.endpoints == 0 => "?".to_owned(),
            true => format!("?/{}", stats.endpoints),
            false => format!("{}/{}", stats.healthy_endpoints, stats.endpoints),
        };
        let first = [stats.service.clone(), optional(stats.cluster.as_ref()), healthy];
        add_row(&mut table, first, &stats.traffic, TrafficState::of_service(stats));
    }
    table
}

/// One row per caller and called service.
pub(in crate::commands) fn edges(edges: &[EdgeStats]) -> TextTable {
    let mut table = with_columns(&["CALLER", "FROM", "SERVICE", "TO"]);
    for edge in edges {
        let first = [
            edge.caller_name.clone(),
            edge.caller_cluster.clone(),
            edge.service.clone(),
            optional(edge.cluster.as_ref()),
        ];
        add_row(&mut table, first, &edge.traffic, TrafficState::of(&edge.traffic));
    }
    table
}

/// Names the time that the figures cover.
pub(in crate::commands) fn window(seconds: u32) -> String {
    format!("the last {}", duration(seconds.into()))
}

/// One warning for each reason why figures are incomplete.
pub(in crate::commands) fn warnings(stats: &StatsResponse) -> impl Iterator<Item = String> {
    let mut by_reason: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for stats in &stats.clusters {
        if let Some(why) = &stats.incomplete {
            by_reason.entry(why).or_default().push(&stats.cluster);
        }
    }
    let silent = by_reason.into_iter().map(|(why, clusters)| {
        let clusters = join_limited(clusters, MAX_LISTED_CLUSTERS, ", ");
        format!("the figures for {clusters} only cover calls from this cluster: {why}")
    });
    silent.chain(stats.gaps.iter().cloned())
}

/// The number of services in each state, worst first.
pub(in crate::commands) fn states(services: &[ServiceStats]) -> String {
    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    services
        .iter()
        .for_each(|service| *counts.entry(TrafficState::of_service(service)).or_default() += 1);
    let counts: Vec<_> = counts.iter().map(|(state, count)| format!("{count} {state}")).collect();
    counts.join(", ")
}
