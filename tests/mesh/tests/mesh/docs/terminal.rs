//! Runs documented commands in a shell, in a directory and on addresses of the test's own.

use super::coverage::loopback_commands;
use super::page::{Command, Page, root};
use causeway_test_mesh::{Mesh, Process, SOON, loopback, skip, wait_for, wait_until};
use std::collections::HashMap;
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

/// The programs that the pages use, besides `causeway` and the core utilities.
const PROGRAMS: [&str; 3] = ["curl", "python3", "flock"];
/// Longer than the 15 s for which a process may drain.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether all `programs` are installed. If not, reports that `test` is skipped.
pub(super) fn has_programs(test: &str, programs: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let exists = |name: &str| std::env::split_paths(&path).any(|dir| dir.join(name).exists());
    let missing = programs.iter().find(|name| !exists(name));
    missing.inspect(|name| skip(&format!("docs::{test}"), &format!("{name} is missing"))).is_none()
}

/// A reader's shell session.
pub(super) struct Terminal {
    /// The background commands, oldest first. Declared before `mesh`, so that they are killed
    /// before their directory is removed.
    jobs: Vec<(String, Process)>,
    /// The finished commands with their output, oldest first.
    history: Vec<(String, String)>,
    /// The replacement for each documented loopback address, so that tests can run in parallel.
    addresses: HashMap<String, Ipv4Addr>,
    started: usize,
    pub(super) mesh: Mesh,
}

impl Terminal {
    /// An empty session, or `None` if `test` is skipped because a program is missing.
    pub(super) fn open(test: &str) -> Option<Self> {
        has_programs(test, &PROGRAMS).then(|| {
            let mesh = Mesh::new("docs");
            std::os::unix::fs::symlink(root().join("deploy"), mesh.path("deploy")).unwrap();
            let addresses = HashMap::new();
            Self { jobs: Vec::new(), history: Vec::new(), addresses, started: 0, mesh }
        })
    }

    /// A session with the clusters that most pages build on.
    pub(super) fn after_getting_started(test: &str) -> Option<Self> {
        let mut terminal = Self::open(test)?;
        terminal.follow("docs/getting-started.md");
        Some(terminal)
    }

    /// Writes the files of a page, then runs its commands.
    pub(super) fn follow(&mut self, path: &str) {
        for (name, content) in Page::read(path).files {
            self.write(&name, &content);
        }
        for command in loopback_commands(path) {
            self.run(&command);
        }
    }

    pub(super) fn write(&self, name: &str, content: &str) {
        std::fs::write(self.mesh.path(name), content).unwrap();
    }

    /// Runs a command. One for which the page shows output is repeated until it prints that,
    /// because changes take effect asynchronously. Any other must succeed the first time.
    pub(super) fn run(&mut self, command: &Command) {
        if let Some(text) = command.text.strip_suffix(" &") {
            self.start(text);
        } else if command.output.is_empty() {
            self.execute(&command.text);
        } else {
            let what = format!("{} prints {:?}", command.text, command.output);
            wait_for(SOON, &what, || {
                let mut process = self.spawn(&command.text);
                let succeeded = process.wait_exit(COMMAND_TIMEOUT).success();
                let output = process.log();
                println!("$ {}\n{output}", command.text);
                let is_shown = |shown: &String| output.lines().any(|line| matches(shown, line));
                let is_expected = succeeded && command.output.iter().all(is_shown);
                is_expected.then(|| self.history.push((command.text.clone(), output)))
            });
        }
    }

    /// Runs `text` once, checks its exit code and returns its output.
    pub(super) fn execute(&mut self, text: &str) -> String {
        let mut process = self.spawn(text);
        let code = process.wait_exit(COMMAND_TIMEOUT).code();
        let output = process.log();
        println!("$ {text}\n{output}");
        assert_eq!(code, Some(i32::from(text.ends_with("# exits 1"))), "{text}\n{output}");
        self.history.push((text.to_owned(), output.clone()));
        output
    }

    /// Starts `text` in the background. If it is a server, waits until it is ready.
    pub(super) fn start(&mut self, text: &str) {
        let process = self.spawn(text);
        // A token may be piped in from another command.
        let server = text.rsplit('|').next().unwrap();
        let flag = |name| server.split_whitespace().skip_while(|word| *word != name).nth(1);
        if server.contains("causeway gateway ") {
            process.wait_log("the gateway is ready");
            let context = flag("--context").or_else(|| flag("--cluster")).unwrap();
            self.mesh.ok(&["status", "--context", context]);
        } else if server.contains("causeway sidecar ") || server.contains("causeway ingress ") {
            process.wait_log("the sidecar is ready");
        } else if server.contains("http.server") {
            let port = server.rsplit(' ').next().unwrap();
            let address = self.localize(&format!("{}:{port}", flag("--bind").unwrap()));
            wait_until(SOON, "the server listens", || TcpStream::connect(&address).is_ok());
        }
        self.jobs.push((text.to_owned(), process));
    }

    /// The latest background command that contains `part`.
    pub(super) fn job(&mut self, part: &str) -> &mut Process {
        &mut self.jobs.iter_mut().rfind(|(text, _)| text.contains(part)).expect(part).1
    }

    /// The output of the latest finished command that contains `part`.
    pub(super) fn output(&self, part: &str) -> &str {
        &self.history.iter().rfind(|(text, _)| text.contains(part)).expect(part).1
    }

    fn spawn(&mut self, text: &str) -> Process {
        self.started += 1;
        let text = self.localize(text);
        Process::shell(self.mesh.dir(), &format!("shell-{}", self.started), &text)
    }

    /// Replaces the documented directory and loopback addresses with this session's.
    fn localize(&mut self, text: &str) -> String {
        let mut localized = String::new();
        let mut rest = text;
        while let Some(start) = rest.find("127.0.") {
            let (before, address) = rest.split_at(start);
            let after = address.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
            let address = address[..address.len() - after.len()].to_owned();
            let own = self.addresses.entry(address).or_insert_with(loopback);
            localized.extend([before, &own.to_string()]);
            rest = after;
        }
        (localized + rest).replace("/tmp/cw", self.mesh.path("cw").to_str().unwrap())
    }
}

/// Whether `line` contains what a page shows, where `...` stands for any text.
fn matches(shown: &str, line: &str) -> bool {
    let mut parts = shown.split(" ... ");
    parts.try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}
