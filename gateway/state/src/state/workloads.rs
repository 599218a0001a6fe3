//! The live workloads of this cluster, and the sidecars that are attached to this gateway.

use super::connection_limits::check_workload;
use super::deaths::DeathTracker;
use super::demand::RemoteDemand;
use super::exposed::ExposedServices;
use super::lost_workloads::LostWorkloads;
use super::sidecar_statuses::SidecarStatuses;
use super::trust::TrustReports;
use super::{ChangeFeed, ClusterReplica, ConnectionLimitError};
use crate::ClusterPeers;
use crate::node::LocalNode;
use causeway_forwarder::Forwarder;
use causeway_identity::{PeerTrust, VerifyError};
use causeway_model::{Health, NodeId, ServiceName, SpiffeId, WorkloadId};
use causeway_presence::{
    Incarnation, PresenceConfig, PresenceEvent, PresenceTracker, RowError, WorkloadRow,
};
use causeway_wire::control::TrustReport;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Maximum number of workloads or events processed per hold of the lock.
const BATCH_SIZE: usize = 4096;
/// How often to poll the forwarder for workloads that sent probes.
pub(super) const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What changes together when a sidecar connects or goes.
pub struct WorkloadTable {
    /// The live workloads of this cluster.
    pub presence: PresenceTracker,
    /// Number of control connections from each sidecar.
    pub attached: BTreeMap<WorkloadId, usize>,
    /// The control connection on which each attached sidecar last registered.
    newest: BTreeMap<WorkloadId, usize>,
    /// Trust reports from the attached sidecars.
    pub(super) trust_reports: TrustReports,
    /// Workloads that disappeared without deregistering.
    pub lost: LostWorkloads,
    /// Services reachable without passing through their sidecar.
    pub exposed: ExposedServices,
}

impl WorkloadTable {
    fn new(node: &LocalNode) -> Self {
        let incarnation = Incarnation(node.incarnation());
        let config = PresenceConfig::default();
        Self {
            presence: PresenceTracker::new(node.id(), incarnation, config, Instant::now()),
            attached: BTreeMap::new(),
            newest: BTreeMap::new(),
            trust_reports: TrustReports::default(),
            lost: LostWorkloads::default(),
            exposed: ExposedServices::default(),
        }
    }

    /// Removes `workload` without recording it as lost.
    fn deregister(&mut self, now: Instant, workload: WorkloadId) {
        self.lost.deregister(workload);
        self.presence.handle_deregister(now, workload);
    }
}

/// Tracks the workloads of this cluster and publishes their changes.
pub struct LiveWorkloads {
    replica: Arc<ClusterReplica>,
    forwarder: Forwarder,
    changes: Arc<ChangeFeed>,
    demand: Arc<RemoteDemand>,
    statuses: Arc<Mutex<SidecarStatuses>>,
    table: Mutex<WorkloadTable>,
    work: Notify,
    /// Its holder locks nothing else.
    pub(super) deaths: Mutex<DeathTracker>,
    pub(super) presence_changed: Notify,
}

impl LiveWorkloads {
    pub(super) fn new(
        replica: Arc<ClusterReplica>,
        forwarder: Forwarder,
        changes: Arc<ChangeFeed>,
        demand: Arc<RemoteDemand>,
        statuses: Arc<Mutex<SidecarStatuses>>,
    ) -> Self {
        Self {
            table: Mutex::new(WorkloadTable::new(&replica.node)),
            work: Notify::new(),
            deaths: Mutex::default(),
            presence_changed: Notify::new(),
            replica,
            forwarder,
            changes,
            demand,
            statuses,
        }
    }

    /// Locks the table for reading.
    pub fn read(&self) -> impl Deref<Target = WorkloadTable> {
        self.table.lock()
    }

    /// Passes an event to presence, such as a sibling's message, and publishes the effects.
    pub fn update_presence<T>(&self, change: impl FnOnce(&mut PresenceTracker) -> T) -> T {
        let result = change(&mut self.table.lock().presence);
        self.wake();
        result
    }

    /// Signals that presence has messages to send or a new deadline.
    pub fn wake(&self) {
        self.work.notify_one();
    }

    /// Records a new or changed registration.
    pub fn attach(&self, row: WorkloadRow) -> Result<(), RowError> {
        self.table.lock().presence.handle_attach(Instant::now(), row)?;
        self.wake();
        Ok(())
    }

    /// Records the health that `workload` reported for a service.
    pub fn set_health(&self, workload: WorkloadId, service: &ServiceName, health: Health) {
        self.table.lock().presence.handle_health(Instant::now(), workload, service, health);
        self.wake();
    }

    /// Deregisters a workload that is shutting down.
    pub fn deregister(&self, workload: WorkloadId) {
        self.table.lock().deregister(Instant::now(), workload);
        self.forget(workload);
        self.wake();
    }

    /// Completes a deregistration, without the lock of the table.
    fn forget(&self, workload: WorkloadId) {
        self.deaths.lock().handle_deregister(workload);
        self.forwarder.remove_workload(workload);
    }

    /// Counts a control connection of `workload` until the guard is dropped.
    pub fn track_attachment(
        self: &Arc<Self>,
        identity: &SpiffeId,
        workload: WorkloadId,
        peer_trust: Option<PeerTrust>,
    ) -> Result<AttachmentGuard, ConnectionLimitError> {
        let mut table = self.table.lock();
        let open = table.attached.get(&workload).copied().unwrap_or(0);
        check_workload(identity, workload, open)?;
        table.attached.insert(workload, open + 1);
        table.trust_reports.open(workload);
        table.lost.open(workload, identity);
        Ok(AttachmentGuard { workloads: self.clone(), workload, peer_trust })
    }

    /// Records that the control connection with the ID `connection` supersedes any that `workload`
    /// has now.
    pub fn supersede_connections(&self, workload: WorkloadId, connection: usize) {
        let mut table = self.table.lock();
        if table.attached.contains_key(&workload) {
            table.newest.insert(workload, connection);
        }
    }

    /// Whether `workload` has last registered on another control connection.
    pub fn is_superseded(&self, workload: WorkloadId, connection: usize) -> bool {
        self.table.lock().newest.get(&workload).is_some_and(|newest| *newest != connection)
    }

    /// Records activity on the control connection of `workload`.
    pub fn mark_seen(&self, workload: WorkloadId) {
        self.table.lock().presence.handle_seen(Instant::now(), workload);
    }

    /// Records that `workload` was issued an SVID for `key`.
    pub fn record_renewal(&self, workload: WorkloadId, key: [u8; 32]) {
        self.table.lock().presence.handle_renewed(Instant::now(), workload, key);
        self.wake();
    }

    /// Whether a workload of this cluster is alive or may still reattach.
    pub fn is_alive(&self, workload: WorkloadId) -> bool {
        self.table.lock().presence.is_alive(workload)
    }

    /// Whether a workload of this cluster is known to have ended, and is not only silent.
    pub fn is_dead(&self, workload: WorkloadId) -> bool {
        self.deaths.lock().is_dead(workload)
    }

    pub(super) fn has_healthy(&self, service: &ServiceName) -> bool {
        let (healthy, _) = self.table.lock().presence.counts(service);
        healthy > 0
    }

    /// Records a sidecar's trust report.
    pub fn record_trust_report(&self, workload: WorkloadId, report: TrustReport) {
        self.table.lock().trust_reports.report(workload, report);
    }

    /// Whether presence is synced with every responsive gateway of this cluster.
    pub fn is_presence_synced(&self) -> bool {
        let synced: BTreeSet<NodeId> = self
            .table
            .lock()
            .presence
            .peers()
            .filter(|peer| peer.synced)
            .map(|peer| peer.node)
            .collect();
        let paths = self.forwarder.paths();
        let mut responsive =
            paths.iter().filter(|path| path.cluster.is_none() && path.ports_alive > 0);
        responsive.all(|path| synced.contains(&path.node))
    }

    /// Records which services of `workload` are reachable without passing through its sidecar.
    pub fn set_exposed(&self, workload: WorkloadId, services: Vec<ServiceName>) {
        self.table.lock().exposed.set(workload, services);
    }

    /// Deregisters the `selected` workloads that have no control connection.
    pub(super) fn deregister_detached(&self, selected: impl Fn(&WorkloadRow) -> bool) {
        let mut table = self.table.lock();
        let rows = table.presence.local_rows().filter(|row| !row.attached && selected(row));
        let gone: Vec<WorkloadId> = rows.map(|row| row.workload).collect();
        gone.iter().for_each(|&workload| table.deregister(Instant::now(), workload));
        drop(table);
        gone.iter().for_each(|&workload| self.forget(workload));
        self.wake();
    }

    /// Looks for probes that cannot wait until a lease is about to end: those that restore one, and
    /// those in a tunnel, which may close before then.
    pub(super) fn record_probes(&self) {
        let mut workloads = self.forwarder.workloads_with_tunnel();
        workloads.extend(self.table.lock().presence.lapsed());
        for batch in workloads.chunks(BATCH_SIZE) {
            let mut table = self.table.lock();
            for &workload in batch {
                let seen = self.forwarder.last_seen(workload);
                if let Some(at) = seen.filter(|at| at.elapsed() <= PROBE_POLL_INTERVAL * 2) {
                    table.presence.handle_seen(at, workload);
                }
            }
        }
    }

    /// Exchanges presence with siblings and publishes its events, until the future is dropped.
    /// `apply` sees each batch of events before the sessions do, while the table is locked.
    pub(super) async fn run(
        &self,
        peers: &ClusterPeers,
        apply: impl Fn(&PresenceTracker, &[PresenceEvent]),
    ) {
        loop {
            self.poll_presence(peers);
            let due = self.publish_events(&apply);
            let deadline = due.unwrap_or_else(Instant::now).into();
            tokio::select! {
                () = self.work.notified() => {}
                () = tokio::time::sleep_until(deadline), if due.is_some() => {}
                () = causeway_runtime::clock::next_tick(Duration::from_millis(250)) => {}
            }
        }
    }

    fn poll_presence(&self, peers: &ClusterPeers) {
        let mut table = self.table.lock();
        let now = Instant::now();
        for workload in table.presence.expiring(now) {
            if let Some(at) = self.forwarder.last_seen(workload) {
                table.presence.handle_seen(at, workload);
            }
        }
        table.presence.handle_timeout(now);
        for node in peers.connected() {
            while peers.has_capacity(node) {
                let Some(message) = table.presence.poll_transmit_to(node) else { break };
                peers.send_presence(node, &message);
            }
        }
    }

    fn track_death(&self, now: Instant, presence: &PresenceTracker, event: &PresenceEvent) {
        use PresenceEvent::{Changed, Gone, Up};
        let (Up(workload) | Changed(workload) | Gone(workload)) = *event else { return };
        match presence.get(workload) {
            Some(present) => self.deaths.lock().handle_present(now, present.row),
            None => self.deaths.lock().handle_absent(now, workload),
        }
        self.presence_changed.notify_one();
    }

    /// Publishes presence events, to `apply` first. Returns the next presence deadline.
    fn publish_events(
        &self,
        apply: impl Fn(&PresenceTracker, &[PresenceEvent]),
    ) -> Option<Instant> {
        loop {
            let mut table = self.table.lock();
            let events: Vec<PresenceEvent> =
                std::iter::from_fn(|| table.presence.poll_event()).take(BATCH_SIZE).collect();
            apply(&table.presence, &events);
            let now = Instant::now();
            for event in &events {
                self.track_death(now, &table.presence, event);
                if let PresenceEvent::Gone(workload) = event
                    && table.lost.handle_gone(now, *workload)
                {
                    self.statuses.lock().mark_lost(now, *workload);
                }
            }
            let due = table.presence.poll_timeout();
            drop(table);
            let last = events.len() < BATCH_SIZE;
            let mut services = Vec::new();
            for event in events {
                if let PresenceEvent::ServiceChanged(service) = event {
                    services.push(service);
                }
            }
            if !services.is_empty() {
                self.changes.notify_services(services);
            }
            if last {
                return due;
            }
        }
    }
}

/// Counts a control connection of an attached sidecar until dropped.
pub struct AttachmentGuard {
    workloads: Arc<LiveWorkloads>,
    workload: WorkloadId,
    /// Trust status of the sidecar's newest known SVID.
    peer_trust: Option<PeerTrust>,
}

impl AttachmentGuard {
    /// Records a newly issued SVID.
    pub fn record_renewal(&mut self, peer_trust: PeerTrust) {
        self.peer_trust = Some(peer_trust);
    }

    /// Whether the sidecar's newest SVID is revoked, so that it cannot reconnect.
    fn is_revoked(&self) -> bool {
        let check =
            |peer_trust: &PeerTrust| self.workloads.replica.node.bundles().check_trust(peer_trust);
        let revoked = |error| {
            matches!(error, VerifyError::Revoked { .. } | VerifyError::SignerRevoked { .. })
        };
        self.peer_trust.as_ref().and_then(|peer_trust| check(peer_trust).err()).is_some_and(revoked)
    }
}

impl Drop for AttachmentGuard {
    fn drop(&mut self) {
        let now = Instant::now();
        let revoked = self.is_revoked();
        let mut table = self.workloads.table.lock();
        let Some(count) = table.attached.get_mut(&self.workload) else { return };
        *count -= 1;
        if *count > 0 {
            return;
        }
        table.attached.remove(&self.workload);
        table.newest.remove(&self.workload);
        table.trust_reports.close(self.workload);
        table.exposed.forget(self.workload);
        if revoked {
            table.deregister(now, self.workload);
        } else {
            table.lost.close(now, self.workload);
            table.presence.handle_detach(now, self.workload);
        }
        // Under the lock, so that it cannot erase the demand of a new connection.
        self.workloads.demand.remove(self.workload);
        drop(table);
        if revoked {
            self.workloads.forget(self.workload);
        }
        self.workloads.wake();
        self.workloads.demand.publish();
    }
}
