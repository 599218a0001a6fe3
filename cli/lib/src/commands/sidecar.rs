//! `causeway sidecar`.

mod capture;
pub(super) mod node_agent;
mod wait;

use super::process_config::{ProcessSettings, SettingArgs, config_error, effective};
use crate::output;
use anyhow::Result;
use causeway_runtime::config::SettingInfo;
use causeway_runtime::{ConfigErrors, Secret};
use causeway_sidecar::config::{SidecarConfig, flag_replaces_key};
use clap::Arg;
use std::path::PathBuf;
use std::process::ExitCode;

const ADDRESS_SYNTAX: &str =
    "IP:PORT, with an IPv6 address in brackets, for example 127.0.0.1:8080 or [::1]:8080";

const AFTER_HELP: &str = "Every flag is also a key in the configuration file, without the leading \
    dashes, and vice versa. Flags take precedence. Keys in tables use a dot: \
    --limits.max-connections is max-connections in [limits]. Only [[health]] has more options than \
    its flag, --health. All errors are reported together, and --check prints every setting with \
    its value.\n\nThe token determines the workload's identity and which services it may serve. \
    With --state-dir, a restart needs no token while the certificate is valid (it is renewed well \
    before it expires). SIGTERM or Ctrl-C drains the sidecar: open connections may finish, new \
    ones go elsewhere. For a hot restart, start the new process while the old one runs, with the \
    same state directory and user. It takes over the listeners, and once it is ready the old \
    process drains and exits.\n\nExamples:\n\
    \x20 causeway sidecar --token-file web.token --overlay 10.0.1.20:0 \\\n\
    \x20     --state-dir /var/lib/causeway-sidecar/web \\\n\
    \x20     --serve payments.shop:80=127.0.0.1:9000 \\\n\
    \x20     --listen 127.0.0.1:8080=orders.shop:80\n\
    \x20 causeway token create | causeway sidecar --token-file /dev/stdin \\\n\
    \x20     --listen 127.0.0.1:8080=orders.shop:80\n\
    \x20 causeway sidecar --join-with kubernetes --pin \"$PIN\" \\\n\
    \x20     --serve payments.shop:80=127.0.0.1:9000\n\
    \x20 causeway sidecar --config /etc/causeway/sidecar-web.toml --check";

#[derive(Debug, clap::Args)]
#[command(
    after_help = AFTER_HELP, args_conflicts_with_subcommands = true,
    subcommand_precedence_over_arg = true
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    /// A TOML configuration file with the same keys as the flags
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The contents of such a file, for containers that have none
    #[arg(long, value_name = "TOML", conflicts_with = "config", hide_short_help = true)]
    config_text: Option<Secret<String>>,
    /// Validate the file and flags, print the effective configuration with secrets masked, and exit
    #[arg(long)]
    check: bool,
    /// Continue in the background, and return when ready; for a hot restart with --state-dir
    #[arg(long, conflicts_with = "check", hide_short_help = true)]
    detach: bool,
    #[command(flatten)]
    settings: SettingArgs<SidecarConfig>,
    /// Disable hot restart: do not take over listeners from a process with the same state
    /// directory, or hand them over to the next
    #[arg(long, help_heading = "Settings", display_order = 0)]
    no_handover: bool,
}

/// Flags check syntax at most. Ranges are validated with the whole configuration, so that all
/// errors are reported together.
impl ProcessSettings for SidecarConfig {
    fn complete_flag(flag: Arg, setting: &SettingInfo) -> Arg {
        let flag = flag.long(&setting.key).hide_short_help(!setting.is_basic);
        if flag_replaces_key(setting) {
            return flag;
        }
        let Some(check) = setting.check_syntax else {
            return flag;
        };
        // The errors of standard types do not describe the format.
        let expected = match setting.value_name {
            "FILE" | "DIR" => return flag.value_parser(clap::value_parser!(PathBuf)),
            "IP:PORT" => Some(ADDRESS_SYNTAX),
            "IP" => Some("an IP address without a port, for example 127.0.0.6 or ::1"),
            "PORT" => Some("a port from 1 to 65535"),
            "N" => setting.expected.as_deref(),
            _ => None,
        };
        let hint = expected.map(|expected| format!("expected {expected}"));
        flag.value_parser(move |text: &str| {
            check(text).map_err(|error| hint.clone().map_or(error, Into::into))
        })
    }
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Init(Box<capture::SidecarInitArgs>),
    Wait(wait::SidecarWaitArgs),
    Cleanup(capture::SidecarCleanupArgs),
}

impl Args {
    pub(crate) fn run(mut self) -> Result<ExitCode> {
        match self.command.take() {
            Some(Command::Init(init)) => return init.run(),
            Some(Command::Wait(wait)) => return wait.run(),
            Some(Command::Cleanup(cleanup)) => return cleanup.run(),
            None => {}
        }
        let check = self.check;
        let detach = self.detach;
        let config = self.load().map_err(|errors| config_error("sidecar", &errors))?;
        if check {
            causeway_sidecar::check_files(&config)
                .map_err(|errors| config_error("sidecar", &errors))?;
            output::print(&effective(&config)?)?;
        } else if detach {
            super::detach::run(&config)?;
        } else {
            causeway_sidecar::run(config, None)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    fn load(self) -> Result<SidecarConfig, ConfigErrors> {
        let flags = self.settings.flags;
        let mut config = match self.config_text {
            Some(text) => SidecarConfig::from_toml("--config-text".as_ref(), text.expose(), flags)?,
            None => SidecarConfig::load(self.config.as_deref(), flags)?,
        };
        config.handover &= !self.no_handover;
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::Settings;
    use clap::Parser;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: Args,
    }

    fn args(line: &str) -> Result<Args, clap::Error> {
        TestCli::try_parse_from(std::iter::once("x").chain(line.split_whitespace()))
            .map(|only| only.args)
    }

    #[test]
    fn flags_become_a_configuration_that_can_be_read_back() {
        let line = "--state-dir /s --overlay 10.0.0.1:0 --serve payments.shop:80=127.0.0.1:9000 \
            --listen 127.0.0.1:8080=orders.shop:80 --health payments.shop=http:/up --no-handover \
            --workload-owner payments-canary --workload-version 1.10 \
            --region r --zone z --drain 1m --log-format json --metrics-naming istio \
            --otlp-endpoint http://c:4318 --trace-sampling 0.5 --access-log-format combined \
            --access-log-sampling failed=1,all=0.1 --access-log-rate 50 --probe-from gateway \
            --telemetry 127.0.0.1:1 --inbound.probes http:80/up --inbound.plaintext dry-run";
        let config = args(line).unwrap().load().unwrap();
        let shown = effective(&config).unwrap();
        let read = SidecarConfig::from_toml("shown".as_ref(), &shown, Default::default()).unwrap();
        assert_eq!(read, config, "{shown}");
    }

    #[test]
    fn every_key_of_the_file_has_a_flag() {
        let defaults = args("--state-dir /s").unwrap().load().unwrap();
        for setting in SidecarConfig::describe() {
            let Some(default) = setting.default else { continue };
            let line = format!("--state-dir /s --{}={default}", setting.key);
            assert_eq!(args(&line).unwrap().load().unwrap(), defaults, "{line}");
        }
        let deferred = args("--state-dir /s --redundancy Orders").expect("not a usage error");
        assert!(deferred.load().is_err());
        let config =
            "--state-dir /s --limits.max-connections 7 --capture-udp false --balance.attempts 2";
        let config = args(config).unwrap().load().unwrap();
        assert_eq!((config.limits.max_connections, config.capture.capture_udp), (7, false));
        let wrong = args("--state-dir /s --limits.max-connections many --dns-ttl 5").unwrap();
        let errors = wrong.load().unwrap_err().to_string();
        assert!(
            errors.contains("limits.max-connections") && errors.contains("dns-ttl"),
            "{errors}"
        );
    }

    #[test]
    fn wrong_flags_are_named_and_a_token_is_not_shown() {
        for (line, part) in [
            ("--serve payments.shop=127.0.0.1:9000", "--serve"),
            ("--listen 8080=orders.shop:80", "--listen"),
            ("--drain 15", "unit"),
        ] {
            let error = args(line).unwrap_err().to_string();
            assert!(error.contains(part), "{line}: {error}");
        }
        let given = args("--token cwj1_s3cret --state-dir /s").unwrap();
        assert!(!format!("{given:?}").contains("s3cret"));
        let errors = given.load().unwrap_err().to_string();
        assert!(!errors.contains("s3cret"), "{errors}");
    }
}
