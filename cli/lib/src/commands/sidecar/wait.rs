//! `causeway sidecar wait`: delays an application's start until its sidecar is listening.

use crate::error::CliError;
use anyhow::Result;
use causeway_runtime::config::ConfigDuration;
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

const AFTER_HELP: &str = "Once this returns, the sidecar accepts the application's traffic and \
    holds mesh traffic until it can be delivered. It may not have joined the mesh yet: check \
    /ready on the --telemetry address for that.\n\nExamples:\n  causeway sidecar wait --telemetry \
    127.0.0.1:7446";

/// Wait until the sidecar has opened its ports
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(super) struct SidecarWaitArgs {
    /// The sidecar's telemetry address, which is the last port it opens
    #[arg(long, value_name = "IP:PORT")]
    telemetry: SocketAddr,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    within: ConfigDuration,
}

impl SidecarWaitArgs {
    pub(super) fn run(&self) -> Result<ExitCode> {
        let deadline = Instant::now() + self.within.get();
        loop {
            match TcpStream::connect_timeout(&self.telemetry, Duration::from_secs(1)) {
                Ok(_) => return Ok(ExitCode::SUCCESS),
                Err(error) if Instant::now() > deadline => {
                    let what = format!(
                        "no sidecar responded at {} within {}",
                        self.telemetry, self.within
                    );
                    return Err(CliError::new("sidecar-absent", what)
                        .cause(error.to_string())
                        .into());
                }
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }
}
