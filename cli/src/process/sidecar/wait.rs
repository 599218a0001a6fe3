//! `causeway sidecar wait`: for whoever starts an application after its sidecar.

use crate::failure::CliError;
use anyhow::Result;
use causeway_runtime::config::ConfigDuration;
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// How soon it is looked again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

const AFTER_HELP: &str = "\
From then on, what the application sends is taken, and waits for the mesh where it is for the mesh. Whether the sidecar has joined the \
mesh is another question, which /ready of --telemetry answers.

Examples:
  causeway sidecar wait --telemetry 127.0.0.1:7446";

/// Wait until the sidecar has opened its ports
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(super) struct SidecarWaitArgs {
    /// Where the sidecar serves /ready, which it opens last
    #[arg(long, value_name = "IP:PORT")]
    telemetry: SocketAddr,
    /// For how long at most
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
                    let what = format!("no sidecar answers at {} within {}", self.telemetry, self.within);
                    return Err(CliError::new("sidecar-absent", what).cause(error.to_string()).into());
                }
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }
}
