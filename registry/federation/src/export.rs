//! What is told to one peer cluster: its exports, numbered.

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

/// How many changes back a peer can resume; one that is further behind gets a snapshot.
pub const MAX_LOG: usize = 4096;

#[derive(Debug)]
struct ExportEntry {
    summary: ExportSummary,
    hash: u64,
    /// Encoded, in bytes.
    size: usize,
}

/// An export that the peer would refuse and that it is therefore not told of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedExport {
    /// The service.
    pub name: ServiceName,
    /// Its handle.
    pub handle: ServiceHandle,
    /// What is wrong with it.
    pub fault: OfferError,
}

/// What a new set of exports came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportOutcome {
    /// How many exports are new, changed or removed: by so much the revision grew.
    pub changed: usize,
    /// What cannot be exported as it is.
    pub skipped: Vec<SkippedExport>,
}

/// The exports meant for one peer cluster, as one gateway process tells them.
///
/// Every change of one export is a revision, counted from 1 in the epoch of the process. The handles of the last
/// [`MAX_LOG`] changes are remembered, without the values: a delta always carries the value as it is now, and carries
/// each export once, at the place of its last change. So, after a receiver has applied everything up to revision R, every
/// export that has not changed since R is right, and every other one is in a later frame.
#[derive(Debug)]
pub struct Exporter {
    epoch: Epoch,
    revision: u64,
    exports: BTreeMap<ServiceHandle, ExportEntry>,
    /// The other way round.
    names: BTreeMap<ServiceName, ServiceHandle>,
    digest: u64,
    /// What changed; the last one at `revision`.
    log: VecDeque<ServiceHandle>,
}

impl Exporter {
    /// An exporter with nothing to tell. `epoch` must be new for every process, and should be greater than that of an
    /// earlier process on the same node.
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

    /// Where the numbering stands.
    pub fn position(&self) -> (Epoch, Revision) {
        (self.epoch, Revision(self.revision))
    }

    /// What the peer is told of `handle`: nothing if it is not exported, and then the peer may not use it either.
    pub fn get(&self, handle: ServiceHandle) -> Option<&ExportSummary> {
        self.exports.get(&handle).map(|entry| &entry.summary)
    }

    /// How many services are exported.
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

    /// Replaces all exports by `desired`. What the peer would refuse is left out and reported.
    ///
    /// The cost is a comparison for an export that did not change, and its encoding for one that did.
    pub fn set_exports(&mut self, desired: BTreeMap<ServiceHandle, ExportSummary>) -> ExportOutcome {
        let (before, mut upserts, mut skipped) = (self.revision, Vec::new(), Vec::new());
        let mut names: BTreeMap<ServiceName, ServiceHandle> = BTreeMap::new();
        for (handle, mut summary) in desired {
            summary.handle = handle;
            let name = summary.name.clone();
            let validated = match names.get(&name) {
                Some(&other) => Err(OfferError::NameClash(other)),
                None => validate(summary, self.exports.get(&handle)),
            };
            match validated {
                Ok(ExportValidation::Same) => {}
                Ok(ExportValidation::New(entry)) => upserts.push((handle, entry)),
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

    /// Replaces the exports of some services, each given once; `None` stands for one that is not exported. The others stay, and cost
    /// nothing.
    pub fn update(
        &mut self,
        desired: impl IntoIterator<Item = (ServiceName, Option<ExportSummary>)>,
    ) -> ExportOutcome {
        let (before, mut gone, mut upserts, mut skipped) =
            (self.revision, Vec::new(), Vec::new(), Vec::new());
        for (name, summary) in desired {
            let old = self.names.get(&name).copied();
            let handle = summary.as_ref().map(|summary| summary.handle);
            match summary
                .map(|summary| validate(summary, handle.and_then(|handle| self.exports.get(&handle))))
            {
                Some(Ok(ExportValidation::Same)) => continue,
                Some(Ok(ExportValidation::New(entry))) => {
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

    /// Removals get their revisions first, so that a name is free before its new handle takes it.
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

    /// The delta that brings a peer up to date whose copy ends at `have`, of no frame if it is. `None` when the log does not
    /// reach back that far, or `have` is of another process.
    pub fn resume(&self, have: (Epoch, Revision)) -> Option<Vec<Exports>> {
        if have.0 == self.epoch { self.delta(have.1.0) } else { None }
    }

    /// What is to be sent on a connection now; `cursor` then counts it as sent. Nothing to a peer whose copy no delta leads on
    /// from: it is told a digest, and may have what that adds up to from another gateway, or asks for a snapshot.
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

    /// What the exports add up to.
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

    /// All exports, in parts.
    pub fn snapshot(&self) -> Vec<Exports> {
        frames::snapshot(self.numbering(), self.exports.values().map(|entry| (&entry.summary, entry.size)))
    }

    /// The changes since `from`; `None` when the log does not reach back, or `from` lies in the future.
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

enum ExportValidation {
    Same,
    New(ExportEntry),
}

fn validate(summary: ExportSummary, old: Option<&ExportEntry>) -> Result<ExportValidation, OfferError> {
    if old.is_some_and(|old| old.summary == summary) {
        return Ok(ExportValidation::Same);
    }
    check_well_formed(&summary)?;
    let size = to_vec(&summary).map_err(|_| OfferError::TooLarge)?.len();
    Ok(ExportValidation::New(ExportEntry { hash: digest::hash(&summary), size, summary }))
}

#[cfg(test)]
mod tests;
