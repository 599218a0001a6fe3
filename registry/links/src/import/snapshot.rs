//! Assembles an incoming snapshot separately, under the same limits. It replaces the copy when the
//! last part arrives.

use super::change::{ImportTableChange, OfferRefusals};
use super::rules::ImportRules;
use super::table::{ImportContext, ImportTable};
use crate::IDLE_TIMEOUT;
use causeway_model::{Epoch, Revision};
use causeway_wire::view::ExportSummary;
use std::time::{Duration, Instant};

/// Maximum number of parts: more than the largest accepted set of exports needs.
const MAX_PARTS: u32 = 4096;
/// A partial snapshot is dropped if no part arrives for this long.
const ASSEMBLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The parts of a snapshot received so far. Parts are identical on all connections to the gateway,
/// because (epoch, revision) determines the content.
#[derive(Debug)]
pub(super) struct SnapshotAssembly {
    at: (Epoch, Revision),
    next: u32,
    started_at: Instant,
    last_part_at: Instant,
    table: ImportTable,
    /// Refusals so far. The changes are known only at the end.
    refusals: OfferRefusals,
}

/// How a part relates to the snapshot being assembled.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SnapshotStep {
    /// The expected part.
    Next,
    /// The first part of another snapshot.
    Begin,
    /// A duplicate, or a part of an older snapshot.
    Repeated,
    /// An earlier part is missing.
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

    pub(super) fn add(
        &mut self,
        now: Instant,
        context: ImportContext<'_>,
        part: Vec<ExportSummary>,
    ) {
        for summary in part {
            self.table.add(context, summary, &mut self.refusals);
        }
        self.table.enforce_cap(context.rules, &mut self.refusals);
        self.next += 1;
        self.last_part_at = now;
    }

    /// When the first part arrived.
    pub(super) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Whether parts are still arriving.
    pub(super) fn is_progressing(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_part_at) < IDLE_TIMEOUT
    }

    pub(super) fn expires_at(&self) -> Instant {
        self.last_part_at + ASSEMBLY_TIMEOUT
    }

    /// Replaces `table` with the snapshot.
    pub(super) fn finish(self, table: &mut ImportTable, event: u64) -> ImportTableChange {
        table.replace_by(self.table, self.refusals, event)
    }

    /// Applies new limits.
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
