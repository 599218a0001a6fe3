//! Tracks the workloads attached to this gateway: validates their rows, records them in the local
//! table and the merged view, and expires them.
//!
//! The submodules exchange tables with siblings (`replication`), hide outdated rows of dead ones
//! (`withdrawals`) and answer queries (`query`).

mod outbox;
mod query;
mod replica;
mod replication;
mod sibling;
#[cfg(test)]
mod tests;
mod withdrawals;

pub use sibling::SiblingPresenceStatus;

use crate::lease::LeaseTable;
use crate::view::PresenceView;
use crate::{
    Incarnation, PresenceConfig, PresenceCounters, PresenceEvent, PresenceMessage, RowChange,
    RowError, TableDigest, WorkloadRow,
};
use causeway_model::{Health, Locality, NodeId, ServiceName, WorkloadId};
use sibling::PresenceSibling;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;
use withdrawals::{RecentWithdrawals, WithdrawalCause};

/// The presence state of one gateway.
///
/// Call `handle_*` as events occur. Then drain [`poll_transmit`](Self::poll_transmit) and
/// [`poll_event`](Self::poll_event), and call [`handle_timeout`](Self::handle_timeout) at the time
/// returned by [`poll_timeout`](Self::poll_timeout), which can change with every input. Times must
/// not go backward.
///
/// Messages to a sibling should arrive in order, as on one stream. Loss, duplication and reordering
/// are repaired within about two seconds.
#[derive(Debug)]
pub struct PresenceTracker {
    node: NodeId,
    config: PresenceConfig,
    own: LocalTable,
    leases: LeaseTable,
    /// Local workloads whose leases expired while their control connections stayed open. They count
    /// as gone until they are seen again, as after a stopped process or paused machine resumes.
    lapsed: HashMap<WorkloadId, WorkloadRow>,
    peers: BTreeMap<NodeId, PresenceSibling>,
    view: PresenceView,
    withdrawals: RecentWithdrawals,
    counters: PresenceCounters,
    /// The latest time passed in.
    now: Instant,
    /// When leases were last extended because this process stalled.
    stalled: Option<Instant>,
    /// Whether this gateway sees so few siblings that it is the one cut off.
    isolated: bool,
    /// The round-robin position, so that a busy sibling does not starve the others.
    last_polled: NodeId,
}

impl PresenceTracker {
    /// Creates the tracker for the gateway `node`. `incarnation` must exceed that of all earlier
    /// processes of the node.
    pub fn new(
        node: NodeId,
        incarnation: Incarnation,
        config: PresenceConfig,
        now: Instant,
    ) -> Self {
        let mut view = PresenceView::new(node);
        view.events.throttle(config.service_interval, now);
        Self {
            node,
            own: LocalTable::new(incarnation, &config),
            leases: LeaseTable::new(config.lease, now),
            lapsed: HashMap::new(),
            peers: BTreeMap::new(),
            view,
            withdrawals: RecentWithdrawals::default(),
            counters: PresenceCounters::default(),
            now,
            stalled: None,
            isolated: false,
            last_polled: node,
            config,
        }
    }

    fn advance_clock(&mut self, now: Instant) {
        self.now = self.now.max(now);
        self.view.events.advance(self.now);
    }

    /// Registers or updates a local workload. Sets the row's `seq` and `attached`, and keeps the
    /// workload's known keys.
    ///
    /// # Errors
    /// The row is invalid, this gateway is at its workload limit, or the workload ID belongs to
    /// another identity, which prevents hijacking another workload's traffic. Nothing changes on
    /// error.
    pub fn handle_attach(&mut self, now: Instant, mut row: WorkloadRow) -> Result<(), RowError> {
        self.advance_clock(now);
        row.check()?;
        let workload = row.workload;
        let limit = self.config.max_rows_per_gateway;
        if self.own.get(workload).is_none() && self.own.len() >= limit {
            return Err(RowError::TooManyRows { workload, limit });
        }
        let own_differs = self.own.get(workload).is_some_and(|own| own.identity != row.identity);
        if own_differs || self.view.belongs_to_another(workload, &row.identity) {
            return Err(RowError::TakenId { workload, identity: row.identity });
        }
        // include keys from lost gateways: peers check an old connection against its original key
        for known in self.own.get(workload).into_iter().chain(self.view.rows_of(workload)) {
            row.keep_keys_of(known);
        }
        self.lapsed.remove(&workload);
        self.leases.grant(now, workload);
        self.update(WorkloadRow { attached: true, ..row });
        Ok(())
    }

    /// Records a probe or control message from a workload. Takes constant time unless it restores a
    /// lapsed workload. Ignored if the workload is not attached here.
    pub fn handle_seen(&mut self, now: Instant, workload: WorkloadId) {
        if !self.leases.renew(now, workload) {
            self.restore_lapsed(now, workload);
        }
    }

    /// Restores a workload whose lease expired while its control connection stayed open.
    fn restore_lapsed(&mut self, now: Instant, workload: WorkloadId) {
        let Some(row) = self.lapsed.remove(&workload) else { return };
        self.advance_clock(now);
        let has_capacity = self.own.len() < self.config.max_rows_per_gateway;
        if has_capacity && !self.view.belongs_to_another(workload, &row.identity) {
            self.leases.grant(now, workload);
            self.update(row);
        }
    }

    /// Removes a local workload immediately when it deregisters.
    pub fn handle_deregister(&mut self, now: Instant, workload: WorkloadId) {
        self.advance_clock(now);
        self.lapsed.remove(&workload);
        self.leases.end(workload);
        // They would list it as healthy again once the live gateways have withdrawn it.
        self.view.remove_dead_rows(workload);
        self.withdraw(workload);
        self.record_withdrawal(self.node, workload, WithdrawalCause::Deregistration);
    }

    /// Records that a local workload lost its last control connection. Its row stays while probes
    /// renew the lease.
    pub fn handle_detach(&mut self, now: Instant, workload: WorkloadId) {
        self.advance_clock(now);
        self.lapsed.remove(&workload);
        if let Some(row) = self.own.get(workload) {
            self.update(WorkloadRow { attached: false, ..WorkloadRow::clone(row) });
            // after a pause, this gateway may learn of the drain before it learns of the move
            self.drop_outdated_row(workload);
        }
    }

    /// Updates a local workload's health for one service. Ignored if it is not attached or does not
    /// serve it.
    pub fn handle_health(
        &mut self,
        now: Instant,
        workload: WorkloadId,
        service: &ServiceName,
        health: Health,
    ) {
        self.advance_clock(now);
        self.handle_seen(now, workload);
        let Some(row) = self.own.get(workload) else { return };
        let mut row = WorkloadRow::clone(row);
        if let Some(served) = row.services.iter_mut().find(|served| served.name == *service) {
            served.health = health;
            self.update(row);
        }
    }

    /// Records the key of a local workload's renewed SVID. Ignored if it is not attached or the key
    /// is unchanged.
    pub fn handle_renewed(&mut self, now: Instant, workload: WorkloadId, key: [u8; 32]) {
        self.advance_clock(now);
        if let Some(row) = self.own.get(workload).filter(|row| row.svid_key != key) {
            let mut row = WorkloadRow::clone(row);
            row.renew(key);
            self.update(row);
        }
    }

    fn update(&mut self, mut row: WorkloadRow) {
        self.view.names.intern(&mut row);
        if let Some(row) = self.own.put(row) {
            self.view.put(self.node, row, true);
        }
    }

    fn withdraw(&mut self, workload: WorkloadId) {
        if self.own.remove(workload) {
            self.view.remove(self.node, workload);
        }
    }

    /// The local workloads whose leases would expire at `now`. A caller that passes on probes with
    /// a delay should look for newer ones before [`handle_timeout`](Self::handle_timeout).
    pub fn expiring(&self, now: Instant) -> Vec<WorkloadId> {
        self.leases.expiring(now)
    }

    /// The local workloads whose leases have expired and can be restored, in any order.
    pub fn lapsed(&self) -> impl Iterator<Item = WorkloadId> {
        self.lapsed.keys().copied()
    }

    /// Handles expired timers.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.compensate_stall(now);
        self.advance_clock(now);
        while let Some(workload) = self.leases.expire(now) {
            self.counters.expired_leases += 1;
            if let Some(row) = self.own.get(workload).filter(|row| row.attached) {
                self.lapsed.insert(workload, WorkloadRow::clone(row));
                self.record_withdrawal(self.node, workload, WithdrawalCause::Silence);
            }
            self.withdraw(workload);
            for (&node, peer) in &self.peers {
                if peer.died_before_lease(now, &self.config) {
                    self.view.remove(node, workload);
                }
            }
        }
        self.update_isolation(now);
        for peer in self.peers.values_mut() {
            peer.handle_timeout(now, self.isolated, &self.config, &mut self.view);
        }
        self.peers.retain(|_, peer| !peer.is_removable());
        self.check_withdrawals();
    }

    /// A gateway that sees at most half of a cluster of three or more, counting itself, is
    /// isolated. It keeps its siblings' last rows instead of declaring their workloads gone. With
    /// two gateways, neither can tell.
    fn update_isolation(&mut self, now: Instant) {
        let members = self.peers.values().filter(|peer| peer.is_member());
        let (all, alive) = members
            .fold((1, 1), |(all, alive), peer| (all + 1, alive + usize::from(peer.is_alive())));
        let isolated = all > 2 && 2 * alive <= all;
        if self.isolated && !isolated {
            self.peers.values_mut().for_each(|peer| peer.begin_grace(now, &self.config));
        }
        self.isolated = isolated;
    }

    /// While this process is stalled (stopped, starved or paused), probes wait unread. Treating
    /// that as idle time would expire all local workloads at once.
    fn compensate_stall(&mut self, now: Instant) {
        let late = self.poll_timeout().is_some_and(|due| due + self.config.stall_threshold < now);
        let recent =
            self.stalled.is_some_and(|stalled| now < stalled + self.config.dead_gateway_grace);
        if late && !recent {
            self.stalled = Some(now);
            self.counters.stalls += 1;
            self.leases.extend_all(now);
            self.peers.values_mut().for_each(|peer| peer.reset_last_seen(now));
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout); `None` if no timer is pending.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let peers = self
            .peers
            .values()
            .filter_map(|peer| peer.next_timeout(self.now, &self.own, &self.config));
        let own = [
            self.leases.next_deadline(),
            self.view.events.next_deadline(),
            self.withdrawals.next_check,
        ];
        peers.chain(own.into_iter().flatten()).min()
    }

    /// The next change to the merged view. Workload events precede service events.
    pub fn poll_event(&mut self) -> Option<PresenceEvent> {
        self.view.events.poll()
    }
}

impl WorkloadRow {
    /// Validates the row.
    ///
    /// # Errors
    /// The first violation found.
    pub fn check(&self) -> Result<(), RowError> {
        let workload = self.workload;
        if self.services.len() > Self::MAX_SERVICES {
            return Err(RowError::TooManyServices { workload, count: self.services.len() });
        }
        if self.overlay.len() > Self::MAX_OVERLAY {
            return Err(RowError::TooManyAddresses { workload, count: self.overlay.len() });
        }
        if self.older_keys.len() > Self::MAX_OLDER_KEYS {
            return Err(RowError::TooManyKeys { workload, count: self.older_keys.len() });
        }
        if let Some(&address) = self.overlay.iter().find(|address| !is_valid_destination(address)) {
            return Err(RowError::BadAddress { workload, address });
        }
        self.check_text("release", &self.release, Self::MAX_RELEASE)?;
        self.check_text("region", &self.locality.region, Locality::MAX_LEN)?;
        self.check_text("zone", &self.locality.zone, Locality::MAX_LEN)?;
        let mut names = BTreeSet::new();
        if let Some(twice) = self.services.iter().find(|service| !names.insert(&service.name)) {
            return Err(RowError::DuplicateService { workload, name: twice.name.clone() });
        }
        match self.encoded_len() {
            len if len > Self::MAX_ENCODED => Err(RowError::TooLarge { workload, len }),
            _ => Ok(()),
        }
    }

    fn check_text(&self, what: &'static str, text: &str, max: usize) -> Result<(), RowError> {
        if text.len() > max || text.chars().any(char::is_control) {
            return Err(RowError::BadText { what, workload: self.workload, len: text.len(), max });
        }
        Ok(())
    }
}

fn is_valid_destination(address: &SocketAddr) -> bool {
    address.port() != 0 && !address.ip().is_unspecified() && !address.ip().is_multicast()
}

/// The rows of locally attached sidecars, and their journal. Each change increments the version.
/// The journal keeps each row's last change and the most recent removals, so it can update any
/// replica at version `floor` or later.
#[derive(Debug)]
struct LocalTable {
    incarnation: Incarnation,
    version: u64,
    digest: TableDigest,
    rows: BTreeMap<WorkloadId, Arc<WorkloadRow>>,
    journal: BTreeMap<u64, RowChange>,
    tombstones: VecDeque<u64>,
    max_tombstones: usize,
    floor: u64,
}

impl LocalTable {
    fn new(incarnation: Incarnation, config: &PresenceConfig) -> Self {
        Self {
            incarnation,
            version: 0,
            digest: TableDigest::default(),
            rows: BTreeMap::new(),
            journal: BTreeMap::new(),
            tombstones: VecDeque::new(),
            // the newest change must be in the journal, or a delta could not end at the current
            // version
            max_tombstones: config.max_tombstones.max(1),
            floor: 0,
        }
    }

    fn len(&self) -> usize {
        self.rows.len()
    }

    fn get(&self, workload: WorkloadId) -> Option<&Arc<WorkloadRow>> {
        self.rows.get(&workload)
    }

    fn rows(&self) -> impl Iterator<Item = &Arc<WorkloadRow>> {
        self.rows.values()
    }

    /// Whether the journal reaches back to `version`.
    fn covers(&self, version: u64) -> bool {
        version >= self.floor
    }

    /// Adds or replaces a row. Returns the stored row, or `None` if nothing changed.
    fn put(&mut self, mut row: WorkloadRow) -> Option<Arc<WorkloadRow>> {
        let workload = row.workload;
        if let Some(old) = self.rows.get(&workload) {
            if old.attached == row.attached
                && old.has_same_endpoint(&row)
                && old.has_same_keys(&row)
            {
                return None;
            }
            self.digest.remove(workload, old.seq);
            self.journal.remove(&old.seq);
        }
        self.version += 1;
        row.seq = self.version;
        let row = Arc::new(row);
        self.digest.add(workload, row.seq);
        self.journal.insert(row.seq, RowChange::Up(row.clone()));
        self.rows.insert(workload, row.clone());
        Some(row)
    }

    /// Removes a row; returns whether it was there.
    fn remove(&mut self, workload: WorkloadId) -> bool {
        let Some(old) = self.rows.remove(&workload) else { return false };
        self.digest.remove(workload, old.seq);
        self.journal.remove(&old.seq);
        self.version += 1;
        self.journal.insert(self.version, RowChange::Gone { workload, seq: self.version });
        self.tombstones.push_back(self.version);
        if self.tombstones.len() > self.max_tombstones
            && let Some(oldest) = self.tombstones.pop_front()
        {
            self.journal.remove(&oldest);
            self.floor = oldest;
        }
        true
    }

    /// One message's worth of changes after `version`, and the resulting version.
    fn changes_after(&self, version: u64, max_rows: usize) -> (Vec<RowChange>, u64) {
        let mut changes = Vec::new();
        let mut bytes = 0;
        let mut to = version;
        for (&seq, change) in self.journal.range((Bound::Excluded(version), Bound::Unbounded)) {
            if changes.len() >= max_rows || bytes >= PresenceMessage::MAX_BYTES {
                break;
            }
            bytes += change.encoded_len();
            changes.push(change.clone());
            to = seq;
        }
        (changes, to)
    }
}
