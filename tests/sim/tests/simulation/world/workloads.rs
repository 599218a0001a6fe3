//! Workloads and their sidecars, which probe up to two gateways and fail over when one does not
//! reply.

use super::gateway::Gateway;
use super::{Addr, World, facts};
use crate::coverage::Sometimes;
use crate::invariants::reattached::{CALM, GRACE};
use crate::seeded_bugs::SeededBug;
use causeway_model::{Health, Locality, WorkloadId};
use causeway_presence::{WorkloadRow, WorkloadService};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const PROBE: Duration = Duration::from_millis(500);
/// A sidecar leaves a gateway after this many missed probes.
const MISSES: u8 = 2;
/// A gateway that a workload is attached to.
pub(crate) struct Home {
    pub(crate) process: u64,
    pub(crate) since: Instant,
    misses: u8,
}

/// When a workload's last gateway died, and the gateways that must honor its grace period.
pub(crate) struct Lost {
    pub(crate) at: Instant,
    pub(crate) observers: BTreeSet<Addr>,
}

pub(crate) struct Workload {
    pub(crate) cluster: usize,
    pub(crate) row: WorkloadRow,
    pub(crate) homes: BTreeMap<Addr, Home>,
    pub(crate) lost: Option<Lost>,
    /// When a gateway last ended its lease.
    pub(crate) lease_ended_at: Option<Instant>,
    next_probe: Instant,
    /// How many gateways its sidecar attaches to.
    keeps: usize,
    /// Until when its sidecar is frozen, as if its machine were paused.
    frozen: Option<Instant>,
}

impl Workload {
    /// Whether it was frozen recently enough that it may be declared dead.
    pub(crate) fn was_silent(&self, now: Instant) -> bool {
        self.frozen.is_some_and(|until| now < until + Duration::from_secs(3))
    }
}

impl World {
    pub(crate) fn birth(&mut self, cluster: usize) {
        let id = WorkloadId(self.number());
        let services: BTreeSet<u64> = (0..2).map(|_| self.rng.below(facts::SERVICES)).collect();
        let account = self.rng.below(3);
        let zone = if self.rng.percent(50) { "a" } else { "b" };
        let served = |n: u64| WorkloadService {
            name: facts::service(n),
            ports: facts::ports(),
            health: Health::Healthy,
        };
        let row = WorkloadRow {
            workload: id,
            identity: facts::identity(cluster, account),
            services: services.into_iter().map(served).collect(),
            locality: Locality { region: format!("r{cluster}"), zone: zone.into() },
            weight: 100,
            overlay: vec!["192.0.2.1:7000".parse().unwrap()],
            release: "1".into(),
            svid_key: [0; 32],
            older_keys: Box::default(),
            seq: 0,
            attached: false,
            member: None,
            closed_ports: Default::default(),
            instance: None,
        };
        let next_probe = self.now + self.rng.ms(0, 500);
        let keeps = 1 + self.rng.index(2);
        let workload = Workload {
            cluster,
            row,
            homes: BTreeMap::new(),
            lost: None,
            lease_ended_at: None,
            next_probe,
            keeps,
            frozen: None,
        };
        self.workloads.insert(id, workload);
    }

    pub(crate) fn step_workloads(&mut self) {
        let now = self.now;
        for (at, id) in self.undead.clone() {
            if self.gateways[at].runs() {
                self.process(at).presence.handle_seen(now, id);
            }
        }
        let due = self.workloads.iter().filter(|(_, workload)| workload.next_probe <= now);
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            let workload = self.workloads.get_mut(&id).unwrap();
            workload.next_probe = now + PROBE;
            if workload.frozen.is_none_or(|until| until <= now) {
                self.probe(id);
            }
        }
    }

    fn probe(&mut self, id: WorkloadId) {
        let workload = &self.workloads[&id];
        let homes: Vec<Addr> = workload.homes.keys().copied().collect();
        for at in homes {
            let works = self.gateways[at].runs();
            let misses = self.workloads[&id].homes[&at].misses;
            // A single probe may be lost.
            let answered = works && (misses > 0 || !self.rng.percent(10));
            let workload = self.workloads.get_mut(&id).unwrap();
            if answered {
                self.reach(id, at);
            } else if misses + 1 >= MISSES {
                workload.homes.remove(&at);
            } else if let Some(home) = workload.homes.get_mut(&at) {
                home.misses += 1;
            }
        }
        let workload = &self.workloads[&id];
        if workload.homes.len() < workload.keeps {
            let free = |gateway: &&Gateway| {
                gateway.cluster == workload.cluster
                    && gateway.runs()
                    && !workload.homes.contains_key(&gateway.addr)
            };
            let free: Vec<Addr> =
                self.gateways.iter().filter(free).map(|gateway| gateway.addr).collect();
            if let Some(at) = self.rng.pick(&free) {
                self.attach(id, at);
            }
        }
    }

    /// Delivers a probe. Reattaches if the gateway has restarted or has declared the workload dead.
    fn reach(&mut self, id: WorkloadId, at: Addr) {
        let now = self.now;
        let process = self.process_id(at);
        let known = self.process(at).presence.local_rows().any(|row| row.workload == id);
        let home = self.workloads.get_mut(&id).unwrap().homes.get_mut(&at).unwrap();
        home.misses = 0;
        if Some(home.process) != process || !known {
            return self.attach(id, at);
        }
        self.process(at).presence.handle_seen(now, id);
    }

    fn attach(&mut self, id: WorkloadId, at: Addr) {
        let now = self.now;
        let row = self.workloads[&id].row.clone();
        if self.process(at).presence.handle_attach(now, row).is_err() {
            return;
        }
        self.trace(|| format!("workload {id} attaches to gateway {at}"));
        let process = self.process_id(at).unwrap();
        let workload = self.workloads.get_mut(&id).unwrap();
        workload.homes.insert(at, Home { process, since: now, misses: 0 });
        if workload.lost.take_if(|lost| lost.at + GRACE <= now).is_none() && workload.lost.is_some()
        {
            self.seen.note(Sometimes::ReattachedInTime);
        }
    }

    /// Kills a workload. With `goodbye`, it deregisters first.
    pub(crate) fn die(&mut self, id: WorkloadId, goodbye: bool) {
        let Some(workload) = self.workloads.remove(&id) else { return };
        self.trace(|| format!("workload {id} dies"));
        let now = self.now;
        for (at, home) in workload.homes {
            if self.seeded_bug == SeededBug::ImmortalLease {
                self.undead.push((at, id));
            }
            if goodbye && self.gateways[at].runs() && self.process_id(at) == Some(home.process) {
                self.process(at).presence.handle_deregister(now, id);
            }
        }
    }

    /// Randomly sets the health of one service of a workload.
    pub(crate) fn change_health(&mut self, id: WorkloadId) {
        let health = if self.rng.percent(50) { Health::Healthy } else { Health::Unhealthy };
        let Some(workload) = self.workloads.get_mut(&id) else { return };
        workload.row.services[0].health = health;
        let homes: Vec<(Addr, u64)> =
            workload.homes.iter().map(|(at, home)| (*at, home.process)).collect();
        for (at, process) in homes {
            // A real paused gateway would process the update when it resumes. Here the sidecar
            // attaches elsewhere instead.
            if self.process_id(at) == Some(process) && self.gateways[at].runs() {
                self.attach(id, at);
            } else {
                self.workloads.get_mut(&id).unwrap().homes.remove(&at);
            }
        }
    }

    pub(crate) fn freeze(&mut self, id: WorkloadId) {
        let until = self.now + self.rng.ms(500, 9000);
        self.trace(|| format!("workload {id} stands still"));
        if let Some(workload) = self.workloads.get_mut(&id) {
            workload.frozen = Some(until);
        }
    }

    /// Unfreezes all sidecars.
    pub(crate) fn thaw(&mut self) {
        let now = self.now;
        for workload in self.workloads.values_mut() {
            workload.frozen = workload.frozen.map(|until| until.min(now));
        }
    }

    /// Records the workloads whose last gateway is `dead`, which is about to be killed.
    pub(crate) fn note_lost_homes(&mut self, dead: Addr) {
        let now = self.now;
        let members = self.members(self.gateways[dead].cluster);
        let observers: BTreeSet<Addr> =
            members.filter(|at| *at != dead && self.calm_for(*at, dead) >= CALM).collect();
        let processes: Vec<Option<u64>> =
            (0..self.gateways.len()).map(|at| self.process_id(at)).collect();
        for workload in self.workloads.values_mut() {
            let live = |at: &Addr, home: &Home| processes[*at] == Some(home.process);
            let here = workload
                .homes
                .get(&dead)
                .is_some_and(|home| live(&dead, home) && home.since + CALM <= now);
            let elsewhere = workload.homes.iter().any(|(at, home)| *at != dead && live(at, home));
            if here && !elsewhere && !workload.was_silent(now) {
                workload.lost = Some(Lost { at: now, observers: observers.clone() });
            }
        }
        // A restarted gateway has no record of any grace period.
        for workload in self.workloads.values_mut() {
            if let Some(lost) = &mut workload.lost {
                lost.observers.remove(&dead);
            }
        }
    }

    pub(crate) fn note_ended_leases(&mut self, ids: &[WorkloadId]) {
        for id in ids {
            if let Some(workload) = self.workloads.get_mut(id) {
                workload.lease_ended_at = Some(self.now);
            }
        }
    }

    /// Records coverage when a gateway declares a workload gone.
    pub(crate) fn note_gone(&mut self, id: WorkloadId) {
        let lost = self.workloads.get(&id).and_then(|workload| workload.lost.as_ref());
        if lost.is_some_and(|lost| lost.at + GRACE <= self.now) {
            self.seen.note(Sometimes::GoneAfterGrace);
        }
    }
}
