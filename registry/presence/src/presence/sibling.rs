//! Per-sibling state: liveness, the replica of its table and its outbox.

use super::LocalTable;
use super::outbox::{PresenceOutbox, RequestedRows};
use super::replica::{ReplicaSyncStatus, RowBudget, TableReplica, TableSnapshotPart};
use crate::view::PresenceView;
use crate::{Incarnation, PresenceConfig, PresenceMessage};
use causeway_model::{Backoff, NodeId};
use std::time::Instant;

/// A sibling's status, for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiblingPresenceStatus {
    /// The sibling.
    pub node: NodeId,
    /// Whether a connection to it is up.
    pub connected: bool,
    /// Whether it was seen recently.
    pub alive: bool,
    /// Its incarnation, if known.
    pub incarnation: Option<Incarnation>,
    /// The version of the replica of its table.
    pub version: u64,
    /// The number of its rows stored here.
    pub rows: usize,
    /// Whether it has announced a table version and the replica has reached it.
    pub synced: bool,
}

#[derive(Clone, Copy, Debug)]
enum SiblingLiveness {
    /// Never seen, or expired. It has no rows.
    Unknown,
    Alive {
        last_seen: Instant,
    },
    Dead {
        since: Instant,
    },
}

/// When the next periodic messages are due.
#[derive(Clone, Copy, Debug)]
struct SendSchedule {
    heartbeat: Instant,
    digest: Instant,
}

#[derive(Debug)]
pub(super) struct PresenceSibling {
    node: NodeId,
    /// False once it is removed from the cluster. Its messages are then rejected, and it is dropped
    /// after the grace period.
    member: bool,
    liveness: SiblingLiveness,
    schedule: Option<SendSchedule>,
    outbox: PresenceOutbox,
    pub(super) replica: TableReplica,
    /// Keeps a dead sibling's rows until this time, because this gateway is the isolated one.
    held_until: Option<Instant>,
    requested: Option<Instant>,
    /// The newest table version that its incarnation announced.
    announced: Option<u64>,
    /// The number of full requests since the last matching digest.
    full_requests: u32,
}

impl PresenceSibling {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            member: true,
            liveness: SiblingLiveness::Unknown,
            schedule: None,
            outbox: PresenceOutbox::default(),
            replica: TableReplica::new(node),
            held_until: None,
            requested: None,
            announced: None,
            full_requests: 0,
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.member
    }

    /// Whether this entry can be dropped.
    pub(super) fn is_removable(&self) -> bool {
        !self.member && matches!(self.liveness, SiblingLiveness::Unknown)
    }

    pub(super) fn status(&self) -> SiblingPresenceStatus {
        SiblingPresenceStatus {
            node: self.node,
            connected: self.outbox.is_up(),
            alive: self.is_alive(),
            incarnation: self.replica.incarnation(),
            version: self.replica.version(),
            rows: self.replica.len(),
            synced: self.announced.is_some_and(|version| version <= self.replica.version()),
        }
    }

    pub(super) fn connected(&mut self, now: Instant, own: &LocalTable, config: &PresenceConfig) {
        self.member = true;
        self.outbox.open(own);
        self.replica.abandon_staging();
        self.requested = None;
        self.schedule = Some(SendSchedule {
            heartbeat: now + config.heartbeat,
            digest: now + config.digest_interval,
        });
    }

    pub(super) fn disconnected(&mut self) {
        self.outbox.close();
        self.schedule = None;
    }

    pub(super) fn removed(&mut self, now: Instant, view: &mut PresenceView) {
        self.disconnected();
        self.member = false;
        if self.is_alive() {
            self.mark_dead(now, view);
        }
    }

    fn mark_dead(&mut self, since: Instant, view: &mut PresenceView) {
        self.liveness = SiblingLiveness::Dead { since };
        self.replica.set_alive(false, view);
    }

    /// Whether it was seen recently.
    pub(super) fn is_alive(&self) -> bool {
        matches!(self.liveness, SiblingLiveness::Alive { .. })
    }

    /// Whether it is alive, and has sent a message at `time` or later.
    pub(super) fn was_seen_since(&self, time: Instant) -> bool {
        matches!(self.liveness, SiblingLiveness::Alive { last_seen } if last_seen >= time)
    }

    /// Restarts a dead sibling's grace period, after this gateway stops being isolated.
    pub(super) fn begin_grace(&mut self, now: Instant, config: &PresenceConfig) {
        if let SiblingLiveness::Dead { .. } = self.liveness {
            self.held_until = Some(now + config.dead_gateway_grace);
        }
    }

    /// When the rows of a sibling that died at `since` expire.
    fn rows_expire_at(&self, since: Instant, config: &PresenceConfig) -> Instant {
        let grace = since + config.dead_gateway_grace;
        self.held_until.map_or(grace, |held| held.max(grace))
    }

    /// Resets the idle time after a local stall, which may have caused it.
    pub(super) fn reset_last_seen(&mut self, now: Instant) {
        if let SiblingLiveness::Alive { last_seen } = &mut self.liveness {
            *last_seen = now;
        }
    }

    /// Records a message from `incarnation`. Returns false if a newer incarnation fences it.
    pub(super) fn handle_incarnation(
        &mut self,
        now: Instant,
        incarnation: Incarnation,
        config: &PresenceConfig,
        view: &mut PresenceView,
    ) -> bool {
        match self.replica.incarnation() {
            Some(known) if incarnation < known => return false,
            Some(known) if incarnation == known => {}
            _ => {
                let since =
                    if let SiblingLiveness::Dead { since } = self.liveness { since } else { now };
                self.replica.fence(incarnation, since + config.dead_gateway_grace, view);
                self.requested = None;
                self.announced = None;
                self.full_requests = 0;
            }
        }
        self.liveness = SiblingLiveness::Alive { last_seen: now };
        if self.held_until.take().is_some() {
            // the sibling resends its table; rows that it omits expire after the grace period
            self.replica.release(now + config.dead_gateway_grace);
        }
        self.replica.set_alive(true, view);
        true
    }

    /// Applies a message from the current incarnation. Returns whether rows were requested.
    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        message: PresenceMessage,
        budget: RowBudget,
        config: &PresenceConfig,
        view: &mut PresenceView,
    ) -> bool {
        if let PresenceMessage::Hello { version, .. }
        | PresenceMessage::Digest { version, .. }
        | PresenceMessage::Heartbeat { version, .. } = message
        {
            self.announced = self.announced.max(Some(version));
        }
        let status = match message {
            PresenceMessage::Hello { version, digest, .. }
            | PresenceMessage::Digest { version, digest, .. } => {
                self.replica.compare(version, Some(digest))
            }
            PresenceMessage::Heartbeat { version, .. } => self.replica.compare(version, None),
            PresenceMessage::Deltas { from, to, changes, .. } => {
                self.replica.apply(from, to, changes, budget, view)
            }
            PresenceMessage::Snapshot { version, part, last, rows, .. } => {
                self.replica.stage(
                    now,
                    TableSnapshotPart { version, number: part, last, rows },
                    budget,
                    view,
                );
                ReplicaSyncStatus::NoGap
            }
            PresenceMessage::SnapshotRequest { .. } => ReplicaSyncStatus::NoGap,
        };
        match status {
            ReplicaSyncStatus::NoGap => false,
            ReplicaSyncStatus::Equal => {
                self.full_requests = 0;
                false
            }
            ReplicaSyncStatus::Behind => self.request(now, RequestedRows::Missing, config),
            ReplicaSyncStatus::Different => self.request(now, RequestedRows::All, config),
        }
    }

    /// Requests missing rows, unless they are already in transit. Full requests back off, so that a
    /// replica that can never match (a limit was reached, or the sibling is faulty) does not cost a
    /// snapshot every few seconds.
    fn request(&mut self, now: Instant, rows: RequestedRows, config: &PresenceConfig) -> bool {
        const MAX_GROWTH: u32 = 128;
        let full = rows == RequestedRows::All;
        let backoff = Backoff::new(config.request_interval, config.request_interval * MAX_GROWTH);
        let interval = backoff.delay_after(if full { self.full_requests } else { 0 });
        let too_soon = self.requested.is_some_and(|requested| now < requested + interval);
        if !self.outbox.is_up() || too_soon || self.replica.is_staging(now) {
            return false;
        }
        self.requested = Some(now);
        self.full_requests += u32::from(full);
        self.outbox.queue_request(rows);
        true
    }

    /// Handles the sibling's request for `rows`. It has version `have` of `incarnation`.
    pub(super) fn handle_request(
        &mut self,
        now: Instant,
        incarnation: Incarnation,
        have: u64,
        rows: RequestedRows,
        own: &LocalTable,
        config: &PresenceConfig,
    ) {
        // a version from another incarnation is meaningless
        let have = if incarnation == own.incarnation { have } else { 0 };
        if self.outbox.is_up() {
            self.outbox.handle_request(now, have, rows, own, config);
        }
    }

    pub(super) fn poll(
        &mut self,
        now: Instant,
        own: &LocalTable,
        config: &PresenceConfig,
    ) -> Option<PresenceMessage> {
        self.outbox.poll(now, own, &self.replica, config)
    }

    /// Whether the sibling died more than one lease before `now`. If so, its rows are older than a
    /// local lease that expires now. If both went idle together, this gateway may be the isolated
    /// one.
    pub(super) fn died_before_lease(&self, now: Instant, config: &PresenceConfig) -> bool {
        matches!(self.liveness, SiblingLiveness::Dead { since } if since + config.lease < now)
    }

    fn hold_rows(&mut self, now: Instant, config: &PresenceConfig, view: &mut PresenceView) {
        let until = now + config.dead_gateway_grace;
        self.held_until = Some(until);
        // hold past the next check, so that the rows do not expire in between
        self.replica.hold(until + config.dead_gateway_grace, view);
    }

    /// Handles timers. `isolated` means that this gateway sees so few siblings that it is the one
    /// cut off.
    pub(super) fn handle_timeout(
        &mut self,
        now: Instant,
        isolated: bool,
        config: &PresenceConfig,
        view: &mut PresenceView,
    ) {
        if let Some(schedule) = &mut self.schedule {
            if schedule.heartbeat <= now {
                schedule.heartbeat = now + config.heartbeat;
                self.outbox.queue_heartbeat();
            }
            if schedule.digest <= now {
                schedule.digest = now + config.digest_interval;
                self.outbox.queue_digest();
            }
        }
        if let SiblingLiveness::Alive { last_seen } = self.liveness
            && last_seen + config.gateway_timeout <= now
        {
            self.mark_dead(last_seen + config.gateway_timeout, view);
        }
        if let SiblingLiveness::Dead { since } = self.liveness
            && self.rows_expire_at(since, config) <= now
        {
            if isolated && self.member {
                self.hold_rows(now, config, view);
            } else {
                self.replica.clear(view);
                self.held_until = None;
                self.liveness = SiblingLiveness::Unknown;
            }
        }
        if self.replica.next_orphan().is_some_and(|until| until <= now) {
            self.replica.drop_orphans(now, view);
        }
    }

    pub(super) fn next_timeout(
        &self,
        now: Instant,
        own: &LocalTable,
        config: &PresenceConfig,
    ) -> Option<Instant> {
        let liveness = match self.liveness {
            SiblingLiveness::Unknown => None,
            SiblingLiveness::Alive { last_seen } => Some(last_seen + config.gateway_timeout),
            SiblingLiveness::Dead { since } => Some(self.rows_expire_at(since, config)),
        };
        let next_send = self.schedule.map(|schedule| schedule.heartbeat.min(schedule.digest));
        [liveness, next_send, self.replica.next_orphan(), self.outbox.next_deadline(now, own)]
            .into_iter()
            .flatten()
            .min()
    }
}
