//! A snapshot that is being received: it is built aside, within the same bounds, and takes the place of the copy with its
//! last part.

use super::change::{ImportTableChange, OfferRefusals};
use super::rules::ImportRules;
use super::table::{ImportContext, ImportTable};
use crate::IDLE_TIMEOUT;
use causeway_model::{Epoch, Revision};
use causeway_wire::view::ExportSummary;
use std::time::{Duration, Instant};

/// The most parts of a snapshot: more than the largest exports that are taken fill.
const MAX_PARTS: u32 = 4096;
/// When what was received of a snapshot is dropped because no part follows.
const ASSEMBLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The parts so far of one snapshot. Its parts are the same on whichever connection to the gateway they come, because
/// there is one content for each (epoch, revision).
#[derive(Debug)]
pub(super) struct SnapshotAssembly {
    at: (Epoch, Revision),
    next: u32,
    started_at: Instant,
    last_part_at: Instant,
    table: ImportTable,
    /// What was refused; what changed is known at the end only.
    refusals: OfferRefusals,
}

/// What a part is to the snapshot that is being received.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SnapshotStep {
    /// The part that is expected.
    Next,
    /// The first part of another snapshot.
    Begin,
    /// One that is here already, or one of an older snapshot.
    Repeated,
    /// A part before it is missing.
    Missing,
    /// More parts than a snapshot may have.
    TooMany,
}

impl SnapshotAssembly {
    pub(super) fn new(at: (Epoch, Revision), now: Instant) -> Self {
        Self {
            at,
            next: 0,
            started_at: now,
            last_part_at: now,
            table: ImportTable::default(),
            refusals: OfferRefusals::default(),
        }
    }

    pub(super) fn classify_part(
        current: Option<&Self>,
        now: Instant,
        at: (Epoch, Revision),
        index: u32,
    ) -> SnapshotStep {
        if index >= MAX_PARTS {
            return SnapshotStep::TooMany;
        }
        let Some(current) = current else {
            return if index == 0 { SnapshotStep::Begin } else { SnapshotStep::Missing };
        };
        let progressing = current.is_progressing(now);
        if at == current.at && index == current.next {
            SnapshotStep::Next
        } else if progressing && (at < current.at || at == current.at && index < current.next) {
            SnapshotStep::Repeated
        } else if index == 0 {
            SnapshotStep::Begin
        } else {
            SnapshotStep::Missing
        }
    }

    pub(super) fn add(&mut self, now: Instant, context: ImportContext<'_>, part: Vec<ExportSummary>) {
        for summary in part {
            self.table.add(context, summary, &mut self.refusals);
        }
        self.table.enforce_cap(context.rules, &mut self.refusals);
        self.next += 1;
        self.last_part_at = now;
    }

    /// When its first part came.
    pub(super) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Whether parts still come.
    pub(super) fn is_progressing(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_part_at) < IDLE_TIMEOUT
    }

    pub(super) fn expires_at(&self) -> Instant {
        self.last_part_at + ASSEMBLY_TIMEOUT
    }

    /// Puts the snapshot in the place of `table`.
    pub(super) fn finish(self, table: &mut ImportTable, event: u64) -> ImportTableChange {
        table.replace_by(self.table, self.refusals, event)
    }

    /// The bounds are others now.
    pub(super) fn handle_rules(&mut self, rules: &ImportRules) {
        self.table.enforce_cap(rules, &mut self.refusals);
    }
}

#[cfg(test)]
impl SnapshotAssembly {
    pub(super) fn held(&self) -> usize {
        self.table.len()
    }
}
