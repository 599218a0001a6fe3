//! The `causeway` binary: runs the mesh processes and the operator commands.
//!
//! This crate owns the command line, help and output. The processes are implemented in
//! `causeway-gateway` and `causeway-sidecar`, and the operator commands call the gateway's admin
//! API.
//!
//! `args.rs` dispatches to one file per command in `commands/`, or to `demo/`. They share
//! `context.rs` (which cluster), `api/` and `kube/` (how to reach it), `output/` and `error.rs`.

#![forbid(unsafe_code)]

mod api;
mod args;
mod commands;
mod context;
mod demo;
mod error;
mod kube;
mod output;
mod value_parsers;

use clap::Parser;
use std::process::ExitCode;

fn main() -> ExitCode {
    match args::CausewayCli::parse().run() {
        Ok(code) => code,
        Err(error) => output::report_error(&error),
    }
}
