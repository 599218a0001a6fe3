//! The `causeway` binary: runs the mesh processes and the operator commands.
//!
//! This crate owns the command line, help and output. The processes are implemented in
//! `causeway-gateway` and `causeway-sidecar`, and the operator commands call the gateway's admin
//! API.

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
