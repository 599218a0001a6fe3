//! `causeway check`: diagnoses problems from this machine and from the gateway, and suggests fixes.
//!
//! Local results use the admin API's [`CheckResult`] type, so both lists can be merged.

mod admin;
mod finding;
mod kubernetes;
mod link_addresses;
mod local;
mod udp;

use super::query::QueryArgs;
use crate::api::AdminClient;
use crate::context::AdminContext;
use crate::output::{self, TextTable};
use anyhow::Result;
use causeway_api::check::WAIT_FILE_CHECK;
use causeway_api::{CheckResult, CheckState};
use finding::CheckBuilder;
use std::path::PathBuf;
use std::process::ExitCode;

const AFTER_HELP: &str = "From this machine, it checks the context, the admin API and its \
    certificate, clocks, releases, socket buffers, and the gateway's UDP port (with a QUIC \
    handshake). The gateway adds its own checks: registry, disk, certificates, gateways, links and \
    sidecars. Each result is ok, warning (works, but degraded) or failed. The exit code is 1 if \
    any check failed.\n\nWith --kube-context, it also checks the Kubernetes cluster: whether \
    Causeway's pods are running, which pods are missing a sidecar, whether new pods get one (with \
    a dry run), which sidecars are failing, and whether Services target ports that their pods \
    have. The UDP handshakes then go to the addresses that gateways advertise to other clusters.\n\
    \nWith --data-dir, it works offline and inspects the files of an unresponsive gateway on this \
    machine: whether a process is using them, whether they are present, readable and intact, and \
    how much space is left. If the gateway is stopped, its whole registry is read and its log is \
    replayed; a registry in use is skipped. Nothing is modified. Run it as the gateway's user or \
    as root.\n\nExamples:\n  causeway check\n  causeway check --context phx\n  causeway check \
    --kube-context phx\n  causeway check --data-dir /var/lib/causeway\n  causeway check -o json | \
    jq '.[] | select(.state != \"ok\")'";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// Inspect the files of a gateway on this machine, even if it is not running
    #[arg(long, value_name = "DIR", conflicts_with_all = ["context", "admin", "credential", "ca"])]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let checks = match &self.data_dir {
            #[cfg(not(target_os = "linux"))]
            Some(_) => return Err(crate::error::linux_only("--data-dir")),
            #[cfg(target_os = "linux")]
            Some(dir) => causeway_gateway::inspect(dir),
            None => crate::output::with_progress("running the checks", || self.run_checks())?,
        };
        self.query.output.show(&checks, |checks| table(checks))?;
        let failed = checks.iter().filter(|check| check.state == CheckState::Failed).count();
        if failed == 0 {
            return Ok(ExitCode::SUCCESS);
        }
        output::note(&format!("# {failed} of {} failed", checks.len()));
        Ok(ExitCode::FAILURE)
    }

    /// Runs all checks for the selected cluster.
    fn run_checks(&self) -> Result<Vec<CheckResult>> {
        let access = || self.query.target.resolve(|name| std::env::var_os(name));
        let Some((context, namespace)) = self.query.target.kubernetes() else {
            return Ok(run_checks(access()?));
        };
        std::thread::scope(|scope| {
            // Run the Kubernetes and gateway checks concurrently.
            let seen = scope.spawn(|| kubernetes::check(context, namespace));
            let gateway_checks = match access() {
                Ok(access) => run_checks(access),
                Err(error) => vec![CheckBuilder::new("admin API").failed_with(&error)],
            };
            // Kubernetes results come first, because they explain an unreachable gateway.
            let mut checks = seen.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            checks.extend(gateway_checks);
            Ok(checks)
        })
    }
}

/// Runs the local and gateway checks. Skips those that need the gateway if it does not respond.
fn run_checks(access: AdminContext) -> Vec<CheckResult> {
    let is_forwarded = access.is_forwarded();
    let mut checks = Vec::new();
    if !is_forwarded {
        checks.push(local::check_context(&access));
        #[cfg(target_os = "linux")]
        checks.extend(local::check_buffers());
    }
    let api = match AdminClient::new(access) {
        Ok(api) => api,
        Err(error) => {
            checks.push(CheckBuilder::new("admin API").failed_with(&error));
            return checks;
        }
    };
    let (seen, status) = admin::check(&api);
    checks.extend(seen);
    if let Some(status) = status {
        let of_gateway = api.get::<Vec<CheckResult>>("/v1/check");
        // Such a gateway answers no handshake.
        let is_waiting = of_gateway.iter().flatten().any(|check| check.name == WAIT_FILE_CHECK);
        if !is_waiting {
            match is_forwarded {
                true => checks.push(link_addresses::check(&api, &status)),
                false => checks.extend(udp::check(api.access(), &status)),
            }
        }
        match of_gateway {
            Ok(gateway_checks) => checks.extend(gateway_checks),
            Err(error) => {
                checks.push(CheckBuilder::new("gateway's own checks").failed_with(&error))
            }
        }
    }
    checks
}

/// Renders one row per check, with any cause and fix below it.
fn table(checks: &[CheckResult]) -> String {
    let mut table = TextTable::new(["STATE", "CHECK", "SEEN"]);
    for check in checks {
        table.row([&check.state, &check.name, &check.seen]);
        for (label, text) in [("cause", &check.cause), ("fix", &check.fix)] {
            if let Some(text) = text {
                table.row([&" ", &format!("  {label}"), text]);
            }
        }
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_and_fix_are_printed_below_the_problem() {
        let checks = [
            CheckBuilder::new("context").ok("iad.toml, mode 0600"),
            CheckBuilder::new("clock").failed("1h behind", "no NTP", "start chronyd"),
            CheckBuilder::new("socket buffers").warning("208 KiB", "the default", "raise it"),
        ];
        let expected = "\
STATE    CHECK           SEEN
ok       context         iad.toml, mode 0600
failed   clock           1h behind
           cause         no NTP
           fix           start chronyd
warning  socket buffers  208 KiB
           cause         the default
           fix           raise it";
        assert_eq!(table(&checks), expected);
    }
}
