//! The replica of a sibling's table.
//!
//! One invariant makes lost, duplicated and reordered messages harmless: a replica at version `v`
//! holds the final state of every row last changed at or before `v`. Deltas apply only if the
//! replica is not older than their start, and only their changes after `v` are used. A snapshot
//! replaces everything.
//!
//! Refused rows are the exception. If a workload's new row is invalid, the previous row stays until
//! a valid one or a removal arrives, and the digests differ until then.

use crate::view::PresenceView;
use crate::{Incarnation, RowChange, RowError, TableDigest, WorkloadRow};
use causeway_model::{NodeId, WorkloadId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A snapshot is requested again if no part arrives for this long.
const STAGING_TIMEOUT: Duration = Duration::from_secs(1);

/// Limits on accepting a sibling's rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowBudget {
    /// Maximum number of rows per gateway.
    pub(super) per_gateway: usize,
    /// Remaining capacity for the rows of all siblings.
    pub(super) remaining: usize,
}

/// What a message reveals about the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaSyncStatus {
    /// No missing changes were detected.
    NoGap,
    /// The replica matches the table.
    Equal,
    /// Changes are missing.
    Behind,
    /// Same version but a different digest: a snapshot is needed.
    Different,
}

#[derive(Debug)]
pub(super) struct TableReplica {
    node: NodeId,
    alive: bool,
    incarnation: Option<Incarnation>,
    version: u64,
    digest: TableDigest,
    rows: BTreeMap<WorkloadId, ReplicatedRow>,
    staging: Option<StagedSnapshot>,
    /// No later than the first orphaned row's expiry. Cached, because finding it scans all rows.
    next_orphan: Option<Instant>,
    /// Rows dropped because of a count limit since the last `take_refused`.
    refused: u64,
    bad: BadRows,
}

/// Rows dropped as invalid.
#[derive(Debug, Default)]
struct BadRows {
    /// The count since the last `take_bad`.
    count: u64,
    /// The first error of this incarnation, until it is taken.
    first: Option<RowError>,
    reported: bool,
}

impl BadRows {
    /// Validates `row` and records any error.
    fn accept(&mut self, row: &WorkloadRow) -> bool {
        let Err(error) = row.check() else { return true };
        self.count += 1;
        if !std::mem::replace(&mut self.reported, true) {
            self.first = Some(error);
        }
        false
    }
}

#[derive(Debug)]
struct ReplicatedRow {
    row: Arc<WorkloadRow>,
    /// The expiry time, if the row is an orphan from an older incarnation.
    orphan_until: Option<Instant>,
}

/// The snapshot parts received so far, in any order. Snapshots of one version have identical parts,
/// so a repeated snapshot fills the gaps.
#[derive(Debug)]
struct StagedSnapshot {
    version: u64,
    parts: BTreeSet<u32>,
    last_part: Option<u32>,
    rows: BTreeMap<WorkloadId, Arc<WorkloadRow>>,
    /// Workloads whose rows were invalid. Their existing rows are kept.
    bad: BTreeSet<WorkloadId>,
    last_part_at: Instant,
}

impl StagedSnapshot {
    fn new(version: u64, now: Instant) -> Self {
        let rows = BTreeMap::new();
        let bad = BTreeSet::new();
        Self { version, parts: BTreeSet::new(), last_part: None, rows, bad, last_part_at: now }
    }

    /// Adds a part and returns the number of rows dropped over the limit.
    fn add(&mut self, part: TableSnapshotPart, budget: RowBudget, bad: &mut BadRows) -> u64 {
        if !self.parts.insert(part.number) {
            return 0;
        }
        if part.last {
            self.last_part = Some(part.number);
        }
        let mut refused = 0;
        for row in part.rows {
            if self.rows.len() + self.bad.len() >= budget.per_gateway {
                refused += 1;
            } else if bad.accept(&row) {
                self.rows.insert(row.workload, row);
            } else {
                self.bad.insert(row.workload);
            }
        }
        refused
    }

    /// Whether all parts have arrived.
    fn is_complete(&self) -> bool {
        let wanted = self.last_part.and_then(|last| usize::try_from(last).ok());
        wanted.is_some_and(|last| self.parts.len() > last)
    }
}

/// A part of a snapshot.
pub(super) struct TableSnapshotPart {
    pub(super) version: u64,
    pub(super) number: u32,
    pub(super) last: bool,
    pub(super) rows: Vec<Arc<WorkloadRow>>,
}

impl TableReplica {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            alive: false,
            incarnation: None,
            version: 0,
            digest: TableDigest::default(),
            rows: BTreeMap::new(),
            staging: None,
            next_orphan: None,
            refused: 0,
            bad: BadRows::default(),
        }
    }

    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// The number of rows, including those of older incarnations.
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether a snapshot is being received.
    pub(super) fn is_staging(&self, now: Instant) -> bool {
        self.staging.as_ref().is_some_and(|staging| now < staging.last_part_at + STAGING_TIMEOUT)
    }

    pub(super) fn abandon_staging(&mut self) {
        self.staging = None;
    }

    /// Marks the sibling as alive or dead. Rows that the view has dropped return with it.
    pub(super) fn set_alive(&mut self, alive: bool, view: &mut PresenceView) {
        if self.alive != alive {
            self.alive = alive;
            let current = self.rows.iter().filter(|(_, held)| held.orphan_until.is_none());
            for (&workload, held) in current {
                if alive {
                    view.put(self.node, held.row.clone(), true);
                } else {
                    view.mark_dead(self.node, workload);
                }
            }
        }
    }

    /// Switches to a new incarnation. The old one's rows become orphans that expire by `until`.
    pub(super) fn fence(
        &mut self,
        incarnation: Incarnation,
        until: Instant,
        view: &mut PresenceView,
    ) {
        for (&workload, held) in &mut self.rows {
            if held.orphan_until.is_none() {
                held.orphan_until = Some(until);
                view.mark_dead(self.node, workload);
            }
        }
        self.next_orphan = self.first_orphan();
        self.incarnation = Some(incarnation);
        self.version = 0;
        self.digest = TableDigest::default();
        self.staging = None;
        self.bad.reported = false;
    }

    /// Keeps a dead sibling's rows until `until`, except those that a live sibling also reports.
    /// The sibling must resend its table when it returns.
    pub(super) fn hold(&mut self, until: Instant, view: &mut PresenceView) {
        if let Some(incarnation) = self.incarnation {
            self.fence(incarnation, until, view);
        }
        let node = self.node;
        self.rows.retain(|&workload, held| {
            held.orphan_until = Some(until);
            // the local row does not count, because it may expire first
            let elsewhere = view.is_known_elsewhere(workload);
            if elsewhere {
                view.remove(node, workload);
            }
            !elsewhere
        });
        self.next_orphan = self.first_orphan();
    }

    /// Makes held rows expire by `until`.
    pub(super) fn release(&mut self, until: Instant) {
        let held = self.rows.values_mut().filter_map(|held| held.orphan_until.as_mut());
        held.for_each(|orphan_until| *orphan_until = until.min(*orphan_until));
        self.next_orphan = self.first_orphan();
    }

    /// When to call [`Self::drop_orphans`].
    pub(super) fn next_orphan(&self) -> Option<Instant> {
        self.next_orphan
    }

    fn first_orphan(&self) -> Option<Instant> {
        self.rows.values().filter_map(|held| held.orphan_until).min()
    }

    /// The number of rows dropped over a limit since the last call.
    pub(super) fn take_refused(&mut self) -> u64 {
        std::mem::take(&mut self.refused)
    }

    /// The number of invalid rows since the last call.
    pub(super) fn take_bad(&mut self) -> u64 {
        std::mem::take(&mut self.bad.count)
    }

    /// Returns, once, the error for this incarnation's first invalid row.
    pub(super) fn take_first_bad(&mut self) -> Option<RowError> {
        self.bad.first.take()
    }

    pub(super) fn drop_orphans(&mut self, now: Instant, view: &mut PresenceView) {
        let due = |held: &ReplicatedRow| held.orphan_until.is_some_and(|until| until <= now);
        for (workload, _) in self.rows.extract_if(.., |_, held| due(held)) {
            view.remove(self.node, workload);
        }
        self.next_orphan = self.first_orphan();
    }

    /// Clears everything, including the incarnation.
    pub(super) fn clear(&mut self, view: &mut PresenceView) {
        self.rows.keys().for_each(|&workload| view.remove(self.node, workload));
        let bad = BadRows { reported: false, ..std::mem::take(&mut self.bad) };
        *self = Self { refused: self.refused, bad, ..Self::new(self.node) };
    }

    /// Compares the replica with the sibling's version and digest.
    pub(super) fn compare(&self, version: u64, digest: Option<TableDigest>) -> ReplicaSyncStatus {
        match (version.cmp(&self.version), digest) {
            (std::cmp::Ordering::Greater, _) => ReplicaSyncStatus::Behind,
            (std::cmp::Ordering::Equal, Some(digest)) if digest == self.digest => {
                ReplicaSyncStatus::Equal
            }
            (std::cmp::Ordering::Equal, Some(_)) => ReplicaSyncStatus::Different,
            // superseded by later messages, or no digest
            _ => ReplicaSyncStatus::NoGap,
        }
    }

    /// Applies deltas. `changes` must be in version order.
    pub(super) fn apply(
        &mut self,
        from: u64,
        to: u64,
        changes: Vec<RowChange>,
        mut budget: RowBudget,
        view: &mut PresenceView,
    ) -> ReplicaSyncStatus {
        if to <= self.version {
            return ReplicaSyncStatus::NoGap;
        }
        if from > self.version {
            return ReplicaSyncStatus::Behind;
        }
        let known = self.version;
        for change in changes.into_iter().filter(|change| change.seq() > known) {
            match change {
                RowChange::Up(row) if !self.bad.accept(&row) => {}
                RowChange::Up(row) => self.put(row, &mut budget, view),
                RowChange::Gone { workload, .. } => self.remove(workload, view),
            }
        }
        self.version = to;
        self.staging.take_if(|staging| staging.version < to);
        ReplicaSyncStatus::NoGap
    }

    /// Stages a snapshot part. Rows over the per-gateway limit are counted and dropped.
    pub(super) fn stage(
        &mut self,
        now: Instant,
        part: TableSnapshotPart,
        budget: RowBudget,
        view: &mut PresenceView,
    ) {
        // every part but the last has a row, so the row limit also bounds the parts
        let too_many = usize::try_from(part.number).is_ok_and(|number| number > budget.per_gateway);
        if part.version < self.version || too_many {
            return;
        }
        let mut staging = match self.staging.take() {
            Some(staging) if staging.version >= part.version => staging,
            _ => StagedSnapshot::new(part.version, now),
        };
        if staging.version == part.version {
            staging.last_part_at = now;
            self.refused += staging.add(part, budget, &mut self.bad);
        }
        if staging.is_complete() {
            self.replace(staging, budget, view);
        } else {
            self.staging = Some(staging);
        }
    }

    /// Replaces the replica with a snapshot. Orphaned rows are left to expire.
    fn replace(
        &mut self,
        snapshot: StagedSnapshot,
        mut budget: RowBudget,
        view: &mut PresenceView,
    ) {
        let missing = |(workload, held): (&WorkloadId, &ReplicatedRow)| {
            let named = snapshot.rows.contains_key(workload) || snapshot.bad.contains(workload);
            (held.orphan_until.is_none() && !named).then_some(*workload)
        };
        let gone: Vec<WorkloadId> = self.rows.iter().filter_map(missing).collect();
        budget.remaining = budget.remaining.saturating_add(gone.len());
        gone.into_iter().for_each(|workload| self.remove(workload, view));
        snapshot.rows.into_values().for_each(|row| self.put(row, &mut budget, view));
        self.version = snapshot.version;
    }

    fn put(&mut self, mut row: Arc<WorkloadRow>, budget: &mut RowBudget, view: &mut PresenceView) {
        let workload = row.workload;
        match self.rows.get(&workload) {
            Some(held) if held.orphan_until.is_none() => {
                if held.row == row {
                    return;
                }
                self.digest.remove(workload, held.row.seq);
            }
            Some(_) => {}
            None if budget.remaining == 0 || self.rows.len() >= budget.per_gateway => {
                self.refused += 1;
                return;
            }
            None => budget.remaining -= 1,
        }
        self.digest.add(workload, row.seq);
        view.names.intern(Arc::make_mut(&mut row));
        self.rows.insert(workload, ReplicatedRow { row: row.clone(), orphan_until: None });
        view.put(self.node, row, self.alive);
    }

    fn remove(&mut self, workload: WorkloadId, view: &mut PresenceView) {
        let Some(held) = self.rows.remove(&workload) else { return };
        if held.orphan_until.is_none() {
            self.digest.remove(workload, held.row.seq);
        }
        view.remove(self.node, workload);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::row;

    const ROOM: RowBudget = RowBudget { per_gateway: 100, remaining: 100 };

    fn at(workload: u64, seq: u64) -> Arc<WorkloadRow> {
        Arc::new(WorkloadRow { seq, ..row(workload, &["a.b"]) })
    }

    fn up(workload: u64, seq: u64) -> RowChange {
        RowChange::Up(at(workload, seq))
    }

    fn gone(workload: u64, seq: u64) -> RowChange {
        RowChange::Gone { workload: WorkloadId(workload), seq }
    }

    fn fixture() -> (TableReplica, PresenceView) {
        let mut replica = TableReplica::new(NodeId(2));
        let mut view = PresenceView::new(NodeId(1));
        replica.set_alive(true, &mut view);
        replica.fence(Incarnation(1), Instant::now(), &mut view);
        (replica, view)
    }

    fn held(view: &PresenceView) -> Vec<u64> {
        view.workloads().map(|workload| workload.row.workload.0).collect()
    }

    #[test]
    fn deltas_apply_once_in_order_and_without_gaps() {
        let (mut replica, mut view) = fixture();
        assert_eq!(
            replica.apply(0, 2, vec![up(1, 1), up(2, 2)], ROOM, &mut view),
            ReplicaSyncStatus::NoGap
        );
        assert_eq!(replica.apply(3, 4, vec![up(4, 4)], ROOM, &mut view), ReplicaSyncStatus::Behind);
        assert_eq!(
            replica.apply(1, 4, vec![gone(2, 3), up(4, 4)], ROOM, &mut view),
            ReplicaSyncStatus::NoGap
        );
        assert_eq!(
            replica.apply(0, 2, vec![up(1, 1), up(2, 2)], ROOM, &mut view),
            ReplicaSyncStatus::NoGap
        );
        assert_eq!((held(&view), replica.version()), (vec![1, 4], 4));
        let mut digest = TableDigest::default();
        digest.add(WorkloadId(1), 1);
        digest.add(WorkloadId(4), 4);
        assert_eq!(replica.compare(4, Some(digest)), ReplicaSyncStatus::Equal);
        assert_eq!(replica.compare(4, Some(TableDigest::default())), ReplicaSyncStatus::Different);
        assert_eq!(replica.compare(5, None), ReplicaSyncStatus::Behind);
        assert_eq!(replica.compare(3, Some(TableDigest::default())), ReplicaSyncStatus::NoGap);
    }

    #[test]
    fn a_snapshot_replaces_the_replica_once_complete() {
        let (mut replica, mut view) = fixture();
        let now = Instant::now();
        let part = |number, last, rows| TableSnapshotPart { version: 9, number, last, rows };
        replica.apply(0, 2, vec![up(1, 1), up(2, 2)], ROOM, &mut view);
        replica.stage(now, part(2, true, vec![at(4, 4)]), ROOM, &mut view);
        replica.stage(now, part(0, false, vec![at(3, 3)]), ROOM, &mut view);
        replica.stage(now, part(0, false, vec![at(3, 3)]), ROOM, &mut view);
        assert!(replica.is_staging(now) && !replica.is_staging(now + STAGING_TIMEOUT));
        assert_eq!(held(&view), [1, 2]);
        replica.stage(
            now,
            TableSnapshotPart { version: 8, ..part(1, false, vec![at(5, 5)]) },
            ROOM,
            &mut view,
        );
        replica.stage(now, part(1, false, vec![at(2, 8)]), ROOM, &mut view);
        assert_eq!((held(&view), replica.version()), (vec![2, 3, 4], 9));
        assert!(!replica.is_staging(now));
    }

    #[test]
    fn rows_beyond_a_limit_are_counted_and_left_out() {
        let (mut replica, mut view) = fixture();
        let changes = (1..=5).map(|i| up(i, i)).collect();
        replica.apply(0, 5, changes, RowBudget { per_gateway: 3, remaining: 100 }, &mut view);
        assert_eq!((replica.len(), replica.refused), (3, 2));
        replica.apply(
            5,
            7,
            vec![up(6, 6), up(1, 7)],
            RowBudget { per_gateway: 100, remaining: 0 },
            &mut view,
        );
        assert_eq!((replica.len(), replica.refused, replica.version()), (3, 3, 7));
        let rows = (1..=5).map(|i| at(i, i)).collect();
        let part = TableSnapshotPart { version: 9, number: 0, last: true, rows };
        replica.stage(Instant::now(), part, RowBudget { per_gateway: 4, remaining: 0 }, &mut view);
        assert_eq!((replica.len(), replica.refused), (3, 5));
    }

    #[test]
    fn rows_of_an_older_incarnation_wait_for_their_sidecars() {
        let (mut replica, mut view) = fixture();
        let now = Instant::now();
        let until = now + Duration::from_secs(5);
        replica.apply(0, 3, vec![up(1, 1), up(2, 2), up(3, 3)], ROOM, &mut view);
        replica.fence(Incarnation(2), until, &mut view);
        assert_eq!(held(&view), [1, 2, 3]);
        assert!(!view.get(WorkloadId(1)).unwrap().alive);
        replica.apply(0, 2, vec![up(1, 1), gone(2, 2)], ROOM, &mut view);
        assert!(view.get(WorkloadId(1)).unwrap().alive);
        assert_eq!(held(&view), [1, 3]);
        let empty = TableSnapshotPart { version: 3, number: 0, last: true, rows: vec![at(1, 1)] };
        replica.stage(now, empty, ROOM, &mut view);
        assert_eq!((held(&view), replica.next_orphan()), (vec![1, 3], Some(until)));
        replica.drop_orphans(until, &mut view);
        assert_eq!((held(&view), replica.next_orphan()), (vec![1], None));
        replica.clear(&mut view);
        assert_eq!((view.len(), replica.incarnation()), (0, None));
    }
}
