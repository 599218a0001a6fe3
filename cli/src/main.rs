//! The `causeway` command: every process of the mesh, and the verbs by which operators run one.
//!
//! This crate owns the command line, its help and its output. The processes are their crates' (`causeway-gateway`,
//! `causeway-sidecar`); what a verb does is the gateway's admin API's.

#![forbid(unsafe_code)]

mod api;
mod args;
#[cfg(test)]
mod arguments;
mod commands;
mod completions;
mod context;
mod demo;
mod error_report;
mod failure;
mod kube;
mod output;
mod process;
mod value_parsers;

use clap::Parser;
use std::process::ExitCode;

fn main() -> ExitCode {
    match args::CausewayCli::parse().run() {
        Ok(code) => code,
        Err(error) => error_report::report(&error),
    }
}
