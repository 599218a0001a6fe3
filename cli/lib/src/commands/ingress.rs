//! `causeway ingress`.

use super::process_config::{ProcessSettings, SettingArgs, config_error, effective};
use crate::output;
use anyhow::Result;
use causeway_runtime::config::SettingInfo;
use causeway_sidecar::config::{IngressConfig, IngressSettings, SidecarConfig};
use clap::Arg;
use std::path::PathBuf;
use std::process::ExitCode;

/// The flags of a sidecar that the help repeats.
const COMMON_FLAGS: [&str; 7] =
    ["token", "token-file", "state-dir", "overlay", "telemetry", "drain", "log"];

const AFTER_HELP: &str = "Requests go to the nearest healthy endpoint in this or a linked cluster. \
    The service's routes and access policies apply, with the ingress as the caller. An ingress \
    takes all settings of `causeway sidecar`, and drains and restarts like one.\n\nExamples:\n\
    \x20 causeway ingress --token-file ingress.token --http 0.0.0.0:8080=web.shop:80\n\
    \x20 causeway ingress --token-file ingress.token --certificate tls.crt,tls.key \\\n\
    \x20     --https shop.example.com@0.0.0.0:8443=web.shop:80";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// A TOML configuration file with the same keys as the flags
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate the settings and certificates, print the effective configuration, and exit
    #[arg(long)]
    check: bool,
    /// Continue in the background, and return when ready; for a hot restart with --state-dir
    #[arg(long, conflicts_with = "check", hide_short_help = true)]
    detach: bool,
    #[command(flatten)]
    settings: SettingArgs<IngressConfig>,
}

impl ProcessSettings for IngressConfig {
    fn complete_flag(flag: Arg, setting: &SettingInfo) -> Arg {
        let is_shown = setting.heading == Some(IngressSettings::HEADING)
            || COMMON_FLAGS.contains(&setting.key.as_str());
        SidecarConfig::complete_flag(flag, setting).hide(!is_shown)
    }
}

impl Args {
    pub(crate) fn run(self) -> Result<ExitCode> {
        let invalid = |errors| config_error("ingress", &errors);
        let config =
            IngressConfig::load(self.config.as_deref(), self.settings.flags).map_err(invalid)?;
        if self.check {
            causeway_sidecar::check_files(&config.sidecar).map_err(invalid)?;
            causeway_sidecar::check_certificates(&config.ingress)?;
            output::print(&effective(&config)?)?;
        } else if self.detach {
            super::detach::run(&config.sidecar)?;
        } else {
            causeway_sidecar::run(config.sidecar, Some(config.ingress))?;
        }
        Ok(ExitCode::SUCCESS)
    }
}
