//! The local copy of one peer gateway's exports, with that gateway's revisions.

mod change;
mod error;
mod offer;
mod rules;
mod snapshot;
mod table;
#[cfg(test)]
mod tests;

pub use change::ImportChange;
pub(crate) use change::{ImportTableChange, OfferRefusals};
pub use error::ImportError;
pub use offer::ImportedOffer;
pub use rules::{ImportRules, MAX_PEER_NODES};

use crate::IDLE_TIMEOUT;
use crate::offer_set::OfferSet;
use crate::packed_offer::PackedOffer;
use causeway_model::{Backoff, Epoch, Revision};
use causeway_wire::link::{Exports, ExportsDigest, MAX_EXPORTS_PER_FRAME, SnapshotPart};
use snapshot::{SnapshotAssembly, SnapshotStep};
use std::sync::Arc;
use std::time::{Duration, Instant};
use table::ImportContext;
pub(crate) use table::ImportTable;

/// How long to wait for a requested snapshot before requesting it again.
const SNAPSHOT_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before refetching offers that exceeded the cap, once there is room.
const REFILL_DELAY: Duration = Duration::from_secs(30);
/// How long other gateways' fetches wait for a snapshot in progress.
const SNAPSHOT_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between repairs that fail.
const REPAIR_BACKOFF: Backoff = Backoff::new(SNAPSHOT_RETRY_INTERVAL, Duration::from_secs(256));

/// Whether a digest mismatch may start a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotFetch {
    /// A snapshot may be requested.
    Allowed,
    /// Too many snapshots are in progress: wait for a later digest.
    Deferred,
}

/// What to do after comparing a digest with the local copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestAction {
    /// The copy matches, as far as the cap allows. The first time on a connection, send
    /// `HaveExports` with the digest's position, which the sender may not know.
    InSync,
    /// The copy differs: send `SendSnapshot`.
    RequestSnapshot,
    /// The copy differs or the digest is outdated, but there is nothing to send yet.
    Wait,
}

/// The copy of one peer gateway's exports.
///
/// Frames can arrive over several connections, so they may repeat or overlap; each connection is
/// ordered. A gap leaves the copy unchanged and triggers a snapshot request. Frames older than the
/// copy are ignored as late if the copy was confirmed within [`IDLE_TIMEOUT`]. After that they are
/// accepted, so a gateway that lost its revision state is not locked out.
///
/// Refused offers also count against the cap: their hashes are kept so that digests stay
/// comparable.
#[derive(Debug)]
pub(crate) struct Importer {
    rules: ImportRules,
    have: Option<(Epoch, Revision)>,
    confirmed: Option<Instant>,
    table: ImportTable,
    assembly: Option<SnapshotAssembly>,
    requested_at: Option<Instant>,
    /// When a snapshot was requested, if no part has arrived yet.
    awaiting_since: Option<Instant>,
    /// When this copy was last replaced with another gateway's.
    adopted: Option<Instant>,
    failed_repairs: u32,
}

impl Importer {
    /// An empty copy.
    pub(crate) fn new(rules: ImportRules) -> Self {
        Self {
            rules,
            have: None,
            confirmed: None,
            table: ImportTable::default(),
            assembly: None,
            requested_at: None,
            awaiting_since: None,
            adopted: None,
            failed_repairs: 0,
        }
    }

    /// The copy's position, for the hello.
    pub(crate) fn have(&self) -> Option<(Epoch, Revision)> {
        self.have
    }

    /// When the copy was last confirmed to match the sender's exports.
    pub(crate) fn confirmed(&self) -> Option<Instant> {
        self.confirmed
    }

    /// Whether offers were dropped because of the cap.
    pub(crate) fn is_over_cap(&self) -> bool {
        self.table.is_over_cap()
    }

    /// The accepted offers.
    pub(crate) fn offers(&self) -> &Arc<OfferSet> {
        self.table.offers()
    }

    /// Replaces the offer set with the identical `equal`, to share memory.
    pub(crate) fn share_offer_set(&mut self, equal: &Arc<OfferSet>) {
        self.table.share_offer_set(equal);
    }

    /// Replaces one offer with the identical `equal`, to share memory.
    pub(crate) fn share_offer(&mut self, equal: &Arc<PackedOffer>) {
        self.table.share_offer(equal);
    }

    /// Applies new limits. Excess offers are dropped; offers that now fit are fetched after the
    /// next digest.
    pub(crate) fn handle_rules(&mut self, rules: ImportRules) -> ImportTableChange {
        self.rules = rules;
        if let Some(assembly) = &mut self.assembly {
            assembly.handle_rules(&self.rules);
        }
        self.table.handle_rules(&self.rules)
    }

    /// The copy's digest, in the form that the sender uses.
    #[cfg(test)]
    pub(crate) fn digest(&self) -> Option<ExportsDigest> {
        let (epoch, revision) = self.have?;
        let (count, digest) = self.table.digest();
        Some(ExportsDigest { epoch, revision, count, digest })
    }

    /// Resets pending requests on a new connection, because earlier ones may have been lost.
    pub(crate) fn handle_open(&mut self) {
        self.requested_at = None;
        self.awaiting_since = None;
    }

    /// Handles a delta or snapshot part. `known` holds the offers of the peer's other gateways;
    /// `event` is an increasing counter.
    ///
    /// # Errors
    ///
    /// [`ImportError::Gap`] if the frame does not continue the copy. Other errors are protocol
    /// violations, and the connection should be closed. The copy is unchanged in both cases.
    pub(crate) fn handle_exports(
        &mut self,
        now: Instant,
        frame: Exports,
        known: &OfferSet,
        event: u64,
    ) -> Result<ImportTableChange, ImportError> {
        if frame.upserts.len() > MAX_EXPORTS_PER_FRAME {
            return Err(ImportError::TooManyExports(frame.upserts.len()));
        }
        match frame.snapshot {
            Some(part) => self.handle_part(now, frame, part, known, event),
            None if frame.to < frame.from => {
                Err(ImportError::Backwards { from: frame.from, to: frame.to })
            }
            None => self.handle_delta(now, frame, known, event),
        }
    }

    fn handle_delta(
        &mut self,
        now: Instant,
        frame: Exports,
        known: &OfferSet,
        event: u64,
    ) -> Result<ImportTableChange, ImportError> {
        match self.have {
            Some((epoch, revision)) if epoch == frame.epoch && frame.from <= revision => {
                if frame.to <= revision {
                    return Ok(ImportTableChange::default());
                }
            }
            _ if self.is_late(now, (frame.epoch, frame.to)) => {
                return Ok(ImportTableChange::default());
            }
            _ => return Err(self.gap(now, frame.epoch, frame.from)),
        }
        let change = self.table.apply(
            ImportContext { rules: &self.rules, known, event },
            frame.upserts,
            &frame.removed,
        );
        self.have = Some((frame.epoch, frame.to));
        self.confirmed = Some(now);
        Ok(change)
    }

    fn handle_part(
        &mut self,
        now: Instant,
        frame: Exports,
        part: SnapshotPart,
        known: &OfferSet,
        event: u64,
    ) -> Result<ImportTableChange, ImportError> {
        let at = (frame.epoch, frame.to);
        if self.is_late(now, at) {
            return Ok(ImportTableChange::default());
        }
        match SnapshotAssembly::classify_part(self.assembly.as_ref(), now, at, part.index) {
            SnapshotStep::Next => {}
            SnapshotStep::Begin => self.assembly = Some(SnapshotAssembly::new(at, now)),
            SnapshotStep::Repeated => return Ok(ImportTableChange::default()),
            // the tail of a snapshot that already completed on another connection
            SnapshotStep::Missing if self.assembly.is_none() && self.have == Some(at) => {
                return Ok(ImportTableChange::default());
            }
            SnapshotStep::Missing => {
                self.assembly = None;
                return Err(self.gap(now, frame.epoch, frame.to));
            }
            SnapshotStep::TooMany => {
                self.assembly = None;
                return Err(ImportError::EndlessSnapshot(part.index));
            }
        }
        self.awaiting_since = None;
        let Some(assembly) = &mut self.assembly else { return Ok(ImportTableChange::default()) };
        assembly.add(now, ImportContext { rules: &self.rules, known, event }, frame.upserts);
        if !part.last {
            return Ok(ImportTableChange::default());
        }
        let change = self
            .assembly
            .take()
            .map(|done| done.finish(&mut self.table, event))
            .unwrap_or_default();
        self.have = Some(at);
        self.confirmed = Some(now);
        Ok(change)
    }

    /// Whether the copy's position differs from `digest`'s and the digest is not merely late.
    pub(crate) fn is_behind(&self, now: Instant, digest: &ExportsDigest) -> bool {
        let theirs = (digest.epoch, digest.revision);
        self.have != Some(theirs) && !self.is_late(now, theirs)
    }

    /// The copy's table, if it matches `digest`.
    pub(crate) fn matching_table(&self, digest: &ExportsDigest) -> Option<&ImportTable> {
        let whole = !self.table.is_over_cap() && !self.table.needs_repair();
        (whole && self.table.digest() == (digest.count, digest.digest)).then_some(&self.table)
    }

    /// Moves the copy to `digest`'s position when the contents already match: the sender restarted
    /// its revisions, or a change was reverted.
    pub(crate) fn renumber(&mut self, now: Instant, digest: &ExportsDigest) {
        self.assembly = None;
        self.requested_at = None;
        self.awaiting_since = None;
        self.failed_repairs = 0;
        self.have = Some((digest.epoch, digest.revision));
        self.confirmed = Some(now);
    }

    /// Rate-limits adopting another gateway's copy, which costs much more than sending a digest.
    pub(crate) fn may_adopt(&self, now: Instant) -> bool {
        self.adopted.is_none_or(|at| now.saturating_duration_since(at) >= SNAPSHOT_RETRY_INTERVAL)
    }

    /// Replaces the copy with `table`, which matches `digest`.
    pub(crate) fn adopt(
        &mut self,
        now: Instant,
        digest: &ExportsDigest,
        table: ImportTable,
        event: u64,
    ) -> ImportTableChange {
        self.renumber(now, digest);
        self.adopted = Some(now);
        self.table.adopt(table, event)
    }

    /// Whether a snapshot is requested or in progress and has not timed out.
    pub(crate) fn is_fetching(&self, now: Instant) -> bool {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < SNAPSHOT_WAIT_TIMEOUT;
        match &self.assembly {
            Some(assembly) => assembly.is_progressing(now) && is_recent(assembly.started_at()),
            None => self.awaiting_since.is_some_and(|requested_at| {
                now.saturating_duration_since(requested_at) < SNAPSHOT_RETRY_INTERVAL
            }),
        }
    }

    /// Compares the copy with the sender's digest. A copy at another position requests a snapshot
    /// only if `fetch` allows it.
    pub(crate) fn handle_digest(
        &mut self,
        now: Instant,
        digest: &ExportsDigest,
        fetch: SnapshotFetch,
    ) -> DigestAction {
        let theirs = (digest.epoch, digest.revision);
        if self.have != Some(theirs) {
            if fetch == SnapshotFetch::Deferred || self.is_late(now, theirs) {
                return DigestAction::Wait;
            }
            return self.request_snapshot_after(now, SNAPSHOT_RETRY_INTERVAL);
        }
        if self.table.is_over_cap() {
            self.confirmed = Some(now);
            let refill = self.table.needs_repair() && self.table.has_room(&self.rules);
            return if refill {
                self.request_snapshot_after(now, REFILL_DELAY)
            } else {
                DigestAction::InSync
            };
        }
        if !self.table.needs_repair() && self.table.digest() == (digest.count, digest.digest) {
            self.confirmed = Some(now);
            self.failed_repairs = 0;
            return DigestAction::InSync;
        }
        let action =
            self.request_snapshot_after(now, REPAIR_BACKOFF.delay_after(self.failed_repairs));
        if action == DigestAction::RequestSnapshot {
            self.failed_repairs = self.failed_repairs.saturating_add(1);
        }
        action
    }

    /// Drops a partial snapshot that has stalled.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.assembly.take_if(|assembly| assembly.expires_at() <= now);
    }

    /// When to call [`Self::handle_timeout`].
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.assembly.as_ref().map(SnapshotAssembly::expires_at)
    }

    /// Whether `at` is older than a recently confirmed copy, and so can only be a delayed frame.
    fn is_late(&self, now: Instant, at: (Epoch, Revision)) -> bool {
        let recent = |seen| now.saturating_duration_since(seen) < IDLE_TIMEOUT;
        self.have.is_some_and(|have| at < have) && self.confirmed.is_some_and(recent)
    }

    fn gap(&mut self, now: Instant, epoch: Epoch, from: Revision) -> ImportError {
        let needs_snapshot = self.request_snapshot_after(now, SNAPSHOT_RETRY_INTERVAL)
            == DigestAction::RequestSnapshot;
        ImportError::Gap { have: self.have, needed: (epoch, from), needs_snapshot }
    }

    fn request_snapshot_after(&mut self, now: Instant, interval: Duration) -> DigestAction {
        let recent = self
            .requested_at
            .is_some_and(|requested_at| now.saturating_duration_since(requested_at) < interval);
        if recent || self.assembly.as_ref().is_some_and(|assembly| assembly.is_progressing(now)) {
            return DigestAction::Wait;
        }
        self.requested_at = Some(now);
        self.awaiting_since = Some(now);
        DigestAction::RequestSnapshot
    }
}
