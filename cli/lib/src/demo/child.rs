//! A long-running demo process that can be started, killed and restarted. Its output goes to a log
//! file.

use super::reaper::ProcessReaper;
use super::{http_client, wait};
use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// How much of the end of a log is read to find its last lines.
const LOG_TAIL_BYTES: u64 = 16 * 1024;
/// Time allowed for a process to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(15);

/// Executable and directory shared by all demo processes.
#[derive(Clone, Debug)]
pub(super) struct DemoEnvironment {
    /// Path of this executable.
    pub(super) exe: PathBuf,
    /// The demo's directory.
    pub(super) dir: PathBuf,
}

impl DemoEnvironment {
    /// The directory of CLI contexts.
    pub(super) fn contexts(&self) -> PathBuf {
        self.dir.join("contexts")
    }

    /// A command for this executable that uses the demo's contexts and ignores the user's context
    /// and token.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.exe);
        command.env("CAUSEWAY_CONTEXT_DIR", self.contexts());
        command.env_remove("CAUSEWAY_CONTEXT").env_remove("CAUSEWAY_TOKEN");
        command.stdin(Stdio::null()).process_group(0);
        command
    }
}

/// A restartable child process.
#[derive(Debug)]
pub(super) struct DemoProcess {
    name: String,
    telemetry: SocketAddr,
    log: PathBuf,
    process: Option<Child>,
    reaper: Arc<ProcessReaper>,
}

impl DemoProcess {
    /// Creates the handle without starting the process. `telemetry` serves its readiness endpoint.
    pub(super) fn new(
        name: String,
        telemetry: SocketAddr,
        dir: &Path,
        reaper: Arc<ProcessReaper>,
    ) -> Self {
        let log = dir.join(format!("{name}.log"));
        Self { name, telemetry, log, process: None, reaper }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The process id, if it is running.
    pub(super) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Starts the process, appending its output to the log.
    pub(super) fn start(&mut self, mut command: Command) -> Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(&self.log);
        let unwritable = || format!("cannot write {}", self.log.display());
        let log = log.with_context(unwritable)?;
        let both = log.try_clone().with_context(unwritable)?;
        let process = command.stdout(log).stderr(both).spawn();
        let process = process.with_context(|| format!("cannot start {}", self.name))?;
        self.reaper.register(process.id());
        self.process = Some(process);
        Ok(())
    }

    /// Waits until the process reports ready.
    pub(super) async fn wait_ready(&mut self) -> Result<Duration> {
        let name = self.name.clone();
        let telemetry = self.telemetry;
        let what = format!("{name} is ready (http://{telemetry}/ready)");
        let ((), took) = wait::until(&what, READY_TIMEOUT, async || {
            // Fail early instead of waiting for the timeout.
            if let Some(status) = self.poll_exit() {
                return Err(wait::UnmetCondition::Impossible(format!("{name} exited: {status}")));
            }
            Ok(http_client::text(telemetry, "/ready").await.map(drop)?)
        })
        .await?;
        Ok(took)
    }

    /// Returns the exit status if the process has exited, and marks it as not running.
    pub(super) fn poll_exit(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.try_wait().ok().flatten()?;
        self.mark_exited();
        Some(status)
    }

    /// Sends SIGKILL, so the process cannot shut down gracefully.
    pub(super) fn kill(&mut self) -> Result<()> {
        let Some(process) = self.process.as_mut() else { bail!("{} is not running", self.name) };
        process.kill().with_context(|| format!("cannot kill {}", self.name))?;
        let _ = process.wait();
        self.mark_exited();
        Ok(())
    }

    /// Sends SIGTERM.
    pub(super) fn terminate(&self) {
        if let Some(pid) =
            self.pid().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw)
        {
            let _ = kill_process(pid, Signal::TERM);
        }
    }

    fn mark_exited(&mut self) {
        if let Some(process) = self.process.take() {
            self.reaper.unregister(process.id());
        }
    }

    /// The last lines of the log.
    pub(super) fn log_tail(&self, lines: usize) -> Vec<String> {
        tail(&self.log, lines).unwrap_or_default()
    }
}

impl Drop for DemoProcess {
    fn drop(&mut self) {
        if self.process.is_some() {
            let _ = self.kill();
        }
    }
}

fn tail(path: &Path, lines: usize) -> std::io::Result<Vec<String>> {
    let mut file = File::open(path)?;
    let end = file.metadata()?.len();
    file.seek(SeekFrom::Start(end.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let all: Vec<_> = text.lines().collect();
    Ok(all[all.len().saturating_sub(lines)..].iter().map(ToString::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_the_last_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let text: String = (0..5000).map(|line| format!("line {line}\n")).collect();
        std::fs::write(&path, text).unwrap();
        assert_eq!(tail(&path, 2).unwrap(), ["line 4998", "line 4999"]);
        std::fs::write(&path, "only\n").unwrap();
        assert_eq!(tail(&path, 2).unwrap(), ["only"]);
    }

    #[test]
    fn the_demo_ignores_the_users_context() {
        let place = DemoEnvironment { exe: "/bin/causeway".into(), dir: "/d".into() };
        let command = place.command();
        let envs: Vec<_> = command.get_envs().collect();
        assert!(envs.contains(&("CAUSEWAY_CONTEXT_DIR".as_ref(), Some("/d/contexts".as_ref()))));
        assert!(envs.contains(&("CAUSEWAY_CONTEXT".as_ref(), None)));
        assert!(envs.contains(&("CAUSEWAY_TOKEN".as_ref(), None)));
    }
}
