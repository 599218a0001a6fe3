//! Three federated clusters, whose sidecars call each other's services.

use causeway_test_mesh::{Cluster, CommandOutput, Mesh, Service, Sidecar, get};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

pub(super) const NAMES: [&str; 3] = ["iad", "phx", "lhr"];

/// A backup and its seal key.
pub(super) struct Backup {
    pub(super) file: PathBuf,
    pub(super) seal_key: PathBuf,
}

/// A cluster, and what its operator has recorded since it was created.
pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// Each serves the service with its index. The first one also calls all services.
    pub(super) sidecars: Vec<Sidecar>,
    pub(super) backups: Vec<Backup>,
    /// Credentials that work.
    pub(super) credentials: Vec<String>,
    pub(super) revoked_credentials: Vec<String>,
    /// Service accounts in the namespace `test`.
    pub(super) revoked_accounts: Vec<String>,
    /// Whether the sidecars have renewed early. They would delay a second rotation by a minute.
    pub(super) has_rotated: bool,
}

pub(super) struct Fleet {
    pub(super) name: String,
    pub(super) mesh: Mesh,
    pub(super) sites: Vec<Site>,
    app: Service,
}

fn service(site: usize, index: usize) -> String {
    format!("{}{index}.shop", NAMES[site])
}

impl Fleet {
    pub(super) fn start(name: &str) -> Self {
        let mesh = Mesh::new(name);
        let clusters = NAMES.map(|name| mesh.cluster(name).flag("--defaults", "0.3").start());
        mesh.federate(&clusters.each_ref());
        let site = |cluster| Site {
            cluster,
            sidecars: Vec::new(),
            backups: Vec::new(),
            credentials: Vec::new(),
            revoked_credentials: Vec::new(),
            revoked_accounts: Vec::new(),
            has_rotated: false,
        };
        let sites = clusters.map(site).into();
        let mut fleet = Self { name: name.to_owned(), mesh, sites, app: Service::http("app") };
        for site in 0..NAMES.len() {
            fleet.add_service(site);
            fleet.back_up(site);
        }
        fleet
    }

    /// Runs `causeway LINE` in a cluster.
    pub(super) fn run(&self, site: usize, line: &str) -> CommandOutput {
        let args: Vec<_> = line.split(' ').chain(["--context", NAMES[site]]).collect();
        self.mesh.run(&args)
    }

    pub(super) fn json(&self, site: usize, line: &str) -> Value {
        serde_json::from_str(&self.run(site, &format!("{line} -o json")).stdout).unwrap_or_default()
    }

    /// What `site` says about the federation's member `member`.
    pub(super) fn member(&self, site: usize, member: usize) -> Value {
        let federation = self.json(site, "federation list");
        let mut members = federation["members"].as_array().into_iter().flatten();
        let found = members.find(|one| one["cluster"] == NAMES[member]);
        found.filter(|_| federation["state"] == "member").cloned().unwrap_or_default()
    }

    /// A cluster other than `except` that considers itself an admitter.
    pub(super) fn admitter(&self, except: usize) -> Option<usize> {
        (0..NAMES.len()).find(|&site| site != except && self.member(site, site)["admitter"] == true)
    }

    /// Where the operator keeps the documents of a kind.
    pub(super) fn documents(&self, site: usize, kind: &str) -> PathBuf {
        self.mesh.path(&format!("{}-{kind}.yaml", NAMES[site]))
    }

    pub(super) fn add_service(&mut self, site: usize) {
        let index = self.sites[site].sidecars.len();
        let sidecar = self.start_sidecar(site, index);
        self.sites[site].sidecars.push(sidecar);
        self.run(site, &format!("export {}", service(site, index))).ok();
        for kind in ["service", "export"] {
            let text = self.run(site, &format!("get {kind} -o yaml")).ok();
            fs::write(self.documents(site, kind), text).unwrap();
        }
    }

    /// Starts a sidecar with a new token.
    fn start_sidecar(&self, site: usize, index: usize) -> Sidecar {
        let mut sidecar = self.mesh.sidecar(&self.sites[site].cluster, &format!("s{index}"));
        sidecar = sidecar.serve(&format!("{}:80", service(site, index)), self.app.addr());
        for (site, called) in (0..NAMES.len()).flat_map(|site| [(site, 0), (site, 1)]) {
            sidecar = sidecar.listen(&format!("{}:80", service(site, called)));
        }
        sidecar.start()
    }

    /// Starts them with an empty state directory and a new token.
    pub(super) fn restart_sidecars(&mut self, site: usize) {
        self.sites[site].has_rotated = false;
        for index in 0..self.sites[site].sidecars.len() {
            let old = &mut self.sites[site].sidecars[index];
            old.process.kill();
            fs::remove_dir_all(&old.state_dir).unwrap();
            self.sites[site].sidecars[index] = self.start_sidecar(site, index);
        }
    }

    /// Also creates a credential, so that a later step can revoke what the backup contains.
    pub(super) fn back_up(&mut self, site: usize) {
        let name = format!("{}-{}", NAMES[site], rand::random::<u32>());
        let [credential, file, seal_key] =
            ["toml", "backup", "key"].map(|kind| self.mesh.path(&format!("{name}.{kind}")));
        let create = format!("credential create {name} --role admin -o {}", credential.display());
        self.run(site, &create).ok();
        self.run(site, &format!("backup -o {}", file.display())).ok();
        let site = &mut self.sites[site];
        fs::copy(site.cluster.gateways[0].data_dir.join("seal.key"), &seal_key).unwrap();
        site.backups.push(Backup { file, seal_key });
        site.credentials.push(name);
    }

    /// The first call that fails. Panics if a sidecar has exited.
    pub(super) fn failed_call(&mut self) -> Option<String> {
        let sidecars = self.sites.iter_mut().flat_map(|site| &mut site.sidecars);
        sidecars.for_each(|sidecar| sidecar.process.assert_running());
        let counts = self.sites.iter().map(|site| site.sidecars.len()).enumerate();
        let services = counts.flat_map(|(site, count)| (0..count).map(move |n| service(site, n)));
        for service in services {
            for (name, site) in NAMES.iter().zip(&self.sites) {
                let answer = get(site.sidecars[0].addr(&format!("{service}:80")), "/");
                match answer.map(|answer| answer.status) {
                    Ok(200) => {}
                    other => return Some(format!("{name} calls {service}: {other:?}")),
                }
            }
        }
        None
    }

    /// Whether every cluster has all its sidecars and links. Calls can outlast their loss.
    pub(super) fn is_connected(&self) -> bool {
        self.sites.iter().enumerate().all(|(index, site)| {
            let status = self.json(index, "status");
            status["workloads"] == site.sidecars.len() && status["federation"]["connected"] == 2
        })
    }
}
