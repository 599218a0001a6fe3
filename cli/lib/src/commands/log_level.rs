//! `causeway log-level`: changes the log filter of running processes for a while.

use super::query::QueryArgs;
use super::traffic::seconds_in;
use crate::api::AdminRequest;
use crate::output::{self, duration, printable, with_progress};
use anyhow::Result;
use causeway_api::sidecars::{LogLevelRequest, LogLevelResponse};
use causeway_api::text::join_limited;
use causeway_runtime::logs::{LogError, check_filter};
use std::process::ExitCode;

/// Processes that are named before the rest are only counted.
const MAX_LISTED_PROCESSES: usize = 10;

const AFTER_HELP: &str = "The configured filter applies again after --duration, or when the \
    process restarts. The exit code is 1 if a process could not be told.\n\nExamples:\n  causeway \
    log-level payments.shop debug\n  causeway log-level gateways info,causeway_store=debug \
    --duration 1h\n  causeway log-level payments.shop --reset";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// `gateways`, a gateway's name or node ID, a workload ID, or a service for all its sidecars
    #[arg(value_name = "TARGET")]
    processes: String,
    /// A level (error, warn, info, debug or trace), and any TARGET=LEVEL, separated by commas
    #[arg(value_name = "FILTER", required_unless_present = "reset", value_parser = filter)]
    filter: Option<String>,
    /// How long the filter applies, 1s to 24h
    #[arg(
        long, value_name = "DURATION", default_value = "15m", value_parser = seconds_in(1..=86_400)
    )]
    duration: u32,
    /// Restore the configured filter now
    #[arg(long, conflicts_with_all = ["filter", "duration"])]
    reset: bool,
    #[command(flatten)]
    query: QueryArgs,
}

fn filter(text: &str) -> Result<String, LogError> {
    check_filter(text).map(|()| text.to_owned())
}

impl Args {
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let body = LogLevelRequest {
            target: self.processes.clone(),
            filter: self.filter.clone(),
            seconds: Some(self.duration),
        };
        let request = AdminRequest::put("/v1/log-level", &body)?;
        let told: LogLevelResponse =
            with_progress("changing the log filter", || self.query.api()?.send(&request))?;
        self.query.output.show(&told, |told| printable(&self.describe(told)))?;
        told.skipped.iter().for_each(|skipped| output::warn(&format!("not changed: {skipped}")));
        let is_complete = told.skipped.is_empty() && !told.processes.is_empty();
        Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn describe(&self, told: &LogLevelResponse) -> String {
        let names = join_limited(&told.processes, MAX_LISTED_PROCESSES, ", ");
        match &self.filter {
            _ if names.is_empty() => format!("no process of {} was changed", self.processes),
            Some(filter) => {
                format!(
                    "the log filter is {filter} for {} on {names}",
                    duration(told.seconds.into())
                )
            }
            None => format!("the configured log filter applies again on {names}"),
        }
    }
}
