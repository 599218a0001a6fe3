//! `causeway gateway`.

use super::process_config::{ProcessSettings, SettingArgs, config_error, effective};
use crate::output;
use anyhow::Result;
use causeway_gateway::config::{GatewaySettings, load};
use causeway_runtime::ConfigErrors;
use causeway_runtime::config::SettingInfo;
use clap::Arg;
use std::path::PathBuf;
use std::process::ExitCode;

const AFTER_HELP: &str = "Every flag is also a key in the configuration file, without the leading \
    dashes. Flags take precedence. All errors are reported together.\n\nThe first start of the \
    first gateway creates the cluster: its trust domain, root certificate, registry, and a CLI \
    context with an operator credential. Additional gateways join with a token. Later starts use \
    the data directory and need no token. SIGTERM or Ctrl-C drains the gateway: packets and \
    control connections move to other gateways, then the process exits. A second signal exits \
    immediately.\n\nOnly the UDP port of --listen must be open to sidecars and linked clusters. \
    The admin API uses TCP and is for operators only.\n\nExamples:\n  causeway gateway --config \
    /etc/causeway/gateway.toml --check\n\n  # the first gateway of a cluster\n  causeway gateway \
    --cluster iad --region us-ashburn-1 --zone AD-1 \\\n      --data-dir /var/lib/causeway \
    --listen 10.0.1.10:7443 \\\n      --admin 10.0.1.10:7444 --defaults 0.3\n\n  \
    # an additional gateway, reached \
    at addresses other than its own\n  causeway gateway --cluster iad --region us-ashburn-1 --zone \
    AD-2 \\\n      --data-dir /var/lib/causeway --listen [::]:7443 \\\n      --advertise \
    cluster=10.0.2.10:7443 --advertise link=gw2.example.org:7443 \\\n      --join-file \
    gateway.token --defaults 0.3\n\n\
    To create a token for an additional gateway: `causeway token create --role \
    gateway > gateway.token`";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// A TOML configuration file with the same keys as the flags
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate the file and flags, print the effective configuration with secrets masked, and exit
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    settings: SettingArgs<GatewaySettings>,
}

/// Flags omit the table of their key. Their values are checked with the whole configuration.
impl ProcessSettings for GatewaySettings {
    fn complete_flag(flag: Arg, SettingInfo { key, .. }: &SettingInfo) -> Arg {
        flag.long(key.rsplit('.').next().unwrap_or(key).to_owned())
    }
}

impl Args {
    pub(crate) fn run(self) -> Result<ExitCode> {
        let config = load(self.config.as_deref(), self.settings.flags)
            .map_err(|errors| config_error("gateway", &errors))?;
        if self.check {
            config.otlp.check_ca_file().map_err(|error| {
                let path = self.config.unwrap_or_default();
                config_error("gateway", &ConfigErrors { path, errors: vec![error] })
            })?;
            output::print(&effective(&config.settings)?)?;
        } else {
            causeway_gateway::run(config)?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: Args,
    }

    fn args(line: &str) -> Args {
        TestCli::parse_from(std::iter::once("x").chain(line.split_whitespace())).args
    }

    const FLAGS: &str = "--cluster iad --name iad-1 --region us-ashburn-1 --zone AD-1 --data-dir \
        /d --listen [::]:7443 --admin 127.0.0.1:7444 --admin-name gw1.example.org --admin-name \
        10.0.0.1:443 --advertise cluster=10.0.0.1:7443 --advertise gw.example.org:7443 \
        --cluster-id 7 --drain 1m --threads 2 --datagram-size 8900 --trust-domain iad.mesh --role \
        gateway --log warn --log-format json --context prod --otlp-endpoint http://127.0.0.1:4318 \
        --otlp-header key=hunter2 --otlp-interval 5s --otlp-protocol grpc";

    #[test]
    fn flags_become_a_configuration_that_can_be_read_back() {
        let config = load(None, args(FLAGS).settings.flags).unwrap();
        let shown = effective(&config.settings).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gateway.toml");
        std::fs::write(&path, &shown).unwrap();
        let again = load(Some(&path), Default::default()).unwrap();
        assert_eq!(effective(&again.settings).unwrap(), shown);
        for line in [
            "advertise = [\"cluster=10.0.0.1:7443\", \"gw.example.org:7443\"]",
            "admin-name = [\"gw1.example.org\", \"10.0.0.1:443\"]",
            "drain = \"1m\"",
            "threads = 2",
            "otlp-protocol = \"grpc\"",
            "otlp-header = [\"key=***\"]",
        ] {
            assert!(shown.contains(line), "{line} is not in\n{shown}");
        }
    }

    #[test]
    fn all_invalid_flags_are_reported_together() {
        let errors = load(None, args("--cluster IAD --listen here --drain soon").settings.flags)
            .unwrap_err();
        let failure = config_error("gateway", &errors);
        for part in ["IAD", "here", "soon", "region", "zone", "data-dir"] {
            assert!(failure.causes.iter().any(|cause| cause.contains(part)), "{part}: {failure:?}");
        }
    }
}
