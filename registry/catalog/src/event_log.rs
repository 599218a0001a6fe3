//! Lets watchers catch up from a revision, with deltas or a snapshot.
//!
//! An [`EventLog`] is not part of the catalog: each replica keeps its own, in memory.

use crate::CatalogEvent;
use causeway_model::Revision;
use std::collections::VecDeque;

/// How a watcher catches up from a revision.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventReplay {
    /// The log does not go back far enough. Read the whole catalog and continue from its revision.
    Snapshot,
    /// Apply these in order, then continue from [`EventLog::latest`]. Empty if nothing changed.
    Deltas(Vec<(Revision, CatalogEvent)>),
}

/// A bounded log of one replica's most recent events.
///
/// A watcher that starts from a snapshot and repeatedly calls `since` with the revision it has
/// reached sees each later event exactly once and in order, or gets [`EventReplay::Snapshot`]. The
/// events of one revision are never split.
#[derive(Clone, Debug)]
pub struct EventLog {
    capacity: usize,
    events: VecDeque<(Revision, CatalogEvent)>,
    /// Deltas are complete for watchers that have seen this revision.
    floor: Revision,
    latest: Revision,
}

impl EventLog {
    /// How many events [`EventLog::new`] keeps.
    pub const DEFAULT_CAPACITY: usize = 4096;

    /// An empty log for a catalog at revision `start`.
    pub fn new(start: Revision) -> Self {
        Self::with_capacity(start, Self::DEFAULT_CAPACITY)
    }

    /// An empty log that keeps at most `capacity` events.
    pub fn with_capacity(start: Revision, capacity: usize) -> Self {
        Self { capacity, events: VecDeque::new(), floor: start, latest: start }
    }

    /// The newest revision that was recorded, whether or not it had events.
    pub fn latest(&self) -> Revision {
        self.latest
    }

    /// Adds the events of one command. Revisions that are not newer than the latest are ignored.
    pub fn record(&mut self, revision: Revision, events: &[CatalogEvent]) {
        if revision <= self.latest {
            return;
        }
        self.latest = revision;
        self.events.extend(events.iter().map(|event| (revision, event.clone())));
        while self.events.len() > self.capacity {
            // the rest of a partly evicted revision is below the floor, so it is never returned
            if let Some((cut, _)) = self.events.pop_front() {
                self.floor = cut;
            }
        }
    }

    /// Clears the log after the catalog was replaced by a snapshot at `revision`. Watchers at older
    /// revisions need a snapshot too.
    pub fn reset(&mut self, revision: Revision) {
        self.events.clear();
        self.floor = revision;
        self.latest = revision;
    }

    /// The events after `revision`. A watcher that is ahead, because it read from another replica,
    /// gets nothing until this one catches up.
    pub fn since(&self, revision: Revision) -> EventReplay {
        if revision < self.floor {
            return EventReplay::Snapshot;
        }
        let start = self.events.partition_point(|(at, _)| *at <= revision);
        EventReplay::Deltas(self.events.range(start..).cloned().collect())
    }
}
