//! `causeway stat`: rate, success and latency of each service, or the details of one.

use super::query::QueryArgs;
use super::traffic::cells::{TrafficState, per_second};
use super::traffic::{self, TrafficFilter, TrafficOrder, locality, tables};
use crate::api::{AdminRequest, LiveClient};
use crate::output::{self, OutputFormat, Palette, TextTable, optional, with_progress};
use crate::value_parsers::integer_in;
use anyhow::Result;
use causeway_api::egress::EgressResponse;
use causeway_api::locality::LocalityResponse;
use causeway_api::stats::{EndpointTraffic, ServiceActivity, ServiceStats, StatsResponse};
use causeway_model::ServiceName;
use std::io::IsTerminal;

/// A longer table is cut on a terminal, where its first rows would scroll out of reach.
const TERMINAL_ROWS: usize = 100;
const OUTSIDE_ROWS: usize = 10;

const AFTER_HELP: &str = "Shows the services of this cluster and those that linked clusters export \
    to it. RATE counts requests, and connections that carry no HTTP. Latency is the time until the \
    response starts. A service is failing if less than 99% succeed, or has client-errors if that \
    is only because callers gave up early or sent malformed requests. It is overdue if a request \
    has waited 5 s, and twice as long as earlier ones for its path. It is slow if the median is \
    500 ms or more, or if at least two requests, and 1 in 500, take that long and five times the \
    median. It is unreachable while the link to its cluster is down or paused. FAILURE is the most \
    frequent reason, and PARTY is responsible for it. WAITING counts the requests that have no \
    response yet, and OLDEST is their highest age. SHED is the share of requests that the \
    application answered with 429 or RESOURCE_EXHAUSTED. They do not lower SUCCESS, but from 1% \
    the service is shedding.\n\nExamples:\n  causeway stat\n  \
    causeway stat -n shop --sort p99 --window 10m\n  \
    causeway stat --locality --window 1h\n  \
    causeway stat payments.shop      with routes, paths, callers and endpoints";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// Show this service with its failures, routes, paths, callers and endpoints
    #[arg(value_name = "SERVICE", conflicts_with_all = ["namespace", "cluster"])]
    service: Option<ServiceName>,
    #[command(flatten)]
    filter: TrafficFilter,
    /// Show the calls that left their zone or region, and the bytes between them by namespace
    #[arg(long, conflicts_with_all = ["service", "cluster", "sort", "limit"])]
    locality: bool,
    /// The time that the figures cover, 2s to 1h
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = traffic::window)]
    window: u32,
    /// The order of the services
    #[arg(long, value_enum, value_name = "KEY", default_value_t)]
    sort: TrafficOrder,
    /// Show only the first N services; 0 is all [default: 100 in a table on a terminal, else 0]
    #[arg(long, value_name = "N", value_parser = integer_in::<u32>(0..=u32::MAX))]
    #[arg(conflicts_with = "service")]
    limit: Option<u32>,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let api = LiveClient::for_target(&self.query.target)?;
        match &self.service {
            Some(service) => self.show_one(&api, service),
            None if self.locality => self.show_locality(&api),
            None => self.show_all(&api),
        }
    }

    fn show_all(&self, api: &LiveClient) -> Result<()> {
        let request = self.filter.request("/v1/stats", self.window);
        let mut stats: StatsResponse =
            with_progress("collecting statistics", || api.get(&request))?;
        self.sort.sort(&mut stats.services);
        let summary = self.shorten(&mut stats.services);
        let palette = Palette::for_stdout();
        self.query.output.show(&stats, |stats| tables::services(&stats.services).paint(palette))?;
        self.show_outside(api)?;
        tables::warnings(&stats).for_each(|warning| output::warn(&warning));
        if stats.services.is_empty() {
            self.filter.warn_of_unknown_namespace(api);
        }
        summary.iter().for_each(|summary| output::note(summary));
        self.note_window(stats.window_seconds);
        Ok(())
    }

    fn show_locality(&self, api: &LiveClient) -> Result<()> {
        let request = self.filter.request("/v1/locality", self.window);
        let found: LocalityResponse = with_progress("collecting statistics", || api.get(&request))?;
        self.query.output.show(&found, |found| locality::report(found, Palette::for_stdout()))?;
        found.gaps.iter().for_each(|gap| output::warn(gap));
        if found.spills.is_empty() && found.transfers.is_empty() {
            self.filter.warn_of_unknown_namespace(api);
        }
        self.note_window(found.window_seconds);
        Ok(())
    }

    /// Adds the busiest destinations outside the mesh to a table. Older gateways know none.
    fn show_outside(&self, api: &LiveClient) -> Result<()> {
        let is_shown = self.query.output.format == OutputFormat::Table && self.filter.is_empty();
        let found = is_shown.then(|| api.get(&AdminRequest::get("/v1/egress")));
        let Some(Ok(EgressResponse { mut destinations, .. })) = found else { return Ok(()) };
        destinations.retain(|destination| destination.idle_seconds <= self.window.into());
        destinations.sort_by_key(|destination| {
            std::cmp::Reverse((destination.refused + destination.failed, destination.connections))
        });
        destinations.truncate(OUTSIDE_ROWS);
        if destinations.is_empty() {
            return Ok(());
        }
        let table = super::egress::table(&destinations).paint(Palette::for_stdout());
        output::print(&format!(
            "\nOutside the mesh, in total (all: `causeway egress list`):\n{table}"
        ))
    }

    /// Applies the limit. For a long or shortened list, returns a note that counts all of it.
    fn shorten(&self, services: &mut Vec<ServiceStats>) -> Option<String> {
        let is_table = self.query.output.format == OutputFormat::Table;
        let limit = match self.limit {
            None if is_table && std::io::stdout().is_terminal() => TERMINAL_ROWS,
            None | Some(0) => usize::MAX,
            Some(limit) => limit as usize,
        };
        let summary = format!("# {} services: {}", services.len(), tables::states(services));
        if services.len() <= limit {
            return (is_table && services.len() > TERMINAL_ROWS).then_some(summary);
        }
        services.truncate(limit);
        Some(format!("{summary}; showing the first {limit} (all: --limit 0)"))
    }

    fn show_one(&self, api: &LiveClient, service: &ServiceName) -> Result<()> {
        let request = AdminRequest::get(&format!("/v1/stats/{service}"))
            .query("window", Some(&self.window.to_string()));
        let mut activity: ServiceActivity =
            with_progress("collecting statistics", || api.get(&request))?;
        self.sort.sort(&mut activity.clusters);
        self.query.output.show(&activity, |activity| details(activity, Palette::for_stdout()))?;
        activity.gaps.iter().for_each(|gap| output::warn(gap));
        self.note_window(activity.window_seconds);
        Ok(())
    }

    fn note_window(&self, seconds: u32) {
        if self.query.output.format == OutputFormat::Table {
            output::note(&format!("# over {}", tables::window(seconds)));
        }
    }
}

fn details(activity: &ServiceActivity, palette: Palette) -> String {
    let sections = [
        ("Failures", failures(&activity.clusters)),
        ("Routes, for callers in this cluster", tables::request_groups("ROUTE", &activity.routes)),
        ("Paths", tables::request_groups("REQUEST", &activity.paths)),
        ("Callers", tables::edges(&activity.callers)),
        ("Calls to other services", tables::edges(&activity.callees)),
        ("Endpoints, over at most the last minute", endpoints(&activity.endpoints)),
        (locality::SPILLS_TITLE, locality::spills(&activity.spills)),
    ];
    let mut text = tables::services(&activity.clusters).paint(palette);
    for (title, table) in sections.iter().filter(|(_, table)| !table.is_empty()) {
        text.push_str(&format!("\n\n{title}:\n{}", table.paint(palette)));
    }
    if has_other_callers(activity) {
        text.push_str(
            "\n\nSome calls come from other clusters, which the service's cluster lists.",
        );
    }
    text
}

/// Whether the callers that this cluster knows explain clearly less than the service's traffic.
fn has_other_callers(activity: &ServiceActivity) -> bool {
    let total: f64 = activity.clusters.iter().map(|stats| per_second(&stats.traffic)).sum();
    let known: f64 = activity.callers.iter().map(|edge| per_second(&edge.traffic)).sum();
    let is_served_here = activity.endpoints.iter().any(|endpoint| endpoint.zone.is_some());
    !is_served_here && known < 0.8 * total
}

fn failures(clusters: &[ServiceStats]) -> TextTable {
    let mut table = TextTable::new(["REASON", "CLUSTER", "COUNT", "PARTY", "EXAMPLE"]);
    for stats in clusters {
        let total = stats.traffic.requests.saturating_add(stats.traffic.connections);
        for failure in &stats.traffic.failures {
            let count = format!("{}/{total}", failure.count);
            table.row([
                &failure.reason,
                &optional(stats.cluster.as_ref()),
                &count,
                &failure.party,
                &failure.example,
            ]);
        }
    }
    table
}

fn endpoints(endpoints: &[EndpointTraffic]) -> TextTable {
    let mut table = tables::with_columns(&["ENDPOINT", "CLUSTER", "HOST", "ZONE"]);
    for EndpointTraffic { id, cluster, host, zone, traffic } in endpoints {
        let first = [id.clone(), cluster.clone(), optional(host.as_ref()), optional(zone.as_ref())];
        tables::add_row(&mut table, first, traffic, TrafficState::of(traffic));
    }
    table
}
