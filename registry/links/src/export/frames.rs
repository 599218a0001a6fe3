//! Splits exports into frames.

use causeway_model::{Epoch, Revision, ServiceHandle};
use causeway_wire::link::{Exports, MAX_EXPORTS_PER_FRAME, SnapshotPart};
use causeway_wire::view::ExportSummary;

/// Maximum bytes of summaries per frame: half the frame limit, so no frame can be too long. A
/// single summary is always smaller, because its identities and localities are bounded.
const MAX_BYTES: usize = 512 * 1024;
/// Upper bound on the encoded length of a handle.
const HANDLE_BYTES: usize = 16;

/// The exporter's epoch and current revision.
#[derive(Clone, Copy)]
pub(super) struct ExportPosition {
    pub(super) epoch: Epoch,
    pub(super) revision: u64,
}

impl ExportPosition {
    fn frame(self, from: u64, snapshot: Option<SnapshotPart>) -> Exports {
        Exports {
            epoch: self.epoch,
            from: Revision(from),
            to: Revision(self.revision),
            snapshot,
            upserts: Vec::new(),
            removed: Vec::new(),
        }
    }
}

/// The last change to one export. An upsert includes its encoded length.
pub(super) enum ExportDelta<'a> {
    Upsert(&'a ExportSummary, usize),
    Remove(ServiceHandle),
}

/// Splits exports, given with their encoded lengths, into one or more snapshot parts.
pub(super) fn snapshot<'a>(
    at: ExportPosition,
    exports: impl Iterator<Item = (&'a ExportSummary, usize)>,
) -> Vec<Exports> {
    let mut frames: Vec<Exports> = Vec::new();
    let mut current = at.frame(0, None);
    let mut bytes = 0;
    for (summary, size) in exports {
        if current.upserts.len() == MAX_EXPORTS_PER_FRAME || bytes + size > MAX_BYTES && bytes > 0 {
            frames.push(std::mem::replace(&mut current, at.frame(0, None)));
            bytes = 0;
        }
        bytes += size;
        current.upserts.push(summary.clone());
    }
    frames.push(current);
    let last = frames.len() - 1;
    for (index, frame) in frames.iter_mut().enumerate() {
        let number = u32::try_from(index).unwrap_or(u32::MAX);
        frame.snapshot = Some(SnapshotPart { index: number, last: index == last });
    }
    frames
}

/// Splits `changes`, in revision order, into frames from `from` to the current revision. Empty if
/// the two are equal.
pub(super) fn delta(
    at: ExportPosition,
    from: u64,
    changes: &[(u64, ExportDelta<'_>)],
) -> Vec<Exports> {
    let mut frames = Vec::new();
    if from == at.revision {
        return frames;
    }
    let mut current = at.frame(from, None);
    let mut bytes = 0;
    for (revision, change) in changes {
        let size = match change {
            ExportDelta::Upsert(_, size) => *size,
            ExportDelta::Remove(_) => HANDLE_BYTES,
        };
        let full = current.upserts.len() + current.removed.len() == MAX_EXPORTS_PER_FRAME;
        if full || bytes + size > MAX_BYTES && bytes > 0 {
            current.to = Revision(revision - 1);
            frames.push(std::mem::replace(&mut current, at.frame(revision - 1, None)));
            bytes = 0;
        }
        bytes += size;
        match change {
            ExportDelta::Upsert(summary, _) => current.upserts.push((*summary).clone()),
            ExportDelta::Remove(handle) => current.removed.push(*handle),
        }
    }
    frames.push(current);
    frames
}
