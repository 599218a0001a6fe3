//! The environment of one test: a directory, CLI contexts and CLI commands.

use crate::hosts_file::HostsFile;
use crate::process::{Process, command};
use crate::{Cluster, ClusterBuilder, SOON, SidecarBuilder, binary, wait_for};
use serde_json::Value;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// The timeout for a CLI command.
const COMMAND: Duration = Duration::from_secs(60);

/// The output and exit code of a command.
#[derive(Clone, Debug)]
pub struct CommandOutput {
    /// The command line.
    pub line: String,
    /// Its exit code; `None` if a signal ended it.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl CommandOutput {
    /// Its standard output without the trailing newline. Panics if it failed.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{} failed:\n{}{}", self.line, self.stdout, self.stderr);
        self.stdout.trim_end().to_owned()
    }

    /// Its standard error. Panics unless the command failed without a panic and the error contains
    /// all `parts`.
    #[track_caller]
    pub fn refused(self, parts: &[&str]) -> String {
        assert!(
            matches!(self.code, Some(1 | 2)),
            "{} ended with {:?}:\n{}",
            self.line,
            self.code,
            self.stderr
        );
        assert!(!self.stderr.contains("panicked"), "{}:\n{}", self.line, self.stderr);
        for part in parts {
            assert!(
                self.stderr.contains(part),
                "{}: {part:?} is not in\n{}",
                self.line,
                self.stderr
            );
        }
        // `cargo test -- --show-output` shows the messages that operators see.
        println!("$ {}\n{}", self.line, self.stderr);
        self.stderr
    }
}

/// The directory of one test, in which its processes run. Clones share it, and the last one removes
/// it.
#[derive(Clone, Debug)]
pub struct Mesh {
    dir: Arc<TempDir>,
    commands: Arc<AtomicU32>,
    names: Option<Arc<HostsFile>>,
    /// Replaces the binary under test.
    binary: Option<PathBuf>,
    env: Vec<(String, String)>,
}

impl Mesh {
    /// A mesh without clusters; `name` is the test's.
    pub fn new(name: &str) -> Self {
        let dir = tempfile::Builder::new()
            .prefix(&format!("causeway-{name}-"))
            .tempdir()
            .expect("a temporary folder");
        Self {
            dir: Arc::new(dir),
            commands: Arc::default(),
            names: None,
            binary: None,
            env: Vec::new(),
        }
    }

    /// Like `new`, but gateways advertise host names instead of addresses.
    ///
    /// # Errors
    /// The machine cannot create a mount namespace.
    pub fn with_names(name: &str) -> Result<Self, String> {
        let mut mesh = Self::new(name);
        mesh.names = Some(Arc::new(HostsFile::new(mesh.dir())?));
        Ok(mesh)
    }

    /// A handle to the same mesh that runs commands and processes with another binary.
    #[must_use]
    pub fn with_binary(&self, binary: &Path) -> Self {
        assert!(self.names.is_none(), "a mesh with host names runs only the binary under test");
        Self { binary: Some(binary.to_owned()), ..self.clone() }
    }

    /// A handle to the same mesh whose gateways and sidecars get this environment variable.
    #[must_use]
    pub fn with_env(&self, name: &str, value: &str) -> Self {
        assert!(self.names.is_none(), "a mesh with host names has a fixed environment");
        let mut mesh = self.clone();
        mesh.env.push((name.to_owned(), value.to_owned()));
        mesh
    }

    fn binary(&self) -> &Path {
        self.binary.as_deref().unwrap_or_else(|| binary())
    }

    /// Points `host` at `ip`, in a mesh [with names](Self::with_names).
    pub fn set_name(&self, host: &str, ip: Ipv4Addr) {
        self.names.as_ref().expect("a mesh with host names").set(host, ip);
    }

    /// The flags that make the gateway `name` at `ip` advertise its host name, if it has one.
    pub(crate) fn advertise(&self, name: &str, ip: Ipv4Addr) -> Vec<String> {
        let Some(names) = &self.names else { return Vec::new() };
        let host = format!("{name}.test");
        names.set(&host, ip);
        let audiences = ["cluster", "link"].map(|audience| format!("{audience}={host}:7443"));
        audiences.into_iter().flat_map(|address| ["--advertise".to_owned(), address]).collect()
    }

    /// Its directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The path `name` in its directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    /// Runs `causeway ARGS` to completion. Panics after a minute.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> CommandOutput {
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        let line = format!("causeway {}", args.join(" "));
        let number = self.commands.fetch_add(1, Ordering::Relaxed);
        let paths = ["out", "err"].map(|kind| self.path(&format!("command-{number}.{kind}")));
        let [stdout, stderr] =
            paths.each_ref().map(|path| File::create(path).expect("a file for output"));
        let mut child = command(self.binary(), self.dir(), &args)
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .expect("the binary starts");
        let began = std::time::Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait().expect("a child can be waited for") {
                break status;
            }
            if began.elapsed() > COMMAND {
                child.kill().expect("a child can be killed");
                child.wait().expect("a killed child ends");
                let [stdout, stderr] =
                    paths.map(|path| fs::read_to_string(path).unwrap_or_default());
                panic!("{line} did not end within {COMMAND:?}:\n{stdout}{stderr}");
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        let [stdout, stderr] = paths.map(|path| fs::read_to_string(path).expect("output is text"));
        CommandOutput { line, code: status.code(), stdout, stderr }
    }

    /// Runs `causeway ARGS`, which must succeed, and returns its standard output.
    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        self.run(args).ok()
    }

    /// The output of `causeway ARGS -o json`.
    #[track_caller]
    pub fn json(&self, args: &[&str]) -> Value {
        let all: Vec<&str> = args.iter().copied().chain(["-o", "json"]).collect();
        serde_json::from_str(&self.ok(&all)).expect("the output is JSON")
    }

    /// The gateways listed by the gateway of `context`. Empty if it does not respond.
    #[track_caller]
    pub fn gateways(&self, context: &str) -> Vec<Value> {
        let listed = self.run(&["gateways", "--context", context, "-o", "json"]);
        if listed.code == Some(0) {
            serde_json::from_str(&listed.stdout).expect("the output is JSON")
        } else {
            Vec::new()
        }
    }

    /// Waits until the gateway of `context` reports a leader and `voters - 1` other voters, and
    /// returns the list.
    #[track_caller]
    pub fn wait_voters(&self, context: &str, voters: usize) -> Vec<Value> {
        let what = format!("{context} sees a leader and {} more voters", voters - 1);
        let count =
            |all: &[Value], part: &str| all.iter().filter(|row| row["registry"] == part).count();
        let look = || {
            let all = self.gateways(context);
            (count(&all, "leader") == 1 && count(&all, "voter") == voters - 1).then_some(all)
        };
        wait_for(SOON, &what, look).0
    }

    /// A cluster to be started.
    pub fn cluster(&self, name: &str) -> ClusterBuilder {
        ClusterBuilder::new(self, name)
    }

    /// Clusters `iad` and `phx` with `gateways` gateways each, linked.
    #[track_caller]
    pub fn pair(&self, gateways: usize) -> (Cluster, Cluster) {
        let iad = self.cluster("iad").gateways(gateways).start();
        let phx = self.cluster("phx").gateways(gateways).start();
        self.link(&iad, &phx);
        (iad, phx)
    }

    /// Links two clusters with a token that `a` creates and `b` accepts, and waits until both
    /// report the link as up.
    #[track_caller]
    pub fn link(&self, a: &Cluster, b: &Cluster) {
        let token = self.ok(&["link", "invite", "--for", b.name(), "--context", a.name()]);
        self.ok(&["link", "accept", &token, "--context", b.name()]);
        for (at, to) in [(a, b), (b, a)] {
            wait_for(SOON, &format!("the link of {} to {} is up", at.name(), to.name()), || {
                let link = self.json(&["link", "show", to.name(), "--context", at.name()]);
                (link["state"] == "up").then_some(())
            });
        }
    }

    /// Creates a federation in the first cluster, joins the others with one invitation, and waits
    /// until all links are up.
    #[track_caller]
    pub fn federate(&self, clusters: &[&Cluster]) {
        let first = clusters[0].name();
        let uses = (clusters.len() - 1).to_string();
        self.ok(&["federation", "create", "--context", first]);
        let token = self.ok(&["federation", "invite", "--uses", &uses, "--context", first]);
        for cluster in &clusters[1..] {
            self.ok(&["federation", "join", &token, "--context", cluster.name()]);
        }
        for cluster in clusters {
            wait_for(SOON, &format!("{} is connected to all members", cluster.name()), || {
                let status = self.json(&["status", "--context", cluster.name()]);
                (status["federation"]["connected"] == clusters.len() - 1).then_some(())
            });
        }
    }

    /// Waits until cluster `at` lists `member` of its federation in `state`, and returns that row.
    #[track_caller]
    pub fn wait_member(&self, at: &str, member: &str, state: &str) -> Value {
        wait_for(SOON, &format!("{at} lists {member} as {state}"), || {
            let federation = self.json(&["federation", "list", "--context", at]);
            let mut members = federation["members"].as_array()?.iter();
            members.find(|row| row["cluster"] == member && row["state"] == state).cloned()
        })
        .0
    }

    /// Waits until cluster `at` sees `healthy` endpoints of `service` in cluster `of`, and returns
    /// that offer.
    #[track_caller]
    pub fn wait_offer(&self, at: &str, service: &str, of: &str, healthy: u64) -> Value {
        let what = format!("{at} sees {healthy} healthy endpoints of {service} in {of}");
        wait_for(SOON, &what, || {
            let page = self.json(&["services", service, "--context", at]);
            let offers = page["services"][0]["offers"].as_array().cloned().unwrap_or_default();
            offers.into_iter().find(|offer| offer["cluster"] == of && offer["healthy"] == healthy)
        })
        .0
    }

    /// A sidecar called `name` in `cluster`, to be started.
    pub fn sidecar(&self, cluster: &Cluster, name: &str) -> SidecarBuilder {
        SidecarBuilder::new(self, cluster.name(), name)
    }

    /// The arguments of a gateway that would be the first of cluster `name`, with the data
    /// directory `NAME-data`.
    pub fn gateway_args(&self, name: &str, ip: Ipv4Addr) -> Vec<String> {
        let data = self.path(&format!("{name}-data"));
        let args = [
            ("--cluster", name.to_owned()),
            ("--region", region(name).to_owned()),
            ("--zone", "AD-1".to_owned()),
            ("--data-dir", data.display().to_string()),
            ("--listen", format!("{ip}:7443")),
            ("--admin", format!("{ip}:7444")),
            ("--telemetry", format!("{ip}:7445")),
        ];
        std::iter::once("gateway".to_owned())
            .chain(args.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]))
            .collect()
    }

    /// Starts a process in this mesh's directory.
    pub fn process(&self, name: &str, args: &[String]) -> Process {
        match &self.names {
            Some(names) => Process::start_with_names(self.dir(), name, names.file(), args),
            None => {
                let mut command = command(self.binary(), self.dir(), args);
                command.envs(self.env.iter().cloned());
                Process::spawn(self.dir(), name, command)
            }
        }
    }
}

/// The region in which a cluster of this name runs.
pub(crate) fn region(cluster: &str) -> &'static str {
    match cluster {
        "iad" => "us-ashburn-1",
        "phx" => "us-phoenix-1",
        _ => "eu-frankfurt-1",
    }
}
