//! Tells a dead sidecar from a silent one. No I/O.
//!
//! A sidecar whose lease has ended gets no new calls, but may only be paused. Its peers close their
//! connections when there is also a [`DeathProof`]. Each gateway decides by itself.

mod observer;
mod silent_services;
#[cfg(test)]
mod tests;

pub(super) use observer::check_continuously;

use causeway_model::{MAX_MEMBERS, Revision, ServiceName, WorkloadId};
use causeway_presence::WorkloadRow;
use causeway_wire::view::MAX_SILENT_WAIT;
use silent_services::{LastKnownEndpointHealth, LeaseExpiredEndpointIndex};
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a workload is remembered after its lease: the longest idle timeout of a connection.
const RETENTION: Duration = Duration::from_secs(300);
/// Hosts send about one ICMP error per second to each address.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After a handover, two processes have one key. If their host has paused, both return within this
/// time.
const SUCCESSOR_DELAY: Duration = Duration::from_secs(5);
/// A process that has a lease this long after an event was alive then.
const LEASE_BOUND: Duration = Duration::from_secs(3);
/// A lease can outlast the last contact with its sidecar by so long, if a gateway has stopped too.
const LAST_CONTACT_BOUND: Duration = Duration::from_secs(10);

/// A workload without a lease that is not known to be dead.
pub(super) struct LeaseExpiredWorkload<'a> {
    pub(super) row: &'a Arc<WorkloadRow>,
    /// The revision of the access policies, unless that may be newer than the last contact with it.
    pub(super) access_revision: Option<Revision>,
    /// Whether network policies or the instances that they select may have changed since then.
    pub(super) has_missed_inventory_change: bool,
}

/// Why a workload without a lease is dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeathProof {
    /// It has said so, or was revoked.
    Deregistered,
    /// Its host refuses datagrams that it has accepted before.
    ClosedPort,
    /// A later process has its address or its key.
    Successor,
    /// The platform has deleted its pod.
    Deleted,
}

/// What was observed about a workload, after [`DeathTracker::take_due`].
#[derive(Clone, Debug, Default)]
pub(super) struct LivenessCheck {
    /// Where its probes come from.
    pub(super) source: Option<SocketAddr>,
    pub(super) is_refused: bool,
    /// The platform's instance that it belongs to, and whether that has been deleted.
    pub(super) instance: Option<Arc<str>>,
    pub(super) is_deleted: bool,
}

#[derive(Debug)]
struct TrackedWorkload {
    first_seen: Instant,
    is_present: bool,
    /// When that has last changed.
    since: Instant,
    is_deregistered: bool,
    is_dead: bool,
    /// While it is absent, they count in [`DeathTracker::silent`].
    services: Box<[LastKnownEndpointHealth]>,
    /// Its last row, until the wait for it ends.
    row: Option<Arc<WorkloadRow>>,
    /// From the time of its lease. NAT or a firewall may refuse datagrams for an open port.
    observed: LivenessCheck,
    /// Hashes of its identity and of its key, each with its own IP address.
    identity: u64,
    key: u64,
    /// Its entries in [`DeathTracker::holders`]: its first key and its address.
    held: [u64; 2],
    check_at: Instant,
}

/// The workloads of this cluster that have a lease, or had one recently.
#[derive(Debug, Default)]
pub(super) struct DeathTracker {
    workloads: HashMap<WorkloadId, TrackedWorkload>,
    /// The latest workload with each hash of a key or an address.
    holders: HashMap<u64, WorkloadId>,
    /// Addresses that refuse datagrams for a live workload. They do not answer every check.
    refusing_hosts: HashMap<IpAddr, WorkloadId>,
    silent: LeaseExpiredEndpointIndex,
    /// The last workload at each address that has fallen silent.
    silent_at: HashMap<IpAddr, WorkloadId>,
    /// The revision of the access policies, and since when this gateway has it.
    access_change: Option<(Revision, Instant)>,
    inventory_changed_at: Option<Instant>,
    hasher: RandomState,
    schedule: BTreeSet<(Instant, WorkloadId)>,
}

impl DeathTracker {
    pub(super) fn is_dead(&self, workload: WorkloadId) -> bool {
        self.workloads.get(&workload).is_some_and(|tracked| tracked.is_dead)
    }

    /// Records a new or changed row of a workload with a lease.
    pub(super) fn handle_present(&mut self, now: Instant, row: &Arc<WorkloadRow>) {
        let ip = row.overlay.first().map(SocketAddr::ip);
        let key = self.hasher.hash_one((row.svid_key, ip));
        let tracked = self.workloads.entry(row.workload).or_insert_with(|| {
            if row.svid_key != [0; 32] {
                self.holders.insert(key, row.workload);
            }
            TrackedWorkload {
                first_seen: now,
                is_present: false,
                since: now,
                is_deregistered: false,
                is_dead: false,
                services: Box::default(),
                row: None,
                observed: LivenessCheck::default(),
                identity: self.hasher.hash_one((&row.identity, ip)),
                key,
                held: [key; 2],
                check_at: now,
            }
        });
        tracked.key = key;
        if !std::mem::replace(&mut tracked.is_present, true) {
            tracked.since = now;
            tracked.is_deregistered = false;
            tracked.is_dead = false;
            self.silent.remove(row.workload, &tracked.services);
            forget_addresses(&mut self.silent_at, tracked.row.as_deref());
        }
        tracked.row = Some(Arc::clone(row));
        tracked.services = LastKnownEndpointHealth::all_of(row);
        self.check_at(now, row.workload);
    }

    pub(super) fn handle_deregister(&mut self, workload: WorkloadId) {
        if let Some(tracked) = self.workloads.get_mut(&workload) {
            tracked.is_deregistered = true;
        }
    }

    /// Records that `workload` has no lease at any gateway.
    pub(super) fn handle_absent(&mut self, now: Instant, workload: WorkloadId) {
        let Some(tracked) = self.workloads.get_mut(&workload) else { return };
        if std::mem::take(&mut tracked.is_present) {
            self.silent.add(workload, &tracked.services);
            let addresses = tracked.row.iter().flat_map(|row| row.addresses());
            self.silent_at.extend(addresses.map(|ip| (ip, workload)));
        }
        tracked.since = now;
        self.check_at(now, workload);
    }

    /// Whether a healthy endpoint of `service` has fallen silent, and is worth waiting for.
    pub(super) fn has_silent(&self, service: &ServiceName) -> bool {
        self.silent.of(service).is_some_and(|silent| silent.healthy_count > 0)
    }

    /// The same for a host with a member name, whatever its health.
    pub(super) fn has_silent_named_host(&self, service: &ServiceName) -> bool {
        self.silent.of(service).is_some_and(|silent| silent.named_host_count > 0)
    }

    /// Up to [`MAX_MEMBERS`] silent endpoints, whatever their health.
    pub(super) fn silent_endpoints(&self, service: &ServiceName) -> Vec<WorkloadId> {
        let all = self.silent.of(service).into_iter().flat_map(|silent| &silent.all);
        all.take(MAX_MEMBERS).copied().collect()
    }

    /// What is known about those.
    pub(super) fn silent_workloads(
        &self,
        service: &ServiceName,
    ) -> impl Iterator<Item = LeaseExpiredWorkload<'_>> {
        self.silent_endpoints(service).into_iter().filter_map(|one| self.silent_workload(one))
    }

    /// The silent workload that has claimed `ip`.
    pub(super) fn silent_workload_at(&self, ip: IpAddr) -> Option<LeaseExpiredWorkload<'_>> {
        self.silent_workload(*self.silent_at.get(&ip)?)
    }

    fn silent_workload(&self, workload: WorkloadId) -> Option<LeaseExpiredWorkload<'_>> {
        let tracked = self.workloads.get(&workload)?;
        let is_missed = |at: Instant| at + LAST_CONTACT_BOUND > tracked.since;
        let received = self.access_change.filter(|(_, at)| !is_missed(*at));
        Some(LeaseExpiredWorkload {
            row: tracked.row.as_ref()?,
            access_revision: received.map(|(revision, _)| revision),
            has_missed_inventory_change: self.inventory_changed_at.is_none_or(is_missed),
        })
    }

    /// Records the revision at which an access policy last changed.
    pub(super) fn handle_access_revision(&mut self, now: Instant, revision: Revision) {
        if self.access_change.is_none_or(|(known, _)| known != revision) {
            self.access_change = Some((revision, now));
        }
    }

    /// Records a change that network policies may depend on. Returns the services that have silent
    /// endpoints, and whose views may therefore change.
    pub(super) fn handle_inventory_change(&mut self, now: Instant) -> Vec<ServiceName> {
        self.inventory_changed_at = Some(now);
        self.silent.services().cloned().collect()
    }

    /// Stops waiting for `workload` if it is dead or has been silent for long. Then returns its
    /// services.
    fn end_wait(&mut self, now: Instant, workload: WorkloadId) -> Vec<LastKnownEndpointHealth> {
        let Some(tracked) = self.workloads.get_mut(&workload) else { return Vec::new() };
        if tracked.is_present || !tracked.is_dead && now < tracked.since + MAX_SILENT_WAIT {
            return Vec::new();
        }
        self.silent.remove(workload, &tracked.services);
        forget_addresses(&mut self.silent_at, tracked.row.take().as_deref());
        std::mem::take(&mut tracked.services).into()
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.schedule.first().map(|(at, _)| *at)
    }

    /// A workload to observe now, and what was observed while it had a lease.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<(WorkloadId, LivenessCheck)> {
        while self.next_due()? <= now {
            let (_, workload) = self.schedule.pop_first()?;
            let tracked = self.workloads.get(&workload)?;
            if tracked.is_present || now < tracked.since + RETENTION || tracked.row.is_some() {
                return Some((workload, tracked.observed.clone()));
            }
            self.refusing_hosts.retain(|_, example| *example != workload);
            for hash in self.workloads.remove(&workload)?.held {
                if self.holders.get(&hash) == Some(&workload) {
                    self.holders.remove(&hash);
                }
            }
        }
        None
    }

    /// Returns the proof if `observed` shows for the first time that `workload` is dead.
    pub(super) fn handle_observation(
        &mut self,
        now: Instant,
        workload: WorkloadId,
        observed: LivenessCheck,
    ) -> Option<DeathProof> {
        let tracked = self.workloads.get(&workload)?;
        if tracked.is_present {
            self.record_baseline(now, workload, observed);
            return None;
        }
        let proof = self.proof(now, tracked, &observed);
        self.workloads.get_mut(&workload)?.is_dead = proof.is_some();
        self.check_at(now + if proof.is_some() { RETENTION } else { CHECK_INTERVAL }, workload);
        proof
    }

    fn record_baseline(&mut self, now: Instant, workload: WorkloadId, observed: LivenessCheck) {
        let Some(tracked) = self.workloads.get_mut(&workload) else { return };
        if tracked.observed.source.is_none() && observed.source.is_some() {
            tracked.held[1] = self.hasher.hash_one((tracked.identity, observed.source));
            self.holders.insert(tracked.held[1], workload);
        }
        // a later refusal may come from a process that has died within its lease
        if tracked.observed.source == observed.source {
            tracked.observed.instance = observed.instance;
        } else {
            tracked.observed = observed;
        }
        // its first probe, or its pod, may be late
        let age = now.saturating_duration_since(tracked.since);
        let is_complete = tracked.observed.source.is_some() && tracked.observed.instance.is_some();
        let refusing = if tracked.observed.is_refused { tracked.observed.source } else { None };
        if age > LEASE_BOUND {
            self.refusing_hosts.extend(refusing.map(|source| (source.ip(), workload)));
        }
        if (!is_complete || refusing.is_some()) && age < SUCCESSOR_DELAY {
            self.check_at(now + age * 4 + CHECK_INTERVAL / 10, workload);
        }
    }

    fn proof(
        &self,
        now: Instant,
        tracked: &TrackedWorkload,
        observed: &LivenessCheck,
    ) -> Option<DeathProof> {
        let holder = |hash| self.workloads.get(self.holders.get(&hash)?);
        let successor = |hash| holder(hash).filter(|other| other.is_present);
        let was_open = observed.source == tracked.observed.source
            && !tracked.observed.is_refused
            && observed
                .source
                .is_some_and(|source| !self.refusing_hosts.contains_key(&source.ip()));
        let is_address_taken =
            tracked.observed.source.is_some() && successor(tracked.held[1]).is_some();
        // two processes that have run side by side prove nothing about each other
        let is_key_taken = successor(tracked.key)
            .filter(|other| other.first_seen + LEASE_BOUND > tracked.since)
            .is_some_and(|other| other.since.max(tracked.since) + SUCCESSOR_DELAY <= now);
        if tracked.is_deregistered {
            Some(DeathProof::Deregistered)
        } else if was_open && observed.is_refused {
            Some(DeathProof::ClosedPort)
        } else if is_address_taken || is_key_taken {
            Some(DeathProof::Successor)
        } else {
            observed.is_deleted.then_some(DeathProof::Deleted)
        }
    }

    fn check_at(&mut self, at: Instant, workload: WorkloadId) {
        let Some(tracked) = self.workloads.get_mut(&workload) else { return };
        self.schedule.remove(&(std::mem::replace(&mut tracked.check_at, at), workload));
        self.schedule.insert((at, workload));
    }
}

fn forget_addresses(silent_at: &mut HashMap<IpAddr, WorkloadId>, row: Option<&WorkloadRow>) {
    let Some(row) = row else { return };
    for ip in row.addresses() {
        if silent_at.get(&ip) == Some(&row.workload) {
            silent_at.remove(&ip);
        }
    }
}
