//! Runs programs in a namespace, with separate users for the sidecar and applications.

use causeway_test_mesh::{CommandOutput, skip};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

/// How long a program may take.
const LIMIT: Duration = Duration::from_secs(30);
/// The sidecar's UID. Nothing else uses it, and it needs no entry in /etc/passwd.
pub(crate) const SIDECAR: u32 = 64_999;
/// The applications' UID. It is `nobody`, because some programs look up their user name.
pub(crate) const APPLICATION: u32 = 65_534;
/// A user whose traffic may be excluded.
pub(crate) const EXCLUDED: u32 = 64_998;

/// The user and privileges that a program runs with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Account {
    /// For the privileged setup before the sidecar starts.
    Root,
    /// A user without capabilities.
    User(u32),
    /// A user with only CAP_NET_RAW, which UDP capture needs.
    Raw(u32),
}

impl Account {
    /// The command prefix that runs a program as this account in namespace `name`, with
    /// /etc/netns/NAME overlaid on /etc.
    pub(crate) fn prefix(self, name: &str) -> String {
        let privilege = |uid: u32, capability: &str| {
            format!(
                "setpriv --reuid={uid} --regid={uid} --clear-groups --inh-caps=-all{capability} \
                 --ambient-caps=-all{capability} --pdeathsig KILL -- "
            )
        };
        let privilege = match self {
            Self::Root => String::new(),
            Self::User(uid) => privilege(uid, ""),
            Self::Raw(uid) => privilege(uid, ",+net_raw"),
        };
        format!("ip netns exec {name} {privilege}")
    }
}

/// Runs the shell command `line` in namespace `name` to completion, with a timeout.
#[track_caller]
pub(crate) fn run(name: &str, account: Account, line: &str) -> CommandOutput {
    let prefix = account.prefix(name);
    let output = Command::new("timeout")
        .args(["--kill-after=1", &LIMIT.as_secs().to_string()])
        .args(prefix.split_whitespace())
        .args(["sh", "-c", line])
        .output()
        .expect("timeout is there, as sh is");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let stdout = text(output.stdout);
    let stderr = text(output.stderr);
    CommandOutput { line: line.to_owned(), code: output.status.code(), stdout, stderr }
}

/// Runs the program and arguments in `line`, which must succeed, and returns its lines of output.
/// The timeout applies to each line, so a slow program passes and a stalled one fails.
#[track_caller]
pub(crate) fn run_while_it_prints(name: &str, account: Account, line: &str) -> Vec<String> {
    let mut child = Command::new("sh")
        .args(["-c", &format!("exec {}{line}", account.prefix(name))])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .expect("sh is there");
    let output = BufReader::new(child.stdout.take().expect("it is piped"));
    let (sender, printed) = sync_channel(64);
    std::thread::spawn(move || {
        output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    let mut lines = Vec::new();
    let is_stalled = loop {
        match printed.recv_timeout(LIMIT) {
            Ok(line) => lines.push(line),
            Err(end) => break end == RecvTimeoutError::Timeout,
        }
    };
    if is_stalled {
        child.kill().expect("a child can be killed");
    }
    let status = child.wait().expect("a child can be waited for");
    assert!(!is_stalled, "{line} printed nothing for {LIMIT:?} after {} lines", lines.len());
    assert!(status.success(), "{line} ended with {status} after {:?}", lines.last());
    lines
}

/// Whether `program` is installed. If not, reports that `part` is skipped.
pub(crate) fn has(program: &str, part: &str) -> bool {
    let found = Command::new("sh").args(["-c", &format!("command -v {program}")]).output();
    let there = found.is_ok_and(|output| output.status.success());
    if !there {
        skip(part, &format!("there is no {program}"));
    }
    there
}
