//! `causeway top`: the table of `causeway stat`, refreshed until it is stopped.

mod screen;

use super::query::QueryArgs;
use super::traffic::{self, TrafficFilter, TrafficOrder, seconds_in, tables};
use crate::api::{LiveClient, POLL_TIMEOUT};
use crate::error::is_temporary;
use crate::output::{self, OutputFormat, Palette, Tone, instant, printable};
use crate::stop_request::StopRequest;
use crate::value_parsers::integer_in;
use anyhow::{Error, Result};
use causeway_api::stats::StatsResponse;
use causeway_api::text::pluralize;
use screen::FullScreen;
use std::time::Duration;

const AFTER_HELP: &str = "On a terminal, it fills the window until you press q or Ctrl-C. \
    Otherwise, and with --count, it prints one table, or one line of JSON, per refresh. The \
    columns are those of `causeway stat`.\n\nExamples:\n  causeway top\n  causeway top -n shop \
    --sort p99\n  causeway top --count 10 -o json";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    filter: TrafficFilter,
    /// The time that the figures cover, 2s to 1h
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = traffic::window)]
    window: u32,
    /// The order of the services
    #[arg(long, value_enum, value_name = "KEY", default_value_t)]
    sort: TrafficOrder,
    /// The time between refreshes, 1s to 1h
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = seconds_in(1..=3600))]
    interval: u32,
    /// Stop after this many refreshes [default: never]
    #[arg(long, value_name = "N", value_parser = integer_in::<u32>(1..=u32::MAX))]
    count: Option<u32>,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let api = LiveClient::for_target(&self.query.target)?;
        let mut stats = output::with_progress("collecting statistics", || self.fetch(&api))?;
        if stats.services.is_empty() {
            self.filter.warn_of_unknown_namespace(&api);
        }
        let stop = StopRequest::on_signals()?;
        let wants_screen = self.query.output.format == OutputFormat::Table && self.count.is_none();
        let screen = if wants_screen { FullScreen::open(&stop)? } else { None };
        let mut failure = None;
        let mut shown = 0_u32;
        loop {
            match (&screen, &failure) {
                (Some(screen), _) => {
                    screen.draw(&frame(&stats, failure.as_ref(), screen.rows()))?
                }
                (None, None) => self.print(&stats)?,
                (None, Some(error)) => output::warn(&format!("{error}; trying again")),
            }
            shown = shown.saturating_add(failure.is_none().into());
            let interval = Duration::from_secs(self.interval.into());
            if Some(shown) == self.count || stop.arrives_within(interval) {
                return Ok(());
            }
            match self.fetch(&api) {
                Ok(newer) => (stats, failure) = (newer, None),
                Err(error) if is_temporary(&error) && self.count.is_none() => failure = Some(error),
                Err(error) => return Err(error),
            }
        }
    }

    fn fetch(&self, api: &LiveClient) -> Result<StatsResponse> {
        let request = self.filter.request("/v1/stats", self.window).timeout(POLL_TIMEOUT);
        let mut stats: StatsResponse = api.get(&request)?;
        self.sort.sort(&mut stats.services);
        Ok(stats)
    }

    fn print(&self, stats: &StatsResponse) -> Result<()> {
        self.query.output.format.stream(stats, || format!("{}\n\n", frame(stats, None, usize::MAX)))
    }
}

/// A heading, any warnings, and as many services as fit into `rows` lines.
fn frame(stats: &StatsResponse, failure: Option<&Error>, rows: usize) -> String {
    let palette = Palette::for_stdout();
    let line = |tone, text: String| palette.paint(tone, &printable(&text).replace('\n', " "));
    let local = stats.clusters.iter().find(|cluster| cluster.local);
    let heading = format!(
        "{}  {} over {}, seen from {}",
        instant(stats.at),
        pluralize(stats.services.len(), "service"),
        tables::window(stats.window_seconds),
        local.map_or("this cluster", |local| &local.cluster)
    );
    let mut lines = vec![line(Tone::Plain, heading)];
    lines.extend(failure.map(|error| line(Tone::Bad, format!("not up to date: {error}"))));
    lines.extend(tables::warnings(stats).map(|warning| line(Tone::Warning, warning)));
    let room = rows.saturating_sub(lines.len() + 1);
    let total = stats.services.len();
    let shown = if total <= room { total } else { room.saturating_sub(1) };
    lines.push(tables::services(&stats.services[..shown]).paint(palette));
    lines.extend((shown < total).then(|| format!("and {} more", total - shown)));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::stats::ServiceStats;

    #[test]
    fn a_frame_fits_the_window_and_counts_what_it_omits() {
        let service = |number| ServiceStats {
            service: format!("s{number}.shop"),
            cluster: None,
            healthy_endpoints: 1,
            endpoints: 1,
            unreachable: false,
            traffic: Default::default(),
        };
        let services = (0..30).map(service).collect();
        let (clusters, gaps) = Default::default();
        let stats = StatsResponse { at: 0, window_seconds: 10, clusters, services, gaps };
        let text = frame(&stats, Some(&anyhow::anyhow!("one\ntwo")), 10);
        assert_eq!((text.lines().count(), text.lines().last()), (10, Some("and 24 more")));
        assert_eq!(frame(&stats, None, 32).lines().count(), 32);
        assert!(frame(&stats, None, 0).ends_with("and 30 more"));
    }
}
