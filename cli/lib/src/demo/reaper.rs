//! Helper process that kills the demo's children if the demo itself is killed.
//!
//! The demo registers and unregisters processes on the helper's standard input (`+PID`, `-PID`).
//! That pipe closes however the demo exits. The helper then sends SIGKILL to every process still
//! registered.

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The demo's handle to the reaper process.
#[derive(Debug)]
pub(super) struct ProcessReaper {
    process: Child,
}

impl ProcessReaper {
    /// Starts the reaper. `exe` is this executable.
    pub(super) fn start(exe: &Path) -> Result<Self> {
        let mut command = Command::new(exe);
        command
            .args(["demo", "--guardian"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // Use a separate process group so that Ctrl-C does not reach the reaper.
        let process =
            command.process_group(0).spawn().context("cannot start the demo's cleanup process")?;
        Ok(Self { process })
    }

    /// Registers a process to be killed when the demo exits.
    pub(super) fn register(&self, pid: u32) {
        self.send(format_args!("+{pid}\n"));
    }

    /// Unregisters an exited process, whose id may be reused.
    pub(super) fn unregister(&self, pid: u32) {
        self.send(format_args!("-{pid}\n"));
    }

    fn send(&self, line: std::fmt::Arguments<'_>) {
        if let Some(mut input) = self.process.stdin.as_ref() {
            // Without a reaper the demo still stops its processes on a normal exit.
            let _ = input.write_all(line.to_string().as_bytes());
        }
    }
}

impl Drop for ProcessReaper {
    fn drop(&mut self) {
        // This closes its standard input first.
        let _ = self.process.wait();
    }
}

/// Main function of the reaper: waits for the end of input, then kills the registered processes.
pub(super) fn run(input: impl Read) {
    for pid in registered_pids(input) {
        if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// Reads `input` to its end and returns the processes still registered.
fn registered_pids(input: impl Read) -> BTreeSet<u32> {
    let mut pids = BTreeSet::new();
    for line in BufReader::new(input).lines().map_while(Result::ok) {
        // Pid 0 would signal a whole process group.
        let parse = |text: &str| text.parse::<u32>().ok().filter(|pid| *pid > 1);
        if let Some(pid) = line.strip_prefix('+').and_then(parse) {
            pids.insert(pid);
        } else if let Some(pid) = line.strip_prefix('-').and_then(parse) {
            pids.remove(&pid);
        }
    }
    pids
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_registered_processes_remain() {
        let input = "+12\n+13\n-12\n+14\n-99\nnonsense\n+0\n+1\n+-5\n";
        assert_eq!(registered_pids(input.as_bytes()), BTreeSet::from([13, 14]));
    }

    #[test]
    fn a_registered_process_is_killed() {
        let mut sleeper = Command::new("sleep").arg("600").spawn().unwrap();
        run(format!("+{}\n", sleeper.id()).as_bytes());
        assert!(!sleeper.wait().unwrap().success());
    }
}
