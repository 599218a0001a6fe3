//! The versioned set of exports sent to one peer cluster.

mod cursor;
mod frames;

pub use cursor::{ExportCursor, SNAPSHOT_INTERVAL};

use crate::digest;
use crate::offer_validation::{OfferError, check_well_formed};
use causeway_model::{Epoch, Revision, ServiceHandle, ServiceName};
use causeway_wire::codec::to_vec;
use causeway_wire::link::{Exports, ExportsDigest};
use causeway_wire::view::ExportSummary;
use frames::{ExportDelta, ExportPosition};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

/// The number of changes a peer can resume from. A peer further behind needs a snapshot.
pub const MAX_LOG: usize = 4096;

#[derive(Debug)]
struct ExportEntry {
    summary: ExportSummary,
    hash: u64,
    /// Encoded size in bytes.
    size: usize,
}

/// An export that is not sent because the peer would refuse it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedExport {
    /// The service.
    pub name: ServiceName,
    /// Its handle.
    pub handle: ServiceHandle,
    /// Why it is invalid.
    pub fault: OfferError,
}

/// The result of updating the exports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportOutcome {
    /// The number of exports added, changed or removed. The revision grows by the same amount.
    pub changed: usize,
    /// Invalid exports that were skipped.
    pub skipped: Vec<SkippedExport>,
}

/// The exports that one gateway process sends to one peer cluster.
///
/// Each change to an export gets a revision, counted from 1 within the process's epoch. The log
/// keeps the handles, not the values, of the last [`MAX_LOG`] changes. A delta includes each export
/// once, with its current value, at the position of its last change. A receiver at revision R
/// therefore has the right value for every export unchanged since R, and gets all others in later
/// frames.
#[derive(Debug)]
pub struct Exporter {
    epoch: Epoch,
    revision: u64,
    exports: BTreeMap<ServiceHandle, ExportEntry>,
    /// Reverse index of `exports`.
    names: BTreeMap<ServiceName, ServiceHandle>,
    digest: u64,
    /// Handles of recent changes. The last one is at `revision`.
    log: VecDeque<ServiceHandle>,
}

impl Exporter {
    /// An empty exporter. `epoch` must be unique per process and should exceed that of earlier
    /// processes on the same node.
    pub fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            revision: 0,
            exports: BTreeMap::new(),
            names: BTreeMap::new(),
            digest: 0,
            log: VecDeque::new(),
        }
    }

    /// The current epoch and revision.
    pub fn position(&self) -> (Epoch, Revision) {
        (self.epoch, Revision(self.revision))
    }

    /// The number of exported services.
    pub fn len(&self) -> usize {
        self.exports.len()
    }

    /// Whether nothing is exported.
    pub fn is_empty(&self) -> bool {
        self.exports.is_empty()
    }

    /// Whether every export has an endpoint.
    pub fn is_served(&self) -> bool {
        self.exports.values().all(|entry| entry.summary.total > 0)
    }

    /// Replaces all exports with `desired`. Invalid ones are skipped and reported.
    ///
    /// An unchanged export costs one comparison; a changed one is also encoded.
    pub fn set_exports(
        &mut self,
        desired: BTreeMap<ServiceHandle, ExportSummary>,
    ) -> ExportOutcome {
        let before = self.revision;
        let mut upserts = Vec::new();
        let mut skipped = Vec::new();
        let mut names: BTreeMap<ServiceName, ServiceHandle> = BTreeMap::new();
        for (handle, mut summary) in desired {
            summary.handle = handle;
            let name = summary.name.clone();
            let validated = match names.get(&name) {
                Some(&other) => Err(OfferError::NameClash(other)),
                None => validate(summary, self.exports.get(&handle)),
            };
            match validated {
                Ok(None) => {}
                Ok(Some(entry)) => upserts.push((handle, entry)),
                Err(fault) => {
                    skipped.push(SkippedExport { name, handle, fault });
                    continue;
                }
            }
            names.insert(name, handle);
        }
        let kept: BTreeSet<ServiceHandle> = names.values().copied().collect();
        let gone: Vec<ServiceHandle> =
            self.exports.keys().filter(|handle| !kept.contains(handle)).copied().collect();
        self.replace(gone, upserts);
        ExportOutcome { changed: self.changed_since(before), skipped }
    }

    /// Updates the exports of the given services, each listed once. `None` removes an export. Other
    /// exports are not touched.
    pub fn update(
        &mut self,
        desired: impl IntoIterator<Item = (ServiceName, Option<ExportSummary>)>,
    ) -> ExportOutcome {
        let before = self.revision;
        let mut gone = Vec::new();
        let mut upserts = Vec::new();
        let mut skipped = Vec::new();
        for (name, summary) in desired {
            let old = self.names.get(&name).copied();
            let handle = summary.as_ref().map(|summary| summary.handle);
            match summary.map(|summary| {
                validate(summary, handle.and_then(|handle| self.exports.get(&handle)))
            }) {
                Some(Ok(None)) => continue,
                Some(Ok(Some(entry))) => {
                    gone.extend(old.filter(|old| Some(*old) != handle));
                    upserts.extend(handle.map(|handle| (handle, entry)));
                }
                Some(Err(fault)) => {
                    gone.extend(old);
                    skipped.extend(handle.map(|handle| SkippedExport { name, handle, fault }));
                }
                None => gone.extend(old),
            }
        }
        self.replace(gone, upserts);
        ExportOutcome { changed: self.changed_since(before), skipped }
    }

    fn changed_since(&self, revision: u64) -> usize {
        usize::try_from(self.revision - revision).unwrap_or(usize::MAX)
    }

    /// Removals get their revisions first, so that a name is free before a new handle takes it.
    fn replace(&mut self, gone: Vec<ServiceHandle>, upserts: Vec<(ServiceHandle, ExportEntry)>) {
        for handle in gone {
            self.remove_export(handle);
            self.log_change(handle);
        }
        for (handle, entry) in upserts {
            self.remove_export(handle);
            self.digest = self.digest.wrapping_add(digest::term(handle, entry.hash));
            self.names.insert(entry.summary.name.clone(), handle);
            self.exports.insert(handle, entry);
            self.log_change(handle);
        }
    }

    fn remove_export(&mut self, handle: ServiceHandle) {
        let Some(entry) = self.exports.remove(&handle) else { return };
        self.digest = self.digest.wrapping_sub(digest::term(handle, entry.hash));
        if self.names.get(&entry.summary.name) == Some(&handle) {
            self.names.remove(&entry.summary.name);
        }
    }

    fn log_change(&mut self, handle: ServiceHandle) {
        self.revision += 1;
        self.log.push_back(handle);
        if self.log.len() > MAX_LOG {
            self.log.pop_front();
        }
    }

    /// The delta for a peer at position `have`; empty if the peer is up to date. `None` if the log
    /// does not go back that far or `have` belongs to another process.
    pub fn resume(&self, have: (Epoch, Revision)) -> Option<Vec<Exports>> {
        if have.0 == self.epoch { self.delta(have.1.0) } else { None }
    }

    /// Returns the frames to send on a connection and advances `cursor`. Returns nothing if no
    /// delta applies to the peer's position: after the next digest, the peer either reuses another
    /// gateway's copy or requests a snapshot.
    pub fn poll(&self, now: Instant, cursor: &mut ExportCursor) -> Vec<Exports> {
        let frames = if cursor.take_snapshot_due(now) {
            Some(self.snapshot())
        } else {
            cursor.sent().and_then(|have| self.resume(have))
        };
        if frames.is_some() {
            cursor.advance(self.position());
        }
        frames.unwrap_or_default()
    }

    /// The digest of all exports.
    pub fn digest(&self) -> ExportsDigest {
        ExportsDigest {
            epoch: self.epoch,
            revision: Revision(self.revision),
            count: u32::try_from(self.exports.len()).unwrap_or(u32::MAX),
            digest: self.digest,
        }
    }

    fn numbering(&self) -> ExportPosition {
        ExportPosition { epoch: self.epoch, revision: self.revision }
    }

    /// All exports, as snapshot parts.
    pub fn snapshot(&self) -> Vec<Exports> {
        frames::snapshot(
            self.numbering(),
            self.exports.values().map(|entry| (&entry.summary, entry.size)),
        )
    }

    /// The changes since `from`; `None` if `from` is older than the log or in the future.
    fn delta(&self, from: u64) -> Option<Vec<Exports>> {
        let behind = usize::try_from(self.revision.checked_sub(from)?).ok()?;
        let start = self.log.len().checked_sub(behind)?;
        let mut seen = BTreeSet::new();
        let mut changes: Vec<(u64, ExportDelta<'_>)> = Vec::new();
        for (handle, revision) in self.log.range(start..).rev().zip((1..=self.revision).rev()) {
            if seen.insert(*handle) {
                let change = match self.exports.get(handle) {
                    Some(entry) => ExportDelta::Upsert(&entry.summary, entry.size),
                    None => ExportDelta::Remove(*handle),
                };
                changes.push((revision, change));
            }
        }
        changes.reverse();
        Some(frames::delta(self.numbering(), from, &changes))
    }
}

/// The entry for `summary`, or `None` if it equals the `old` one.
fn validate(
    summary: ExportSummary,
    old: Option<&ExportEntry>,
) -> Result<Option<ExportEntry>, OfferError> {
    if old.is_some_and(|old| old.summary == summary) {
        return Ok(None);
    }
    check_well_formed(&summary)?;
    let size = to_vec(&summary).map_err(|_| OfferError::TooLarge)?.len();
    Ok(Some(ExportEntry { hash: digest::hash(&summary), size, summary }))
}

#[cfg(test)]
mod tests;
