//! `causeway sidecar init` and `cleanup`: privileged setup and removal of traffic capture.
//!
//! `causeway-capture` interprets the flags and installs the rules.

use super::node_agent;
use crate::error::CliError;
use crate::output::{self, TextTable};
use anyhow::Result;
use causeway_capture::config::{CaptureMethod, vip_range_conflict};
use causeway_capture::{
    CaptureChanges, CaptureConfig, CaptureError, CaptureFinding, CaptureMode, CaptureOptions,
    CapturePlan, LocalHost,
};
use causeway_runtime::ConfigErrors;
use clap::error::ErrorKind;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

const INIT_HELP: &str = "With --capture redirect, nftables rules redirect TCP, DNS and UDP to \
    virtual addresses to the sidecar's loopback ports, transparently to the application. Traffic \
    from the sidecar's own user or group is exempt, so run it under a dedicated one.\n\nWith \
    --capture vip, virtual addresses (--vip-range, fd9c:43a6:77c1::/48) become local addresses on \
    which the sidecar listens. The application needs a resolver that returns them.\n\nWith \
    --capture listen, no setup is needed.\n\n\
    This command changes the \
    current network namespace and needs CAP_NET_ADMIN there. It is safe to run again, also with \
    different flags: anything no longer needed is removed. Virtual addresses are always captured \
    regardless of exclusions, since they are not routable elsewhere. Established connections are \
    not affected.\n\nExamples:\n  causeway sidecar init --capture redirect --gid \
    causeway-sidecar\n  causeway sidecar init --capture redirect --uid 1337 --exclude-cidr \
    10.0.0.0/8\n  causeway sidecar init --capture redirect --uid 1337 --print\n  causeway sidecar \
    init --capture redirect --inbound refuse --served-port 8080\n  causeway sidecar init --capture \
    vip --unprivileged-ports\n  causeway sidecar init --capture vip --resolv-conf /etc/resolv.conf \
    \\\n      --dns 127.0.0.1 --unprivileged-ports\n  causeway sidecar init --capture vip --check";

/// Set up traffic capture; run as root before starting the sidecar and the application
#[derive(Debug, clap::Args)]
#[command(after_help = INIT_HELP)]
pub(super) struct SidecarInitArgs {
    /// How traffic is captured: redirect, vip or listen
    #[arg(long, value_name = "MODE")]
    capture: CaptureMode,
    /// List what is installed, missing or left over from other flags; exit with 1 if anything is
    /// missing or left over
    #[arg(long, conflicts_with = "print")]
    check: bool,
    /// Print the rules and commands without running them
    #[arg(long)]
    print: bool,
    /// Leave installed rules as they are, and fail if they are for other flags
    #[arg(long, conflicts_with_all = ["check", "print", "agent"])]
    once: bool,
    /// Delegate the setup to the Kubernetes node agent, so that this pod needs no privileges
    #[arg(
        long, value_name = "IP:PORT", value_parser = node_agent::parse_address,
        conflicts_with_all = ["check", "print"]
    )]
    agent: Option<SocketAddr>,
    /// With --agent: run the sidecar afterwards, with these flags
    #[arg(last = true, value_name = "FLAG", requires = "agent")]
    then: Vec<OsString>,
    #[command(flatten)]
    options: CaptureOptions,
}

const NOTHING_TO_INSTALL: &str =
    "nothing to install: with --capture listen the sidecar needs no privileges";

const CLEANUP_HELP: &str = "Removes the rules, routes and other changes made by `init`, regardless \
    of its flags. Changes made by others since then are kept. It is safe to run again.\n\n\
    Examples:\n  causeway sidecar cleanup\n  causeway sidecar cleanup --print";

/// Remove everything that `causeway sidecar init` installed
#[derive(Debug, clap::Args)]
#[command(after_help = CLEANUP_HELP)]
pub(super) struct SidecarCleanupArgs {
    /// Print the rules and commands without running them
    #[arg(long)]
    print: bool,
}

impl SidecarInitArgs {
    pub(super) fn run(self) -> Result<ExitCode> {
        self.check_kubernetes_networks()?;
        if let Some(agent) = self.agent {
            node_agent::install(agent, self.options.vip_range, &self.then)?;
            return exec_sidecar(&self.then);
        }
        let mode = self.capture;
        let check = self.check;
        let print = self.print;
        let once = self.once;
        let config = self.options.build(mode, &LocalHost).map_err(|errors| usage_error(&errors))?;
        if print {
            let plan = CapturePlan::new(&config);
            output::print(&if plan.is_empty() {
                NOTHING_TO_INSTALL.to_owned()
            } else {
                plan.to_string()
            })?;
        } else if check {
            return report(
                &causeway_capture::inspect(&config).map_err(|error| capture_error(&error))?,
            );
        } else {
            let install =
                if once { causeway_capture::install_once } else { causeway_capture::install };
            print_changes(&config, &install(&config).map_err(|error| capture_error(&error))?)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// In a pod, rejects virtual addresses that would hide Services or nodes.
    fn check_kubernetes_networks(&self) -> Result<()> {
        if self.capture == CaptureMode::Listen || self.options.ipv4 == Some(false) {
            return Ok(());
        }
        let api = std::env::var("KUBERNETES_SERVICE_HOST").ok().and_then(|ip| ip.parse().ok());
        let real = api.into_iter().chain(self.agent.map(|agent| agent.ip()));
        let Some(error) = vip_range_conflict(self.options.vip_range, real) else { return Ok(()) };
        Err(usage_error(&ConfigErrors { path: PathBuf::new(), errors: vec![error] }))
    }
}

impl SidecarCleanupArgs {
    pub(super) fn run(&self) -> Result<ExitCode> {
        if self.print {
            output::print(&CapturePlan::removal().to_string())?;
            return Ok(ExitCode::SUCCESS);
        }
        let removed = causeway_capture::remove().map_err(|error| capture_error(&error))?;
        let message = if removed.is_empty() {
            "nothing was installed".to_owned()
        } else {
            lines("removed", &removed)
        };
        output::print(&message)?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Replaces this process with the sidecar. Does nothing if `flags` is empty.
fn exec_sidecar(flags: &[OsString]) -> Result<ExitCode> {
    if flags.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let error = Command::new(std::env::current_exe()?).arg("sidecar").args(flags).exec();
    Err(CliError::new("exec-failed", "cannot start the sidecar").cause(error.to_string()).into())
}

fn print_changes(config: &CaptureConfig, changes: &CaptureChanges) -> Result<()> {
    let message = lines("removed", &changes.removed) + &lines("installed", &changes.installed);
    output::print(if message.is_empty() { NOTHING_TO_INSTALL } else { &message })?;
    if let CaptureMethod::Redirect(redirect) = &config.method {
        output::note(&format!(
            "# captured traffic is refused until the sidecar listens on loopback ports {} and {}",
            redirect.outbound_port, redirect.dns_port
        ));
        if redirect.uids.contains(&0) {
            output::note("# the sidecar runs as root, so traffic from root is not captured");
        }
    }
    Ok(())
}

fn report(findings: &[CaptureFinding]) -> Result<ExitCode> {
    if findings.is_empty() {
        output::print(NOTHING_TO_INSTALL)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = TextTable::new(["STATE", "WHAT"]);
    for finding in findings {
        table.row([&state(finding), &finding.what]);
    }
    output::print(&table.to_string())?;
    let wrong = findings.iter().filter(|finding| finding.wanted != finding.installed).count();
    if wrong == 0 {
        return Ok(ExitCode::SUCCESS);
    }
    output::note(&format!(
        "# {wrong} of {} missing or left over; run the same command without --check to fix this",
        findings.len()
    ));
    Ok(ExitCode::FAILURE)
}

fn state(finding: &CaptureFinding) -> &'static str {
    match (finding.wanted, finding.installed) {
        (true, true) => "installed",
        (true, false) => "missing",
        (false, _) => "left over",
    }
}

fn lines(done: &str, what: &[String]) -> String {
    what.iter().map(|what| format!("{done} {what}\n")).collect()
}

/// Builds a usage error with one line per problem.
fn usage_error(errors: &ConfigErrors) -> anyhow::Error {
    let mistakes: Vec<_> = errors.errors.iter().map(ToString::to_string).collect();
    clap::Command::new("causeway sidecar init")
        .error(ErrorKind::ValueValidation, mistakes.join("\n  "))
        .into()
}

fn capture_error(error: &CaptureError) -> anyhow::Error {
    CliError::new(error.reason(), error.to_string()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_capture::InboundMode;
    use clap::Parser;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        init: SidecarInitArgs,
    }

    fn options(line: &str) -> CaptureOptions {
        let parsed = TestCli::try_parse_from(std::iter::once("x").chain(line.split_whitespace()));
        parsed.unwrap_or_else(|error| panic!("{line}: {error}")).init.options
    }

    #[test]
    fn every_flag_sets_its_option() {
        let line = "--capture redirect --uid 1,2 --uid 3 --gid 4 --exclude-uid 5 --outbound-port 6 \
            --dns-port 7 --include-port 8-9 --exclude-port 10 --include-cidr 11.0.0.0/8,12.0.0.0/8 \
            --exclude-cidr 13.0.0.0/8 --inbound refuse --inbound-from gateway,15.0.0.1 \
            --served-port 14/udp --ipv4 on --ipv6 off --unprivileged-ports --resolv-conf /r --dns \
            127.0.0.1 --capture-udp=false --vip-range 250.0.0.0/8";
        let words = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
        let expected = CaptureOptions {
            uid: words(&["1", "2", "3"]),
            gid: words(&["4"]),
            exclude_uid: words(&["5"]),
            outbound_port: Some("6".into()),
            dns_port: Some("7".into()),
            include_port: words(&["8-9"]),
            exclude_port: words(&["10"]),
            include_cidr: words(&["11.0.0.0/8", "12.0.0.0/8"]),
            exclude_cidr: words(&["13.0.0.0/8"]),
            inbound: Some(InboundMode::Refuse),
            inbound_from: words(&["gateway", "15.0.0.1"]),
            served_port: words(&["14/udp"]),
            capture_udp: Some(false),
            vip_range: "250.0.0.0/8".parse().unwrap(),
            ipv4: Some(true),
            ipv6: Some(false),
            unprivileged_ports: true,
            resolv_conf: Some("/r".into()),
            dns: Some("127.0.0.1".into()),
        };
        assert_eq!(options(line), expected);
        assert_eq!(options("--capture listen"), CaptureOptions::default());
    }

    #[test]
    fn invalid_flags_are_listed_in_one_usage_error() {
        let errors = options("--capture redirect --uid 1 --outbound-port 0 --include-cidr nowhere")
            .build(CaptureMode::Redirect, &LocalHost)
            .unwrap_err();
        let error = usage_error(&errors);
        let usage = error.downcast_ref::<clap::Error>().unwrap();
        assert_eq!(usage.exit_code(), 2);
        let reported = usage.to_string();
        assert!(
            reported.contains("--outbound-port 0: ")
                && reported.contains("\n  --include-cidr nowhere: "),
            "{reported}"
        );
    }
}
