//! A sidecar process and its listen addresses.

use crate::address::free_port;
use crate::mesh::Mesh;
use crate::{Process, SOON, Scrape, get, loopback, wait_until};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The port of a sidecar's first `--listen` address. Further ones count up from it.
const FIRST_LISTEN: u16 = 8080;

/// A sidecar to be started.
#[derive(Debug)]
pub struct SidecarBuilder {
    mesh: Mesh,
    cluster: String,
    name: String,
    token: Option<String>,
    /// The flags for joining by platform attestation.
    platform: Option<Vec<String>>,
    serve: Vec<(String, SocketAddr)>,
    listen: Vec<String>,
    flags: Vec<String>,
    limit: Option<String>,
}

impl SidecarBuilder {
    pub(crate) fn new(mesh: &Mesh, cluster: &str, name: &str) -> Self {
        Self {
            mesh: mesh.clone(),
            cluster: cluster.to_owned(),
            name: name.to_owned(),
            token: None,
            platform: None,
            serve: Vec::new(),
            listen: Vec::new(),
            flags: Vec::new(),
            limit: None,
        }
    }

    /// Joins with this token. By default, a suitable token is created.
    #[must_use]
    pub fn token(mut self, token: &str) -> Self {
        self.token = Some(token.to_owned());
        self
    }

    /// Joins with the service account token in this file instead of a join token.
    #[must_use]
    pub fn service_account(mut self, token: &Path) -> Self {
        self.platform = Some(vec![format!("--join-with=kubernetes:{}", token.display())]);
        self
    }

    /// Joins with an instance identity of a cloud, such as `oci`, from the metadata service at
    /// `metadata`.
    #[must_use]
    pub fn instance(mut self, cloud: &str, metadata: SocketAddr) -> Self {
        self.platform =
            Some(vec![format!("--join-with={cloud}"), format!("--metadata-service={metadata}")]);
        self
    }

    /// Serves a service port, such as `payments.shop:80`, from an application's address.
    #[must_use]
    pub fn serve(mut self, service: &str, upstream: SocketAddr) -> Self {
        self.serve.push((service.to_owned(), upstream));
        self
    }

    /// Listens for the application's connections to a service port.
    #[must_use]
    pub fn listen(mut self, service: &str) -> Self {
        self.listen.push(service.to_owned());
        self
    }

    /// Adds a flag.
    #[must_use]
    pub fn flag(mut self, flag: &str, value: &str) -> Self {
        self.flags.extend([flag.to_owned(), value.to_owned()]);
        self
    }

    /// Serves DNS at `at`, forwards other names to `upstream`, and accepts captured connections. No
    /// capture rules or routes are installed.
    #[must_use]
    pub fn names(self, at: SocketAddr, upstream: SocketAddr) -> Self {
        let file = self.mesh.path(&format!("{}-{}-names.toml", self.cluster, self.name));
        std::fs::write(&file, "capture-udp = false\n").expect("a configuration");
        self.flag("--config", &file.display().to_string())
            .flag("--capture", "redirect")
            .flag("--outbound-port", &free_port().to_string())
            .flag("--dns-listen", &at.to_string())
            .flag("--dns-upstream", &upstream.to_string())
    }

    /// Sets the descriptor limit in `ulimit` syntax, such as `-Sn 256`. It does not apply to
    /// restarts.
    #[must_use]
    pub fn descriptors(mut self, limit: &str) -> Self {
        self.limit = Some(limit.to_owned());
        self
    }

    /// Creates a join token for its services.
    #[track_caller]
    fn make_token(&self) -> String {
        let mut args = vec!["token", "create", "--context", &self.cluster];
        for (service, _) in &self.serve {
            args.extend(["--service", service]);
        }
        if self.serve.is_empty() {
            args.extend(["--namespace", "test", "--account", &self.name]);
        }
        self.mesh.ok(&args)
    }

    /// The flags with which it joins.
    #[track_caller]
    fn credential(&self) -> Vec<String> {
        let Some(mut flags) = self.platform.clone() else {
            let token = self.token.clone().unwrap_or_else(|| self.make_token());
            return vec!["--token".to_owned(), token];
        };
        flags
            .extend(["--pin".to_owned(), self.mesh.ok(&["ca", "pin", "--context", &self.cluster])]);
        flags
    }

    /// Starts it without waiting for readiness.
    #[track_caller]
    pub fn spawn(self) -> Sidecar {
        self.spawn_as("sidecar")
    }

    /// Starts it as an ingress, and waits until it is ready.
    #[track_caller]
    pub fn start_ingress(self) -> Sidecar {
        let mut ingress = self.spawn_as("ingress");
        ingress.wait_ready();
        ingress
    }

    #[track_caller]
    fn spawn_as(self, command: &str) -> Sidecar {
        let credential = self.credential();
        let name = format!("{}-{}", self.cluster, self.name);
        let ip = loopback();
        let state_dir = self.mesh.path(&format!("{name}-state"));
        let mut args: Vec<String> = [
            ("--state-dir", state_dir.display().to_string()),
            ("--overlay", format!("{ip}:7443")),
            ("--telemetry", format!("{ip}:7446")),
            ("--log-format", "json".to_owned()),
        ]
        .into_iter()
        .filter(|(flag, _)| !self.flags.iter().any(|given| given == flag))
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect();
        args.splice(0..0, std::iter::once(command.to_owned()).chain(credential));
        for (service, upstream) in &self.serve {
            args.extend(["--serve".to_owned(), format!("{service}={upstream}")]);
        }
        let listen: Vec<(String, SocketAddr)> = (FIRST_LISTEN..)
            .zip(self.listen)
            .map(|(port, service)| (service, SocketAddr::from((ip, port))))
            .collect();
        for (service, addr) in &listen {
            args.extend(["--listen".to_owned(), format!("{addr}={service}")]);
        }
        args.extend(self.flags);
        let process = match &self.limit {
            Some(limit) => Process::start_limited(self.mesh.dir(), &name, limit, &args),
            None => self.mesh.process(&name, &args),
        };
        Sidecar { mesh: self.mesh, ip, state_dir, listen, args, process }
    }

    /// Starts it and waits until it is ready.
    #[track_caller]
    pub fn start(self) -> Sidecar {
        let mut sidecar = self.spawn();
        sidecar.wait_ready();
        sidecar
    }
}

/// A running sidecar. It is killed when this is dropped.
#[derive(Debug)]
pub struct Sidecar {
    mesh: Mesh,
    /// The address of its overlay socket, its telemetry and its listeners.
    pub ip: Ipv4Addr,
    /// Its state directory.
    pub state_dir: PathBuf,
    listen: Vec<(String, SocketAddr)>,
    args: Vec<String>,
    /// The process.
    pub process: Process,
}

impl Sidecar {
    /// The listen address for a service port, such as `orders.shop:80`.
    #[track_caller]
    pub fn addr(&self, service: &str) -> SocketAddr {
        let found = self.listen.iter().find(|(name, _)| name == service);
        found.unwrap_or_else(|| panic!("{} does not listen for {service}", self.process.name())).1
    }

    /// The overlay's address, UDP.
    pub fn overlay(&self) -> SocketAddr {
        (self.ip, 7443).into()
    }

    /// The address of metrics and readiness.
    pub fn telemetry(&self) -> SocketAddr {
        (self.ip, 7446).into()
    }

    /// Scrapes its metrics.
    #[track_caller]
    pub fn scrape(&self) -> Scrape {
        Scrape::of(self.telemetry())
    }

    /// Selects the binary of its next start.
    pub fn set_binary(&mut self, binary: &Path) {
        self.mesh = self.mesh.with_binary(binary);
    }

    /// Starts it again with the same arguments, after it was killed.
    pub fn restart(&mut self) {
        let name = self.process.name().to_owned();
        self.process.kill();
        self.process = self.mesh.process(&name, &self.args);
    }

    /// Starts a second process with the same arguments, without stopping this one.
    pub fn start_next(&self) -> Process {
        self.mesh.process(self.process.name(), &self.args)
    }

    /// Starts a new process and waits until it has taken over the listeners. Returns the old
    /// process, which is draining.
    #[track_caller]
    pub fn hot_restart(&mut self) -> Process {
        let said = "took over; the previous process drains";
        // Both processes write to the same log.
        let before = self.process.log().matches(said).count();
        let next = self.start_next();
        let old = std::mem::replace(&mut self.process, next);
        let what = format!("{} takes over", self.process.name());
        wait_until(SOON, &what, || {
            self.process.assert_running();
            self.process.log().matches(said).count() > before
        });
        old
    }

    /// Waits until it reports ready.
    #[track_caller]
    pub fn wait_ready(&mut self) {
        let telemetry = self.telemetry();
        let what = format!("{} is ready", self.process.name());
        wait_until(SOON, &what, || {
            self.process.assert_running();
            get(telemetry, "/ready").is_ok_and(|answer| answer.status == 200)
        });
    }
}
