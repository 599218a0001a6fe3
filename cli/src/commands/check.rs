//! `causeway check`: what this machine and the gateway see, what is wrong with it, and what to do.
//!
//! Each look is one [`CheckResult`], the admin API's own form, so that the gateway's list joins
//! ours.

mod admin;
mod finding;
mod kubernetes;
mod link_addresses;
mod local;
mod udp;

use crate::api::AdminClient;
use crate::context::{AdminContext, ClusterArgs};
use crate::output::{self, OutputArgs, TextTable};
use anyhow::Result;
use causeway_gateway::admin::api::CheckResult;
use finding::CheckBuilder;
use std::path::PathBuf;
use std::process::ExitCode;

const AFTER_HELP: &str = "\
From here it looks at the context, the admin API and its certificate, the clocks, the releases, the socket buffers, and at the \
gateway's UDP port with a QUIC handshake; the gateway adds what it sees: registry, disk, certificates, gateways, links, sidecars. \
A check is ok, a warning (works, but not well), or failed. The exit code is 1 if any failed.

With --kube-context it also looks at the Kubernetes cluster: whether the pods of Causeway run, which pods should have a \
sidecar and have none, by a dry run whether new ones get one, which sidecars do not work, and whether Services lead to ports \
of their pods. \
The UDP handshakes then go to the addresses that the gateways have for other clusters.

With --data-dir it asks nobody, and looks at the files of a gateway on this machine that does not answer: whether a process has \
them, whether they are there, readable and in order, and how much space is left. The registry of a gateway that does not run is read \
to its last entry, and its log is replayed; one that is in use is left alone. It changes nothing. Run it as the gateway's user \
or as root.

Examples:
  causeway check
  causeway check --context phx
  causeway check --kube-context phx
  causeway check --data-dir /var/lib/causeway
  causeway check -o json | jq '.[] | select(.state != \"ok\")'";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// Look at the files of a gateway on this machine, which need not run
    #[arg(long, value_name = "DIR", conflicts_with_all = ["context", "admin", "credential", "ca"])]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let checks = match &self.data_dir {
            Some(dir) => causeway_gateway::disk::inspect(dir),
            None => self.run_checks()?,
        };
        self.output.show(&checks, |checks| table(checks))?;
        let failed = checks.iter().filter(|check| check.state == "failed").count();
        if failed == 0 {
            return Ok(ExitCode::SUCCESS);
        }
        output::note(&format!("# {failed} of {} failed", checks.len()));
        Ok(ExitCode::FAILURE)
    }
}

impl Args {
    /// What is seen of the cluster that is meant.
    fn run_checks(&self) -> Result<Vec<CheckResult>> {
        let access = || self.target.resolve(|name| std::env::var_os(name));
        let Some((context, namespace)) = self.target.kubernetes() else { return Ok(run_checks(access()?)) };
        std::thread::scope(|scope| {
            // neither waits for the other
            let seen = scope.spawn(|| kubernetes::check(context, namespace));
            let gateway_checks = match access() {
                Ok(access) => run_checks(access),
                Err(error) => vec![CheckBuilder::new("admin API").failed_with(&error)],
            };
            // it comes first, since it says why no gateway answers, if none does
            let mut checks = seen.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            checks.extend(gateway_checks);
            Ok(checks)
        })
    }
}

/// Everything that was looked at. What depends on an answer of the gateway is left out when there is none.
fn run_checks(access: AdminContext) -> Vec<CheckResult> {
    let is_forwarded = access.is_forwarded();
    let mut checks = Vec::new();
    if !is_forwarded {
        checks.push(local::check_context(&access));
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
        if is_forwarded {
            checks.push(link_addresses::check(&api, &status));
        } else {
            checks.extend(udp::check(api.access(), &status));
        }
        match api.get::<Vec<CheckResult>>("/v1/check") {
            Ok(gateway_checks) => checks.extend(gateway_checks),
            Err(error) => checks.push(CheckBuilder::new("gateway's own checks").failed_with(&error)),
        }
    }
    checks
}

/// A row for each check; cause and fix, where there are any, below it.
fn table(checks: &[CheckResult]) -> String {
    let mut table = TextTable::new(["STATE", "CHECK", "SEEN"]);
    for check in checks {
        table.row([check.state.clone(), check.name.clone(), check.seen.clone()]);
        for (label, text) in [("cause", &check.cause), ("fix", &check.fix)] {
            if let Some(text) = text {
                table.row([" ".to_owned(), format!("  {label}"), text.clone()]);
            }
        }
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_and_fix_stand_below_what_is_wrong() {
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
