//! Top-level command line definition and dispatch.

use crate::{commands, completions, demo, process};
use anyhow::Result;
use clap::{Parser, Subcommand};
use std::process::ExitCode;

const AFTER_HELP: &str = "Start here:\n  causeway demo             run two linked clusters \
    locally\n  causeway check            diagnose problems and suggest fixes\n  causeway COMMAND \
    --help   show flags, defaults and examples\n\nSelecting a cluster:\n  --context NAME, else \
    $CAUSEWAY_CONTEXT, else the only existing context\n  --admin URL --credential FILE, for a \
    cluster without a context\n  --kube-context CONTEXT, for a cluster on Kubernetes (uses \
    kubectl)\n\nOn its first start, `causeway gateway` writes a context to $CAUSEWAY_CONTEXT_DIR, \
    else $XDG_CONFIG_HOME/causeway/contexts, else ~/.config/causeway/contexts.\n\nValues:\n  \
    durations need a unit: 15s, 10m, 24h\n  addresses are IP:PORT, for IPv6 [::]:7443\n  services \
    are SERVICE.NAMESPACE, for example payments.shop\n\nExit codes:\n  0 success\n  1 failure; the \
    cause and suggested fixes are on standard error\n  2 invalid command line";

/// Connects services across clusters into one mesh over QUIC, encrypted end to end.
#[derive(Debug, Parser)]
#[command(name = "causeway", version, after_help = AFTER_HELP)]
pub(crate) struct CausewayCli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a gateway: forwards packets, stores the registry and maintains links
    Gateway(Box<process::gateway::Args>),
    /// Run a sidecar that proxies one workload's traffic
    Sidecar(Box<process::sidecar::Args>),
    /// Manage join tokens for workloads and gateways
    #[command(subcommand)]
    Token(commands::token::Command),
    /// Manage links to other clusters
    #[command(subcommand)]
    Link(commands::link::Command),
    /// Back up the cluster's registry to a file
    Backup(commands::backup::BackupArgs),
    /// Create a new gateway's data directory from a backup
    Restore(commands::backup::RestoreArgs),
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
    /// List the endpoints of a service, nearest first
    Resolve(commands::resolve::Args),
    /// Manage admin API credentials and their roles
    #[command(subcommand)]
    Credential(commands::credential::Command),
    /// List recent changes and who requested them
    Audit(commands::audit::Args),
    /// Show a summary of the gateway and its cluster
    Status(commands::status::Args),
    /// Diagnose problems and suggest fixes
    Check(commands::check::Args),
    /// Run two linked clusters on this machine
    Demo(demo::Args),
    /// Print a shell completion script
    Completions(completions::Args),
}

impl CausewayCli {
    /// Runs the command. A command that completes but finds a problem returns a non-zero exit code.
    pub(crate) fn run(self) -> Result<ExitCode> {
        match self.command {
            Command::Gateway(args) => args.run(),
            Command::Sidecar(args) => args.run(),
            Command::Token(command) => to_exit_code(command.run()),
            Command::Link(command) => to_exit_code(command.run()),
            Command::Backup(args) => to_exit_code(args.run()),
            Command::Restore(args) => to_exit_code(args.run()),
            Command::Ca(command) => to_exit_code(command.run()),
            Command::Revoke(args) => to_exit_code(args.run()),
            Command::Reinstate(args) => to_exit_code(args.run()),
            Command::Revocations(args) => to_exit_code(args.run()),
            Command::Export(args) => to_exit_code(args.run()),
            Command::Unexport(args) => to_exit_code(args.run()),
            Command::Exports(args) => to_exit_code(args.run()),
            Command::Apply(args) => to_exit_code(args.run()),
            Command::Diff(args) => Ok(args.run()),
            Command::Get(args) => to_exit_code(args.run()),
            Command::Delete(args) => to_exit_code(args.run()),
            Command::Explain(args) => to_exit_code(args.run()),
            Command::Inject(args) => to_exit_code(args.run()),
            Command::ImportConfig(command) => command.run(),
            Command::Policy(command) => command.run(),
            Command::Services(args) => to_exit_code(args.run()),
            Command::Workloads(args) => to_exit_code(args.run()),
            Command::Gateways(args) => to_exit_code(args.run()),
            Command::Resolve(args) => to_exit_code(args.run()),
            Command::Credential(command) => to_exit_code(command.run()),
            Command::Audit(args) => to_exit_code(args.run()),
            Command::Status(args) => to_exit_code(args.run()),
            Command::Check(args) => args.run(),
            Command::Demo(args) => demo::run(args),
            Command::Completions(args) => to_exit_code(args.run()),
        }
    }
}

fn to_exit_code(result: Result<()>) -> Result<ExitCode> {
    result.map(|()| ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::{ARGUMENTS, Argument};
    use clap::CommandFactory;

    /// Commands whose flags are settings of a process, which has files for them, too.
    const PROCESSES: &[&str] = &["gateway", "sidecar", "restore", "demo"];
    /// What arguments are called that take no name of anything in a mesh.
    const VALUES: &[&str] = &[
        "AUDIENCE",
        "CONFIGMAP",
        "CONTEXT",
        "DIR",
        "DOMAIN",
        "DURATION",
        "FILE",
        "FORMAT",
        "GATEWAY",
        "HEALTH",
        "HOST",
        "ID",
        "IMAGE",
        "KEY",
        "METHOD",
        "N",
        "NS",
        "NAME=VALUE",
        "ON|OFF",
        "ORDER",
        "ORIGIN",
        "PATH",
        "PATTERN",
        "PORT",
        "ROLE",
        "ROOT",
        "SHELL",
        "STALE",
        "TIME",
        "TOKEN",
        "URL",
    ];

    #[test]
    fn columns_in_help_fit_into_a_terminal() {
        let mut found = Vec::new();
        leaves(&CausewayCli::command(), "", &mut found);
        for (path, command) in found {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let aligned = |line: &&str| line.trim().contains("  ") && !line.contains('#');
            for line in help.lines().filter(aligned) {
                assert!(
                    line.chars().count() <= 80,
                    "{path}: a narrow terminal breaks this line: {line}"
                );
            }
        }
    }

    #[test]
    fn every_argument_says_whether_it_takes_a_name() {
        let mut found = Vec::new();
        leaves(&CausewayCli::command(), "", &mut found);
        found.extend(
            CausewayCli::command()
                .get_subcommands()
                .map(|sub| (format!("causeway {}", sub.get_name()), sub.clone())),
        );
        for (path, command) in found {
            let path = path.trim_start_matches("causeway ");
            if PROCESSES.contains(&path.split(' ').next().unwrap_or_default()) {
                continue;
            }
            for arg in command.get_arguments().filter(|arg| arg.get_action().takes_values()) {
                let value = arg
                    .get_value_names()
                    .and_then(|names| names.first())
                    .map_or("", |name| name.as_str());
                let id = arg.get_id().as_str();
                let named =
                    ARGUMENTS.iter().any(|(of, known, _)| [path, "*"].contains(of) && *known == id);
                assert!(
                    named != VALUES.contains(&value),
                    "{path} {id} ({value}) needs either a row in ARGUMENTS, which says what it \
                     names, or a value that VALUES has"
                );
            }
        }
    }

    #[test]
    fn every_misspelled_example_is_of_its_command() {
        for (of, id, takes) in ARGUMENTS {
            let Argument::Existing { misspelled, meant } = takes else { continue };
            assert!((*of == "*" || misspelled.starts_with(of)) && !meant.is_empty(), "{of} {id}");
        }
    }

    /// Every command that does something, with the words that lead to it.
    fn leaves(command: &clap::Command, path: &str, found: &mut Vec<(String, clap::Command)>) {
        let path = format!("{path}{}", command.get_name());
        let below: Vec<_> =
            command.get_subcommands().filter(|sub| sub.get_name() != "help").collect();
        if below.is_empty() {
            found.push((path.clone(), command.clone()));
        }
        for sub in below {
            leaves(sub, &format!("{path} "), found);
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        CausewayCli::command().debug_assert();
    }

    #[test]
    fn every_command_teaches_by_example() {
        let mut found = Vec::new();
        leaves(&CausewayCli::command(), "", &mut found);
        assert!(found.len() >= 20, "{}", found.len());
        for (path, mut command) in found {
            let help = command.render_long_help().to_string();
            assert!(help.contains("Example"), "{path} has no example:\n{help}");
            assert!(help.contains(&format!("  {path}")), "{path} does not show itself:\n{help}");
            assert!(command.get_about().is_some(), "{path} does not say what it does");
            for arg in command
                .get_arguments()
                .filter(|arg| arg.get_id() != "help" && arg.get_id() != "version")
            {
                assert!(arg.get_help().is_some(), "{path} {} has no help", arg.get_id());
            }
        }
    }

    /// Every user of a machine sees the command lines of its processes.
    #[test]
    fn no_example_shows_a_token_on_a_command_line() {
        let mut found = vec![("causeway".to_owned(), CausewayCli::command())];
        leaves(&CausewayCli::command(), "", &mut found);
        let help = found.into_iter().map(|(path, mut of)| {
            let text = of.render_long_help().to_string();
            (path, text)
        });
        let readme = ("README.md".to_owned(), include_str!("../../README.md").to_owned());
        let secret = ["--token \"$(", "--join \"$(", "\"$(causeway link invite", "cwj1_", "cwl1_"];
        for (from, text) in help.chain([readme]) {
            for part in secret {
                assert!(!text.contains(part), "{from} has {part}");
            }
        }
    }

    /// An example that is broken across lines cannot be copied.
    #[test]
    fn every_example_fits_a_terminal() {
        let mut found = Vec::new();
        leaves(&CausewayCli::command(), "", &mut found);
        found.push(("causeway".to_owned(), CausewayCli::command()));
        for (path, command) in found {
            let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for line in after.lines().filter(|line| line.starts_with("  causeway")) {
                // what is said about it, after a gap, may be broken
                let example = line.trim_start().split("  ").next().unwrap_or_default();
                assert!(example.len() <= 78, "{path}: {} columns: {line}", example.len());
            }
        }
    }

    #[test]
    fn wrong_input_is_refused_with_the_rule() {
        let refused = |line: &str| match CausewayCli::try_parse_from(line.split(' ')) {
            Ok(_) => panic!("{line} was taken"),
            Err(error) => (error.exit_code(), error.to_string()),
        };
        for (line, part) in [
            ("causeway export Payments", "SERVICE.NAMESPACE"),
            ("causeway token create --service a.b:0", "PORT"),
            ("causeway token create --ttl 15", "unit"),
            ("causeway services --limit 0", "from 1 to 1000"),
            ("causeway link show IAD", "DNS label"),
            ("causeway services -o xml", "table, json, yaml"),
            ("causeway status --admin https://h:1", "--credential"),
            ("causeway status --context a --credential f", "cannot be used with"),
            ("causeway token revoke nonsense", "16 hexadecimal digits"),
        ] {
            let (code, text) = refused(line);
            assert_eq!(code, 2, "{line}");
            assert!(text.contains(part), "{line}: {part} is not in {text}");
        }
    }
}
