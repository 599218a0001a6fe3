//! Top-level command line definition and dispatch.

mod command_groups;

pub(crate) use command_groups::with_grouped_help;

use crate::{commands, demo};
use anyhow::Result;
use causeway_runtime::release;
use clap::{CommandFactory, Parser, Subcommand};
use std::process::ExitCode;

const AFTER_HELP: &str = "\
Start with `causeway demo`. `causeway COMMAND --help` shows flags, defaults and examples.

Selecting a cluster:
  --context NAME, else $CAUSEWAY_CONTEXT, else the only existing context
  --admin URL --credential FILE, for a cluster without a context
  --kube-context CONTEXT, for a cluster on Kubernetes

On its first start, `causeway gateway` writes a context to $CAUSEWAY_CONTEXT_DIR, else \
$XDG_CONFIG_HOME/causeway/contexts, else ~/.config/causeway/contexts.

Values:
  durations need a unit: 15s, 10m, 24h
  addresses are IP:PORT, for IPv6 [::]:7443
  services are SERVICE.NAMESPACE, for example payments.shop

Exit codes:
  0 success
  1 failure; the cause and suggested fixes are on standard error
  2 invalid command line";

/// Connects services across clusters into one mesh over QUIC, encrypted end to end.
#[derive(Debug, Parser)]
#[command(name = "causeway", version = release::current(), after_help = AFTER_HELP)]
pub(crate) struct CausewayCli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a gateway: forwards packets, stores the registry and maintains links
    Gateway(Box<commands::gateway::Args>),
    /// Run a sidecar that proxies one workload's traffic
    Sidecar(Box<commands::sidecar::Args>),
    /// Run an ingress that sends clients outside the mesh to services
    Ingress(Box<commands::ingress::Args>),
    /// Manage join tokens for workloads and gateways
    #[command(subcommand)]
    Token(commands::token::Command),
    /// Manage links to other clusters
    #[command(subcommand)]
    Link(commands::link::Command),
    /// Link many clusters with one command each
    #[command(subcommand)]
    Federation(commands::federation::Command),
    /// Back up the cluster's registry to a file
    Backup(commands::backup::BackupArgs),
    /// Create a new gateway's data directory from a backup
    Restore(commands::restore::Args),
    /// Manage the cluster's certificate authority and root rotation
    #[command(subcommand)]
    Ca(commands::ca::Command),
    /// Revoke the certificates of an identity or a single workload
    Revoke(commands::revoke::RevokeArgs),
    /// Accept revoked certificates again
    Reinstate(commands::revoke::ReinstateArgs),
    /// List the revocations of this cluster
    Revocations(commands::revoke::RevocationListArgs),
    /// Export a service to linked clusters
    Export(commands::export::ExportArgs),
    /// Stop exporting a service to linked clusters
    Unexport(commands::export::UnexportArgs),
    /// List exported services and the clusters they are exported to
    Exports(commands::export::ExportListArgs),
    /// Create or update services, access policies, exports and links from files
    Apply(commands::apply::Args),
    /// Show what applying files would change
    Diff(commands::diff::Args),
    /// Print services, access policies, exports and links as documents that can be applied
    Get(commands::get::Args),
    /// Delete services, access policies, exports or links by name or from files
    Delete(commands::delete::Args),
    /// List the changes of documents, with their authors and earlier versions
    History(commands::history::Args),
    /// Restore the versions that documents had before a change
    Undo(commands::undo::Args),
    /// Describe the fields of a document kind
    Explain(commands::explain::Args),
    /// Add a sidecar to the pods in Kubernetes manifests and print the result
    Inject(commands::inject::Args),
    /// Convert the configuration of another mesh
    #[command(subcommand)]
    ImportConfig(commands::import_config::Command),
    /// Test access policies and report dry-run denials
    #[command(subcommand, visible_alias = "authz")]
    Policy(commands::policy::Command),
    /// List services in this cluster and linked clusters
    Services(Box<commands::services::Args>),
    /// List the live workloads of this cluster
    Workloads(commands::workloads::Args),
    /// List, drain or remove the gateways of this cluster
    Gateways(commands::gateways::Args),
    /// Move traffic away from a zone or cluster, or let it return
    Evacuate(commands::evacuate::EvacuateArgs),
    /// List current and recent evacuations
    Evacuations(commands::evacuate::EvacuationListArgs),
    /// List the endpoints of a service, nearest first
    Resolve(commands::resolve::Args),
    /// Manage admin API credentials and their roles
    #[command(subcommand)]
    Credential(commands::credential::Command),
    /// List recent changes and who requested them
    Audit(commands::audit::Args),
    /// Show a summary of the gateway and its cluster
    Status(commands::status::Args),
    /// Run all checks of this machine and the cluster, and suggest fixes
    Check(commands::check::Args),
    /// List what is broken or slow, who is affected and what to do
    Diagnose(commands::diagnose::Args),
    /// Open the dashboard in a browser
    Dashboard(commands::dashboard::Args),
    /// Show the request rate, success rate and latency of services
    Stat(commands::stat::Args),
    /// Show the traffic of services live
    Top(commands::top::Args),
    /// Show requests as they happen
    Tap(commands::tap::Args),
    /// Show who calls whom
    Edges(commands::edges::Args),
    /// Show what workloads call outside the mesh, and propose allow lists
    Egress(commands::egress::Args),
    /// Show the hops from a caller to a service
    TracePath(commands::trace_path::Args),
    /// Change the log filter of running gateways or sidecars
    LogLevel(commands::log_level::Args),
    /// Save the cluster's state for a bug report, without secrets
    SupportBundle(commands::support_bundle::Args),
    /// Run linked clusters on this machine
    Demo(demo::Args),
    /// Print a shell completion script
    Completions(commands::completions::Args),
    /// Write man pages for all commands
    Man(commands::man::Args),
}

impl CausewayCli {
    /// Runs the command. A command that completes but finds a problem returns a non-zero exit code.
    pub(crate) fn run(self) -> Result<ExitCode> {
        match self.command {
            Command::Gateway(args) => return args.run(),
            Command::Sidecar(args) => return args.run(),
            Command::Ingress(args) => return args.run(),
            Command::Token(command) => command.run()?,
            Command::Link(command) => command.run()?,
            Command::Federation(command) => command.run()?,
            Command::Backup(args) => args.run()?,
            Command::Restore(args) => args.run()?,
            Command::Ca(command) => command.run()?,
            Command::Revoke(args) => args.run()?,
            Command::Reinstate(args) => args.run()?,
            Command::Revocations(args) => args.run()?,
            Command::Export(args) => args.run()?,
            Command::Unexport(args) => args.run()?,
            Command::Exports(args) => args.run()?,
            Command::Apply(args) => args.run()?,
            Command::Diff(args) => return Ok(args.run()),
            Command::Get(args) => args.run()?,
            Command::Delete(args) => args.run()?,
            Command::History(args) => args.run()?,
            Command::Undo(args) => args.run()?,
            Command::Explain(args) => args.run()?,
            Command::Inject(args) => args.run()?,
            Command::ImportConfig(command) => return command.run(),
            Command::Policy(command) => return command.run(),
            Command::Services(args) => args.run()?,
            Command::Workloads(args) => args.run()?,
            Command::Gateways(args) => args.run()?,
            Command::Evacuate(args) => args.run()?,
            Command::Evacuations(args) => args.run()?,
            Command::Resolve(args) => args.run()?,
            Command::Credential(command) => command.run()?,
            Command::Audit(args) => args.run()?,
            Command::Status(args) => args.run()?,
            Command::Check(args) => return args.run(),
            Command::Diagnose(args) => return args.run(),
            Command::Dashboard(args) => args.run()?,
            Command::Stat(args) => args.run()?,
            Command::Top(args) => args.run()?,
            Command::Tap(args) => args.run()?,
            Command::Egress(args) => args.run()?,
            Command::Edges(args) => args.run()?,
            Command::TracePath(args) => return args.run(),
            Command::LogLevel(args) => return args.run(),
            Command::SupportBundle(args) => args.run()?,
            Command::Demo(args) => return demo::run(args),
            Command::Completions(args) => args.run(Self::command())?,
            Command::Man(args) => args.run(Self::command())?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests;
