//! A cluster whose gateways can be killed, paused and partitioned.

use crate::admin::{Admin, Answer};
use crate::disk::SmallDisk;
use crate::member::{Member, Start};
use crate::relays::{Lossy, Relays};
use causeway_test_mesh::{Mesh, SOON, loopback, wait_for, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The default number of gateways, and the number of voters in a cluster with at least that many.
const VOTERS: usize = 3;

/// A cluster to be started.
#[derive(Debug)]
pub struct FleetBuilder {
    mesh: Mesh,
    name: String,
    gateways: usize,
    relayed: bool,
    small_disk: Option<(usize, u64)>,
}

impl FleetBuilder {
    /// Sets the number of gateways. The default is 3.
    #[must_use]
    pub fn gateways(mut self, count: usize) -> Self {
        self.gateways = count;
        self
    }

    /// Puts each gateway behind two relays that can be cut: one for linked clusters and one for its
    /// own cluster.
    #[must_use]
    pub fn relayed(mut self) -> Self {
        self.relayed = true;
        self
    }

    /// Gives the gateway at `index` its own disk of `bytes` bytes.
    #[must_use]
    pub fn small_disk(mut self, index: usize, bytes: u64) -> Self {
        self.small_disk = Some((index, bytes));
        self
    }

    /// Starts the gateways in order, waits until each is ready, then waits for the expected number
    /// of voters.
    #[track_caller]
    pub fn start(self) -> Fleet {
        let mut fleet = Fleet {
            mesh: self.mesh,
            name: self.name,
            relayed: self.relayed,
            members: Vec::new(),
            started: 0,
        };
        for index in 0..self.gateways {
            let disk = self.small_disk.filter(|(of, _)| *of == index);
            fleet.add(disk.map(|(_, bytes)| bytes));
        }
        fleet.wait_voters();
        fleet
    }
}

/// A running cluster. Its gateways are killed when it is dropped.
#[derive(Debug)]
pub struct Fleet {
    mesh: Mesh,
    name: String,
    relayed: bool,
    started: usize,
    /// Its gateways.
    pub members: Vec<Member>,
}

impl Fleet {
    /// A cluster called `name`, to be started.
    pub fn builder(mesh: &Mesh, name: &str) -> FleetBuilder {
        FleetBuilder {
            mesh: mesh.clone(),
            name: name.to_owned(),
            gateways: VOTERS,
            relayed: false,
            small_disk: None,
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The mesh it belongs to.
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// The admin APIs of all gateways, running or not.
    pub fn admins(&self) -> Vec<Admin> {
        self.members.iter().map(|member| member.admin().clone()).collect()
    }

    /// Adds a gateway, on a disk of its own with `disk` bytes if given, and waits until it is
    /// ready.
    #[track_caller]
    pub fn add(&mut self, disk: Option<u64>) -> &mut Member {
        let number = self.started + 1;
        let name = format!("{}-{number}", self.name);
        let ip = loopback();
        let data_dir = self.mesh.path(&format!("{name}-data"));
        let disk = disk.map(|bytes| {
            SmallDisk::mount(&data_dir, bytes).expect("whoever asks for a disk may mount one")
        });
        let mut args = self.mesh.gateway_args(&self.name, ip);
        let place = args
            .iter()
            .position(|arg| arg == "--data-dir")
            .expect("a gateway has a data directory");
        args[place + 1] = data_dir.display().to_string();
        let relays = self.relayed.then(|| Relays::start(ip, number as u64));
        if let Some(relays) = &relays {
            args.extend(relays.args());
        }
        let mut context = self.name.clone();
        if self.started > 0 {
            context.clone_from(&name);
            args.extend([
                "--join".to_owned(),
                self.join_token(),
                "--context".to_owned(),
                name.clone(),
            ]);
        }
        self.started = number;
        let mut member =
            Member::start(&self.mesh, Start { name, ip, context, data_dir, disk, relays, args });
        member.wait_ready();
        self.members.push(member);
        self.members.last_mut().expect("it was just added")
    }

    #[track_caller]
    fn join_token(&mut self) -> String {
        let made = self.ask("a token for a gateway", |admin| {
            admin.post("/v1/tokens", &json!({"role": "gateway"}))
        });
        made["token"].as_str().expect("a token").to_owned()
    }

    /// Tries a request at each running gateway until it succeeds.
    #[track_caller]
    pub fn ask(&mut self, what: &str, request: impl Fn(&Admin) -> Answer) -> Value {
        let mut said = Answer::Unknown("no gateway runs".into());
        let name = self.name.clone();
        let found = wait_for(SOON * 2, &format!("{name}: {what}"), || {
            for member in &mut self.members {
                if member.runs() {
                    said = request(member.admin());
                    if let Answer::Done(value) = &said {
                        return Some(value.clone());
                    }
                }
            }
            None
        });
        found.0
    }

    /// Waits until every gateway reports the expected number of voters.
    #[track_caller]
    pub fn wait_voters(&mut self) {
        // Two voters would tolerate no failure, so only one of two gateways votes.
        let goal = if self.members.len() < VOTERS { 1 } else { VOTERS };
        for member in &self.members {
            let name = member.name().to_owned();
            let mut seen = Value::Null;
            let what = format!("{name} sees {goal} voters");
            wait_until(SOON * 2, &what, || {
                let Answer::Done(gateways) = member.admin().get("/v1/gateways") else {
                    return false;
                };
                let voters = gateways.as_array().into_iter().flatten();
                let voters = voters.filter(|gateway| {
                    gateway["registry"] == "leader" || gateway["registry"] == "voter"
                });
                let enough = voters.count() >= goal;
                seen = gateways;
                enough
            });
        }
    }

    /// The index of the registry leader, if a running gateway reports that role.
    pub fn leader(&mut self) -> Option<usize> {
        let nodes: Vec<String> =
            self.members.iter().map(|member| member.node().to_owned()).collect();
        let leaders = self.members.iter_mut().filter_map(|member| {
            let status =
                if member.runs() { member.admin().get("/v1/status") } else { return None };
            let Answer::Done(status) = status else { return None };
            let registry = &status["registry"];
            (registry["role"] == "leader")
                .then(|| (registry["term"].as_u64(), registry["leader"].clone()))
        });
        // A deposed leader may still report itself as leader, so take the highest term.
        let (_, leader) = leaders.max_by_key(|(term, _)| *term)?;
        nodes.iter().position(|node| leader == *node.as_str())
    }

    /// Waits for a leader, and returns its index.
    #[track_caller]
    pub fn wait_leader(&mut self) -> usize {
        let what = format!("{} has a leader", self.name);
        wait_for(SOON, &what, || self.leader()).0
    }

    /// The node IDs of the gateways in its registry.
    #[track_caller]
    pub fn nodes(&mut self) -> BTreeSet<String> {
        let gateways = self.ask("the gateways", |admin| admin.get("/v1/gateways"));
        let nodes = gateways
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|gateway| gateway["node"].as_str());
        nodes.map(str::to_owned).collect()
    }

    /// Kills the gateway at `index` and removes it from the cluster and the fleet.
    #[track_caller]
    pub fn remove(&mut self, index: usize) {
        let mut gone = self.members.remove(index);
        gone.process.kill();
        let node = gone.node().to_owned();
        let path = format!("/v1/gateways/{node}");
        self.ask("a gateway is removed", |admin| match admin.delete(&path) {
            // An earlier attempt with an unknown outcome already removed it.
            gone if gone.reason() == Some("gateway-unknown") => Answer::Done(Value::Null),
            other => other,
        });
        let what = format!("{} forgets gateway {node}", self.name);
        wait_until(SOON, &what, || !self.nodes().contains(&node));
    }

    /// Drops packets between this cluster and its linked clusters.
    pub fn lose(&self, lossy: Lossy) {
        for member in &self.members {
            member.lose_far(lossy);
        }
    }
}
