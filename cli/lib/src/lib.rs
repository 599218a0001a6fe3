//! The commands of `causeway`: those that run the mesh processes, and those for operators.
//!
//! This crate owns the command line, help and output. The processes are implemented in
//! `causeway-gateway` and `causeway-sidecar`, and the operator commands call the gateway's admin
//! API.
//!
//! `args.rs` dispatches to one file per command in `commands/`, or to `demo/`. They share
//! `context.rs` (which cluster), `api/` and `kube/` (how to reach it), `output/` and `error.rs`.

#![forbid(unsafe_code)]
// Other systems leave the code unused that only gateways and sidecars need.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

mod api;
mod args;
mod commands;
mod context;
mod demo;
mod error;
mod kube;
mod output;
mod stop_request;
mod value_parsers;

use args::CausewayCli;
use clap::{CommandFactory, FromArgMatches};
use std::process::ExitCode;

/// Runs the command that the process's arguments name. `release` is what `--version` prints.
pub fn run(release: &'static str) -> ExitCode {
    causeway_runtime::release::set(release);
    causeway_wire::view::VersionInfo::set_release(release);
    match parse_arguments() {
        Ok(cli) => cli.run().unwrap_or_else(|error| output::report_error(&error)),
        Err(usage) => output::report_usage(usage),
    }
}

fn parse_arguments() -> Result<CausewayCli, clap::Error> {
    let mut matches = args::with_grouped_help(CausewayCli::command()).try_get_matches()?;
    kube::note_namespace(&matches);
    CausewayCli::from_arg_matches_mut(&mut matches)
        .map_err(|error| error.format(&mut CausewayCli::command()))
}
