//! A sibling gateway: whether it lives, the copy of its table, and what it has still to be told.

use crate::local_table::LocalTable;
use crate::outbox::PresenceOutbox;
use crate::replica::{ReplicaSyncStatus, RowBudget, TableReplica, TableSnapshotPart};
use crate::view::PresenceView;
use crate::{Incarnation, PresenceConfig, PresenceMessage};
use causeway_model::{NodeId, WorkloadId};
use std::time::Instant;

/// A sibling as this gateway sees it, for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiblingPresenceStatus {
    /// The sibling.
    pub node: NodeId,
    /// Whether a connection to it is up.
    pub connected: bool,
    /// Whether it was heard of lately.
    pub alive: bool,
    /// Its process, if it was heard of.
    pub incarnation: Option<Incarnation>,
    /// The version of the copy of its table.
    pub version: u64,
    /// How many of its rows are held.
    pub rows: usize,
    /// Whether its process has said what its table looks like, and the copy is as new as that.
    pub synced: bool,
}

#[derive(Clone, Copy, Debug)]
enum SiblingLiveness {
    /// Nothing was heard since it was forgotten, or ever; no rows.
    Unknown,
    Alive {
        last_seen: Instant,
    },
    Dead {
        since: Instant,
    },
}

/// When something is to be sent again.
#[derive(Clone, Copy, Debug)]
struct SendSchedule {
    heartbeat: Instant,
    digest: Instant,
}

#[derive(Debug)]
pub(crate) struct PresenceSibling {
    node: NodeId,
    /// False once it was removed from the cluster: it is not believed any more, and forgotten after the grace.
    member: bool,
    liveness: SiblingLiveness,
    schedule: Option<SendSchedule>,
    outbox: PresenceOutbox,
    pub(crate) replica: TableReplica,
    /// Its rows stay so long although it is dead, because this gateway is the one that is cut off.
    held_until: Option<Instant>,
    requested: Option<Instant>,
    /// The newest version that its process said its table has.
    announced: Option<u64>,
    /// Requests for the whole table since a digest was last equal.
    full_requests: u32,
}

impl PresenceSibling {
    pub(crate) fn new(node: NodeId) -> Self {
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

    pub(crate) fn is_member(&self) -> bool {
        self.member
    }

    /// Whether nothing of it is left to remember.
    pub(crate) fn is_removable(&self) -> bool {
        !self.member && matches!(self.liveness, SiblingLiveness::Unknown)
    }

    pub(crate) fn status(&self) -> SiblingPresenceStatus {
        SiblingPresenceStatus {
            node: self.node,
            connected: self.outbox.is_up(),
            alive: matches!(self.liveness, SiblingLiveness::Alive { .. }),
            incarnation: self.replica.incarnation(),
            version: self.replica.version(),
            rows: self.replica.len(),
            synced: self.announced.is_some_and(|version| version <= self.replica.version()),
        }
    }

    pub(crate) fn connected(&mut self, now: Instant, own: &LocalTable, config: &PresenceConfig) {
        self.member = true;
        self.outbox.open(own);
        self.replica.abandon_staging();
        self.requested = None;
        self.schedule =
            Some(SendSchedule { heartbeat: now + config.heartbeat, digest: now + config.digest_interval });
    }

    pub(crate) fn disconnected(&mut self) {
        self.outbox.close();
        self.schedule = None;
    }

    pub(crate) fn removed(&mut self, now: Instant, view: &mut PresenceView) {
        self.disconnected();
        self.member = false;
        if let SiblingLiveness::Alive { .. } = self.liveness {
            self.mark_dead(now, view);
        }
    }

    fn mark_dead(&mut self, since: Instant, view: &mut PresenceView) {
        self.liveness = SiblingLiveness::Dead { since };
        self.replica.set_alive(false, view);
    }

    /// Whether it was heard of lately.
    pub(crate) fn is_alive(&self) -> bool {
        matches!(self.liveness, SiblingLiveness::Alive { .. })
    }

    /// This gateway hears most of its siblings again: those that are not heard yet have their grace from now on.
    pub(crate) fn begin_grace(&mut self, now: Instant, config: &PresenceConfig) {
        if let SiblingLiveness::Dead { .. } = self.liveness {
            self.held_until = Some(now + config.dead_gateway_grace);
        }
    }

    /// Until when the rows of a gateway that died at `since` stay.
    fn rows_expire_at(&self, since: Instant, config: &PresenceConfig) -> Instant {
        let grace = since + config.dead_gateway_grace;
        self.held_until.map_or(grace, |held| held.max(grace))
    }

    /// This process stood still, so the silence may have been its own.
    pub(crate) fn reset_last_seen(&mut self, now: Instant) {
        if let SiblingLiveness::Alive { last_seen: handle_incarnation } = &mut self.liveness {
            *handle_incarnation = now;
        }
    }

    /// A message of `incarnation` came; returns false if a newer one fences it.
    pub(crate) fn handle_incarnation(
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
                let since = if let SiblingLiveness::Dead { since } = self.liveness { since } else { now };
                self.replica.fence(incarnation, since + config.dead_gateway_grace, view);
                self.requested = None;
                self.announced = None;
                self.full_requests = 0;
            }
        }
        self.liveness = SiblingLiveness::Alive { last_seen: now };
        if self.held_until.take().is_some() {
            // it says everything again, and what it does not say has its grace
            self.replica.release(now + config.dead_gateway_grace);
        }
        self.replica.set_alive(true, view);
        true
    }

    /// What a message of the current incarnation says of its sender's table; returns whether rows were asked for.
    pub(crate) fn handle_message(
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
            | PresenceMessage::Digest { version, digest, .. } => self.replica.compare(version, Some(digest)),
            PresenceMessage::Heartbeat { version, .. } => self.replica.compare(version, None),
            PresenceMessage::Deltas { from, to, changes, .. } => {
                self.replica.apply((from, to), changes, budget, view)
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
            ReplicaSyncStatus::Behind => self.request(now, false, config),
            ReplicaSyncStatus::Different => self.request(now, true, config),
        }
    }

    /// Asks for what is missing, unless it is on its way. Asking for everything backs off, so that a copy that can never
    /// be equal (a limit was reached, the sibling lies) does not cost a whole table every few seconds.
    fn request(&mut self, now: Instant, full: bool, config: &PresenceConfig) -> bool {
        const MAX_DOUBLINGS: u32 = 7;
        let doublings = if full { self.full_requests.min(MAX_DOUBLINGS) } else { 0 };
        let interval = config.request_interval * (1 << doublings);
        let too_soon = self.requested.is_some_and(|requested| now < requested + interval);
        if !self.outbox.is_up() || too_soon || self.replica.is_staging(now) {
            return false;
        }
        self.requested = Some(now);
        self.full_requests += u32::from(full);
        self.outbox.queue_request(full);
        true
    }

    /// The sibling asks for rows: it has a version of the table of an incarnation, and wants the rest or all.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        request: (Incarnation, u64, bool),
        own: &LocalTable,
        config: &PresenceConfig,
    ) {
        let (incarnation, have, full) = request;
        // what it has of another process is worth nothing
        let have = if incarnation == own.incarnation { have } else { 0 };
        if self.outbox.is_up() {
            self.outbox.handle_request(now, have, full, own, config);
        }
    }

    pub(crate) fn poll(
        &mut self,
        now: Instant,
        own: &LocalTable,
        config: &PresenceConfig,
    ) -> Option<PresenceMessage> {
        self.outbox.poll(now, own, &self.replica, config)
    }

    /// Whether the sibling fell silent a whole lease before a workload whose lease runs out `now`: then what it said of that one is the
    /// older word. If both fell silent together, this gateway may be the one that is cut off.
    pub(crate) fn died_before_lease(&self, now: Instant, config: &PresenceConfig) -> bool {
        matches!(self.liveness, SiblingLiveness::Dead { since } if since + config.lease < now)
    }

    /// `workload` is gone by a newer word: what is still held of what a silent or older sibling said of it goes.
    pub(crate) fn drop_orphan(&mut self, workload: WorkloadId, view: &mut PresenceView) {
        self.replica.drop_orphan(workload, view);
    }

    /// Time has passed. `isolated`: this gateway hears so few of its siblings that it is itself the one that is cut off.
    pub(crate) fn handle_timeout(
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
        if let SiblingLiveness::Alive { last_seen: handle_incarnation } = self.liveness
            && handle_incarnation + config.gateway_timeout <= now
        {
            self.mark_dead(handle_incarnation + config.gateway_timeout, view);
        }
        if let SiblingLiveness::Dead { since } = self.liveness
            && self.rows_expire_at(since, config) <= now
        {
            if isolated && self.member {
                let until = now + config.dead_gateway_grace;
                self.held_until = Some(until);
                // a moment longer than the next look: they are not to go in between
                self.replica.hold(until + config.dead_gateway_grace, view);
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

    pub(crate) fn next_timeout(
        &self,
        now: Instant,
        own: &LocalTable,
        config: &PresenceConfig,
    ) -> Option<Instant> {
        let liveness = match self.liveness {
            SiblingLiveness::Unknown => None,
            SiblingLiveness::Alive { last_seen: handle_incarnation } => {
                Some(handle_incarnation + config.gateway_timeout)
            }
            SiblingLiveness::Dead { since } => Some(self.rows_expire_at(since, config)),
        };
        let next_send = self.schedule.map(|schedule| schedule.heartbeat.min(schedule.digest));
        [liveness, next_send, self.replica.next_orphan(), self.outbox.next_deadline(now, own)]
            .into_iter()
            .flatten()
            .min()
    }
}
