//! A process under test, with its log. It is killed on drop.

use crate::child_lifetime::kill_with_parent;
use crate::hosts_file::ENTER;
use crate::{SOON, binary, wait_for};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// How much of a log is shown when a test fails, in lines.
const TAIL: usize = 40;

/// A running `causeway` process. It is killed when this is dropped, and its log's tail is printed
/// if the test failed.
#[derive(Debug)]
pub struct Process {
    name: String,
    log: PathBuf,
    child: Child,
    exited: Option<ExitStatus>,
}

/// The command `PROGRAM ARGS` with an isolated environment below `home`.
pub(crate) fn command(program: &Path, home: &Path, args: &[String]) -> Command {
    own_environment(Command::new(program), home, args)
}

fn own_environment(mut command: Command, home: &Path, args: &[String]) -> Command {
    command
        .args(args)
        .env_clear()
        .env("HOME", home)
        .env("CAUSEWAY_CONTEXT_DIR", home.join("contexts"))
        .env("RUST_BACKTRACE", "1")
        .stdin(Stdio::null());
    kill_with_parent(&mut command);
    command
}

impl Process {
    /// Starts `causeway ARGS` and appends its output to `NAME.log` in `home`.
    pub fn start(home: &Path, name: &str, args: &[String]) -> Self {
        Self::spawn(home, name, command(binary(), home, args))
    }

    /// Starts `causeway ARGS` with a descriptor limit in `ulimit` syntax, such as `-Sn 256`.
    pub fn start_limited(home: &Path, name: &str, limit: &str, args: &[String]) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("ulimit {limit}; exec \"$0\" \"$@\"")]).arg(binary());
        Self::spawn(home, name, own_environment(shell, home, args))
    }

    /// Starts `causeway ARGS` with the file `hosts` mounted over `/etc/hosts`.
    pub(crate) fn start_with_names(home: &Path, name: &str, hosts: &Path, args: &[String]) -> Self {
        let mut shell = Command::new("unshare");
        shell.args(["-m", "sh", "-ec", ENTER]).arg(hosts).arg(binary());
        Self::spawn(home, name, own_environment(shell, home, args))
    }

    /// Starts the shell command `line`, in which `causeway` is the binary under test. Output is
    /// logged as for [`start`](Self::start).
    pub fn shell(home: &Path, name: &str, line: &str) -> Self {
        let folders =
            [binary().parent().expect("the binary lies in a folder").as_os_str().to_owned()];
        let usual = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(
            folders.into_iter().map(Into::into).chain(std::env::split_paths(&usual)),
        );
        let mut command = Command::new("sh");
        command
            .args(["-ec", line])
            .current_dir(home)
            .env("HOME", home)
            .env("CAUSEWAY_CONTEXT_DIR", home.join("contexts"))
            .env("PATH", path.expect("folders without a colon"))
            .stdin(Stdio::null());
        kill_with_parent(&mut command);
        Self::spawn(home, name, command)
    }

    pub(crate) fn spawn(home: &Path, name: &str, mut command: Command) -> Self {
        let log = home.join(format!("{name}.log"));
        let file = OpenOptions::new().append(true).create(true).open(&log).expect("a log file");
        command.stdout(file.try_clone().expect("a second handle")).stderr(file);
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {:?}: {error}", command.get_program()));
        Self { name: name.to_owned(), log, child, exited: None }
    }

    /// Its name in logs.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to its process group.
    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw).expect("a process id");
        kill_process_group(pid, signal).expect("a child that was not waited for takes signals");
    }

    /// Sends SIGKILL and waits for it to exit.
    pub fn kill(&mut self) {
        if self.exit().is_none() {
            self.signal(Signal::KILL);
            self.exited = Some(self.child.wait().expect("a child can be waited for"));
        }
    }

    /// Sends SIGTERM and waits for it to exit. Panics after `limit`.
    pub fn terminate(&mut self, limit: Duration) -> ExitStatus {
        if self.exit().is_none() {
            self.signal(Signal::TERM);
        }
        self.wait_exit(limit)
    }

    /// Its exit status, if it has exited.
    pub fn exit(&mut self) -> Option<ExitStatus> {
        if self.exited.is_none() {
            self.exited = self.child.try_wait().expect("a child can be waited for");
        }
        self.exited
    }

    /// Waits for it to exit on its own. Panics after `limit`.
    pub fn wait_exit(&mut self, limit: Duration) -> ExitStatus {
        let what = format!("{} ends", self.name);
        wait_for(limit, &what, || self.exit()).0
    }

    /// Panics if it is not running.
    #[track_caller]
    pub fn assert_running(&mut self) {
        let exit = self.exit();
        assert!(exit.is_none(), "{} has ended: {exit:?}\n{}", self.name, self.tail());
    }

    /// Its log so far, across restarts.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).expect("the log can be read")).into_owned()
    }

    /// The JSON records in its log. Other lines are skipped.
    pub fn records(&self) -> Vec<Value> {
        self.log()
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .filter(Value::is_object)
            .collect()
    }

    /// The access log, with one record per proxied or refused connection.
    pub fn access(&self) -> Vec<Value> {
        self.records().into_iter().filter(|record| record["target"] == "access").collect()
    }

    /// Waits for an access record that satisfies `wanted`, and returns it.
    #[track_caller]
    pub fn wait_access(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let what = format!("{} logs {what}", self.name);
        wait_for(SOON, &what, || self.access().into_iter().find(|record| wanted(record))).0
    }

    /// Waits until the log contains `text`.
    #[track_caller]
    pub fn wait_log(&self, text: &str) {
        let what = format!("{} logs {text:?}", self.name);
        wait_for(SOON, &what, || self.log().contains(text).then_some(()));
    }

    /// Its resident memory, in bytes.
    pub fn resident(&self) -> u64 {
        self.memory("status", "VmRSS:")
    }

    /// The most resident memory that it ever had, in bytes.
    pub fn peak_resident(&self) -> u64 {
        self.memory("status", "VmHWM:")
    }

    /// Its PSS without files, whose share depends on other processes, in bytes.
    pub fn anonymous_pss(&self) -> u64 {
        self.memory("smaps_rollup", "Pss_Anon:")
    }

    fn memory(&self, file: &str, field: &str) -> u64 {
        let text =
            fs::read_to_string(format!("/proc/{}/{file}", self.pid())).expect("a running process");
        let line = text.lines().find_map(|line| line.strip_prefix(field)).expect(field);
        let kib: u64 = line.trim().trim_end_matches(" kB").trim().parse().expect("a number of kB");
        kib << 10
    }

    /// The most recent access records of failed connections.
    fn failures(&self) -> String {
        let records: Vec<String> = self
            .access()
            .iter()
            .filter(|entry| entry["reason"] != "done")
            .map(Value::to_string)
            .collect();
        records[records.len().saturating_sub(TAIL)..].join("\n")
    }

    /// The end of its log.
    pub fn tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let exit = self.child.try_wait().ok().flatten();
            // A log that was already deleted must not hide the failure.
            let said = if self.log.exists() {
                format!("{}\n{}", self.failures(), self.tail())
            } else {
                "(its log is gone)".to_owned()
            };
            eprintln!("---- {} (pid {}, {exit:?}) ----\n{said}", self.name, self.pid());
        }
        self.kill();
        // A process survives the panic of a task, so only its log shows it.
        if !std::thread::panicking() && self.log.is_file() {
            let log = self.log();
            if let Some((_, panic)) = log.split_once("panicked at") {
                panic!("{} panicked at{panic:.2000}", self.name);
            }
        }
    }
}
