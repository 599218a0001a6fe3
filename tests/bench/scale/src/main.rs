//! Registry scale benchmarks: the cost of services, workloads and sessions, sync time, propagation
//! delay and write throughput.
//!
//! Each scenario runs in its own process, so it does not measure what another left behind. Gateways
//! and sidecars are the real binary, started by `causeway-test-mesh`. Peers that are needed by the
//! thousand are simulated here, with the real protocols and transport.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a panic ends only the scenario, and shows where it failed"
)]

mod args;
mod election;
mod fake_cluster;
mod imports;
mod latencies;
mod memory;
mod mesh;
mod operator;
mod process;
mod results;
mod services;
mod sidecars;
mod simulated;
mod visibility;
mod workloads;
mod writes;

use args::{Args, Scenario};
use clap::Parser;
use results::Figures;
use std::process::{Command, ExitCode};

/// Saves the simulation page faults and TLB misses. Gateways do not inherit it.
const HUGE_PAGES: &str =
    "glibc.malloc.hugetlb=1:glibc.malloc.arena_max=1:glibc.malloc.top_pad=67108864";

fn main() -> ExitCode {
    let args = Args::parse();
    match args.inside {
        Some(scenario) => inside(&args, scenario),
        None => outside(&args),
    }
}

/// Runs one scenario in this process.
fn inside(args: &Args, scenario: Scenario) -> ExitCode {
    let mut figures = Figures::of(scenario.name());
    match scenario {
        Scenario::Imports => imports::run(args, &mut figures),
        Scenario::Gateway => mesh::run(args, &mut figures),
        Scenario::Workloads => workloads::run(args, &mut figures),
        Scenario::Sidecars => sidecars::run(args, &mut figures),
        Scenario::Visibility => visibility::run(args, &mut figures),
        Scenario::Writes => writes::run(args, &mut figures),
        Scenario::Election => election::run(args, &mut figures),
    }
    figures.write(args.json.as_deref().expect("an inner run is given a file"));
    ExitCode::SUCCESS
}

/// Runs each scenario in turn in its own process, and prints the results.
fn outside(args: &Args) -> ExitCode {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut all = Figures::default();
    let mut failed = Vec::new();
    for scenario in args.scenarios() {
        eprintln!("== {}", scenario.name());
        let file = folder.path().join(scenario.name());
        let own = std::env::current_exe().expect("the path of this executable");
        let mut command = Command::new(own);
        command
            .args(args.again(scenario, &file))
            .env("CAUSEWAY_BIN", args.causeway())
            .env("CAUSEWAY_VOTERS", "1");
        if matches!(scenario, Scenario::Sidecars) {
            command.env("GLIBC_TUNABLES", HUGE_PAGES);
        }
        let status = command.status().expect("this executable starts again");
        match Figures::read(&file) {
            Some(figures) if status.success() => all.extend(figures),
            _ => failed.push(format!("scenario {} failed: {status}", scenario.name())),
        }
    }
    println!("{}", all.table());
    if let Some(file) = &args.json {
        all.write(file);
    }
    failed.iter().for_each(|failure| eprintln!("{failure}"));
    let missed = all.missed();
    missed.iter().for_each(|figure| eprintln!("missed: {figure}"));
    let well = failed.is_empty() && (missed.is_empty() || !args.check);
    if well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
