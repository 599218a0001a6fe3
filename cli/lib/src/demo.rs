//! `causeway demo`: runs linked clusters on this machine. With `--check` it runs an automated tour
//! that tests failover.
//!
//! Everything uses loopback addresses and a temporary directory, and stops with the demo. Gateways,
//! sidecars, tokens, the federation and exports are set up with the regular CLI commands. Only the
//! sample services and the load generators are specific to the demo.

mod apps;
mod child;
mod cluster;
mod description;
mod http_client;
mod instructions;
mod load;
mod mesh;
mod payload;
mod ports;
mod reaper;
mod report;
mod run_command;
mod search;
mod service;
mod stall;
mod topology;
mod tour;
mod traffic;
mod wait;

use crate::error::usage_error;
use crate::error::{CliError, linux_only};
use crate::output::{self, OutputFormat};
use crate::stop_request::CommandSignals;
use crate::value_parsers::integer_in;
use anyhow::{Context, Result};
use mesh::DemoMesh;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use topology::DemoPlan;

/// File descriptors needed by the tour's load, with headroom.
const REQUIRED_OPEN_FILES: u64 = 3000;

const AFTER_HELP: &str = "The demo needs neither root nor a network, and cleans up after itself. \
    Clusters iad and phx run on 127.0.11.* and 127.0.12.*, with payments.shop in phx and \
    orders.shop in iad. The third cluster, fra, runs inventory.shop on 127.0.13.*. With --check, \
    the last line shows the result, and the exit code is 0 on success and 1 \
    otherwise.\n\nExamples:\n  \
    causeway demo                      run two clusters until Ctrl-C\n  \
    causeway demo --check              one-minute tour that kills gateways\n  \
    causeway demo --check --rounds 5   more kills, to measure the median stall\n  causeway demo \
    --gateways 3 --keep\n  causeway demo --clusters 3 --traffic --fault";

/// Arguments of `causeway demo`.
#[derive(Clone, Copy, Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// Run an automated tour, report the results, and exit with 0 or 1
    #[arg(long)]
    check: bool,
    /// Linked clusters, 2 or 3
    #[arg(
        long, value_name = "N", default_value_t = 2, conflicts_with = "check",
        value_parser = integer_in::<u8>(2..=3)
    )]
    clusters: u8,
    /// Add two services, and send steady HTTP requests among all of them
    #[arg(long, conflicts_with = "check")]
    traffic: bool,
    /// Make payments.shop return 500 for 1 request in 10, and take a second for 1 in 100
    #[arg(long, conflicts_with = "check")]
    fault: bool,
    /// With json or yaml, print only the processes and their addresses, once they are ready
    #[arg(
        short = 'o',
        long = "output",
        value_enum,
        value_name = "FORMAT",
        default_value_t,
        conflicts_with = "check",
        hide_possible_values = true
    )]
    format: OutputFormat,
    /// Gateways per cluster, 1 to 5; --check needs at least 2
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = integer_in::<u8>(1..=5))]
    gateways: u8,
    /// How many times the tour kills voters and learners
    #[arg(
        long, value_name = "N", default_value_t = 1, requires = "check",
        value_parser = integer_in::<u8>(1..=100)
    )]
    rounds: u8,
    /// Keep the directory with logs and data on exit
    #[arg(long)]
    keep: bool,
    /// Read process ids from standard input and kill them when it closes (used internally by the
    /// demo)
    #[arg(long, hide = true)]
    guardian: bool,
}

impl Args {
    /// Prints progress, to standard error if standard output is for a script.
    fn say(self, text: &str) -> Result<()> {
        if self.format == OutputFormat::Table {
            return output::print(text);
        }
        output::note(text);
        Ok(())
    }
}

/// Runs the demo until it is interrupted or the tour finishes.
pub(crate) fn run(args: Args) -> Result<ExitCode> {
    let Args { check, gateways, keep, guardian, .. } = args;
    if !cfg!(target_os = "linux") {
        return Err(linux_only("the demo"));
    }
    if guardian {
        reaper::run(std::io::stdin());
        return Ok(ExitCode::SUCCESS);
    }
    if check && gateways < 2 {
        let why = "--check kills a gateway in each cluster: use --gateways 2 or more";
        return Err(usage_error(why));
    }
    if check {
        ensure_open_file_limit()?;
    }
    let dir = tempfile::Builder::new()
        .prefix("causeway-demo-")
        .tempdir()
        .context("cannot create a directory for the demo")?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let outcome = runtime.block_on(demo(dir.path(), args));
    if keep {
        output::note(&format!("logs and data are in {}", dir.keep().display()));
    }
    outcome
}

fn ensure_open_file_limit() -> Result<()> {
    let (soft, hard) =
        causeway_runtime::limits::raise_nofile().context("cannot raise the open file limit")?;
    if soft < REQUIRED_OPEN_FILES {
        let what = format!(
            "the tour needs {REQUIRED_OPEN_FILES} open files, but the limit is {soft} (hard limit \
             {hard})"
        );
        return Err(CliError::new("open_files", what)
            .fix(format!(
                "run `ulimit -n {REQUIRED_OPEN_FILES}`, or ask an administrator to raise the limit"
            ))
            .into());
    }
    Ok(())
}

/// Starts the mesh, runs the session, and always stops the mesh afterwards.
async fn demo(dir: &Path, args: Args) -> Result<ExitCode> {
    let mut signals = CommandSignals::new()?;
    let plan = DemoPlan {
        cluster_count: args.clusters,
        gateways_per_cluster: args.gateways,
        has_traffic: args.traffic,
    };
    let mut mesh = DemoMesh::new(dir.to_owned(), plan)?;
    let result = tokio::select! {
        result = run_session(&mut mesh, args) => result,
        name = signals.next() => {
            output::note(&format!("\n{name}: stopping; repeat to kill immediately"));
            // An interrupted tour counts as a failure.
            Ok(if args.check { ExitCode::FAILURE } else { ExitCode::SUCCESS })
        }
    };
    let start = Instant::now();
    let killed = tokio::select! {
        killed = mesh.stop() => killed,
        _ = signals.next() => return Ok(ExitCode::FAILURE),
    };
    if killed.is_empty() {
        output::note(&format!("all processes exited in {:.1} s", start.elapsed().as_secs_f64()));
        return result;
    }
    let what = format!("{} did not exit on SIGTERM and had to be killed", killed.join(", "));
    let failure = CliError::new("demo_stop", what).cause(mesh.log_tails());
    result.and(Err(failure.into()))
}

async fn run_session(mesh: &mut DemoMesh, args: Args) -> Result<ExitCode> {
    let start = Instant::now();
    let (count, names) =
        if args.clusters == 2 { ("two", "iad and phx") } else { ("three", "iad, phx and fra") };
    args.say(&format!("starting {count} clusters; logs and data in {}", mesh.env.dir.display()))?;
    if let Err(error) = mesh.bring_up().await {
        output::note(&mesh.log_tails());
        return Err(error.context(format!("the {count} clusters failed to start")));
    }
    let took = start.elapsed().as_secs_f64();
    args.say(&format!(
        "ready after {took:.1} s: {names} are linked, requests work in both directions"
    ))?;
    if !args.check {
        return run_until_stopped(mesh, args).await;
    }
    output::print(&format!("\n{}", instructions::process_table(mesh)))?;
    let (passed, summary) = tour::run(mesh, args.rounds).await?;
    output::print(&format!("\n{summary}"))?;
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn run_until_stopped(mesh: &mut DemoMesh, args: Args) -> Result<ExitCode> {
    mesh.add_fallback_gateways()?;
    if args.fault {
        mesh.services.start_fault();
    }
    let _traffic = traffic::start(mesh.plan.calls());
    args.format.stream(&description::describe(mesh), || {
        let processes = instructions::process_table(mesh);
        let commands = instructions::suggested_commands(mesh);
        format!("\n{processes}\n\n{commands}\n\nPress Ctrl-C to stop the demo.")
    })?;
    report_exits(mesh, args).await
}

/// Reports process exits for as long as the demo runs.
async fn report_exits(mesh: &mut DemoMesh, args: Args) -> Result<ExitCode> {
    loop {
        for child in mesh.children() {
            if let Some(status) = child.poll_exit() {
                args.say(&format!("{} exited: {status}", child.name()))?;
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
