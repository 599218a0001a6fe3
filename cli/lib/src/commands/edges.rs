//! `causeway edges`: who calls whom.

use super::query::QueryArgs;
use super::traffic::{self, TrafficFilter, tables};
use crate::api::LiveClient;
use crate::output::{self, OutputFormat, Palette, with_progress};
use anyhow::Result;
use causeway_api::stats::EdgesResponse;
use causeway_model::ServiceName;

const AFTER_HELP: &str = "Lists the calls from, to and within this cluster. CALLER is the identity \
    in the caller's certificate, as ACCOUNT.NAMESPACE. FROM and TO are clusters. The other columns \
    are those of `causeway stat`.\n\nExamples:\n  causeway edges\n  causeway edges payments.shop \
    --window 1h";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// Only calls to or by this service
    #[arg(value_name = "SERVICE")]
    service: Option<ServiceName>,
    #[command(flatten)]
    filter: TrafficFilter,
    /// The time that the figures cover, 2s to 1h
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = traffic::window)]
    window: u32,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let api = LiveClient::for_target(&self.query.target)?;
        let service = self.service.as_ref().map(ToString::to_string);
        let request = self.filter.request("/v1/edges", self.window);
        let request = request.query("service", service.as_deref());
        let found: EdgesResponse = with_progress("collecting statistics", || api.get(&request))?;
        self.query
            .output
            .show(&found, |found| tables::edges(&found.edges).paint(Palette::for_stdout()))?;
        found.gaps.iter().for_each(|gap| output::warn(gap));
        if found.edges.is_empty() {
            self.filter.warn_of_unknown_namespace(&api);
        }
        if self.query.output.format == OutputFormat::Table {
            let what = if found.edges.is_empty() { "no calls in" } else { "over" };
            output::note(&format!("# {what} {}", tables::window(found.window_seconds)));
        }
        Ok(())
    }
}
