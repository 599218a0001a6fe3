//! `--detach`: runs the same sidecar or ingress as a child, and returns once that is ready.

use anyhow::{Context, Result, bail};
use causeway_sidecar::config::SidecarConfig;
use std::process::Command;
use std::time::{Duration, Instant};

/// Below the 90 s that systemd allows for a reload.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) fn run(config: &SidecarConfig) -> Result<()> {
    let (Some(dir), true) = (&config.state_dir, config.handover) else {
        bail!("--detach needs a handover: set state-dir, and do not disable handover");
    };
    let program = std::env::current_exe().context("cannot find this program's file")?;
    let mut child = Command::new(&program)
        .args(std::env::args_os().skip(1).filter(|argument| argument != "--detach"))
        .spawn()
        .with_context(|| format!("cannot start {}", program.display()))?;
    let began = Instant::now();
    while began.elapsed() < READY_TIMEOUT {
        if let Some(status) = child.try_wait()? {
            bail!("the new process has failed ({status}); a running one is not affected");
        }
        // a process owns the lock and offers the next handover once it is ready
        let owner = std::fs::read_to_string(dir.join("lock")).unwrap_or_default();
        if owner.trim().parse() == Ok(child.id()) && dir.join("handover.sock").exists() {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    child.kill()?;
    child.wait()?;
    bail!(
        "the new process was not ready within {READY_TIMEOUT:?}, and was stopped: see its log; a \
         running one is not affected"
    )
}
