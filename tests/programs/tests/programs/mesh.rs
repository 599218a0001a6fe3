//! Two linked clusters, with a server sidecar in one and a capturing client sidecar in the other.

use crate::accounts::{Account, SIDECAR, run};
use crate::network::{CLIENT, IAD, Network, PHX, SERVER};
use causeway_test_mesh::{
    Cluster, CommandOutput, Mesh, Process, SOON, Scrape, binary, get, wait_until,
};
use serde_json::Value;
use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

/// The loopback telemetry port of the first sidecar on a host. Further sidecars use the next ports.
const TELEMETRY: u16 = 7446;

/// The clusters on their hosts.
pub(crate) struct Clusters {
    pub(crate) mesh: Mesh,
    _gateways: [Cluster; 2],
    causeway: PathBuf,
    // Dropped last, after the processes that run in it are killed.
    pub(crate) network: Network,
}

impl Clusters {
    /// Starts and links `iad` and `phx`.
    #[track_caller]
    pub(crate) fn start(name: &str, network: Network) -> Self {
        let mesh = Mesh::new(name);
        // Other users must be able to traverse the directory.
        fs::set_permissions(mesh.dir(), Permissions::from_mode(0o755)).unwrap();
        let causeway = lend(binary(), &mesh.path("causeway"));
        let gateways = [("iad", IAD), ("phx", PHX)].map(|(name, ip)| {
            network.hosts.enter(name);
            mesh.cluster(name).at(&[ip]).start()
        });
        // Both clusters are reachable from this host.
        network.hosts.enter("iad");
        mesh.link(&gateways[0], &gateways[1]);
        Self { mesh, _gateways: gateways, causeway, network }
    }

    /// Starts a sidecar as `account` on `host` and waits until it is ready. `flags` are passed to
    /// `causeway sidecar`.
    #[track_caller]
    pub(crate) fn sidecar(
        &self,
        host: &'static str,
        account: Account,
        flags: &[String],
    ) -> Sidecar {
        self.nth_sidecar(0, host, account, flags)
    }

    /// Like `sidecar`, for a host that already has `nth` sidecars.
    #[track_caller]
    pub(crate) fn nth_sidecar(
        &self,
        nth: u16,
        host: &'static str,
        account: Account,
        flags: &[String],
    ) -> Sidecar {
        let (context, ip): (_, Ipv4Addr) =
            if host == "client" { ("iad", CLIENT) } else { ("phx", SERVER) };
        self.network.hosts.enter("iad");
        let mut token = vec!["token", "create", "--context", context];
        let served: Vec<&str> = flags
            .windows(2)
            .filter(|pair| pair[0] == "--serve")
            .map(|pair| pair[1].split_once('=').expect("a service and its address").0)
            .collect();
        served.iter().for_each(|service| token.extend(["--service", service]));
        if served.is_empty() {
            token.extend(["--namespace", "test", "--account", host]);
        }
        let token = self.mesh.ok(&token);
        let home = self.folder(host, SIDECAR);
        let line = format!(
            "exec {} {} sidecar --token {token} --state-dir {}/state-{nth} --overlay {ip}:0 \
             --telemetry {} --log-format json {}",
            account.prefix(&self.network.hosts.name(host)),
            self.causeway.display(),
            home.display(),
            telemetry(nth),
            flags.join(" ")
        );
        let process = Process::shell(self.mesh.dir(), &format!("{host}-{nth}"), &line);
        let mut sidecar = Sidecar { host, process };
        self.network.hosts.enter(host);
        wait_until(SOON, &format!("the sidecar of {host} is ready"), || {
            sidecar.process.assert_running();
            get(telemetry(nth), "/ready").is_ok_and(|answer| answer.status == 200)
        });
        sidecar
    }

    /// A directory owned by `uid`.
    pub(crate) fn folder(&self, name: &str, uid: u32) -> PathBuf {
        let folder = self.mesh.path(&format!("{name}-{uid}"));
        if !folder.exists() {
            fs::create_dir(&folder).unwrap();
            chown(&folder, Some(uid), Some(uid)).unwrap();
        }
        folder
    }

    /// Runs `causeway ARGS` on `host` as root.
    #[track_caller]
    pub(crate) fn root(&self, host: &str, args: &str) -> CommandOutput {
        self.run(host, Account::Root, &format!("{} {args}", self.causeway.display()))
    }

    /// Runs a command line on `host` as `account`, to completion.
    #[track_caller]
    pub(crate) fn run(&self, host: &str, account: Account, line: &str) -> CommandOutput {
        run(&self.network.hosts.name(host), account, line)
    }

    /// Exports services from `phx` and waits until `iad` sees a healthy endpoint for each.
    #[track_caller]
    pub(crate) fn export(&self, services: &[&str]) {
        self.network.hosts.enter("iad");
        for service in services {
            self.mesh.ok(&["export", service, "--to", "iad", "--context", "phx"]);
        }
        for service in services {
            self.mesh.wait_offer("iad", service, "phx", 1);
        }
    }

    /// The metrics of the first sidecar of `host`.
    #[track_caller]
    pub(crate) fn scrape(&self, host: &str) -> Scrape {
        self.network.hosts.enter(host);
        Scrape::of(telemetry(0))
    }
}

/// A sidecar process, killed on drop.
pub(crate) struct Sidecar {
    pub(crate) host: &'static str,
    pub(crate) process: Process,
}

impl Sidecar {
    /// Waits for an access record.
    #[track_caller]
    pub(crate) fn wait_access(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        self.process.wait_access(&format!("{}: {what}", self.host), wanted)
    }
}

fn telemetry(nth: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, TELEMETRY + nth).into()
}

/// Puts an executable where other users may run it.
pub(crate) fn lend(from: &Path, to: &Path) -> PathBuf {
    fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop)).unwrap();
    to.to_owned()
}
