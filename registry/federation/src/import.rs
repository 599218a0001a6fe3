//! What is believed of one gateway of a peer cluster: its copy of the exports that it tells, in its numbering.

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
pub use rules::{DEFAULT_EJECT_AFTER, ImportRules, StaleImportPolicy};

use crate::IDLE_TIMEOUT;
use crate::offer_set::OfferSet;
use crate::packed_offer::PackedOffer;
use causeway_model::{Epoch, Revision};
use causeway_wire::link::{Exports, ExportsDigest, MAX_EXPORTS_PER_FRAME, SnapshotPart};
use snapshot::{SnapshotAssembly, SnapshotStep};
use std::sync::Arc;
use std::time::{Duration, Instant};
use table::ImportContext;
pub(crate) use table::ImportTable;

/// How long a request for a snapshot may go unanswered before the next one.
const SNAPSHOT_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait before the offers that the cap kept out are fetched again after room was made.
const REFILL_DELAY: Duration = Duration::from_secs(30);
/// The longest that others wait for a snapshot that one gateway sends.
const SNAPSHOT_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Repairs that do not help are repeated ever more seldom: up to [`SNAPSHOT_RETRY_INTERVAL`] times
/// two to this power.
const MAX_BACKOFF_EXPONENT: u32 = 7;

/// What a digest says about our copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestAction {
    /// It is what the speaker has, as far as the cap lets us hold it: the first time on a connection send `HaveExports` with the
    /// position in the digest, which the speaker may not know.
    InSync,
    /// It differs: send `SendSnapshot`.
    RequestSnapshot,
    /// It differs, or the digest is a late one; nothing to send now.
    Wait,
}

/// The copy of what one gateway of a peer cluster exports.
///
/// Frames may come over several connections to that gateway, so they may repeat and overlap; within
/// one connection they come in order. A gap leaves the copy as it is and asks for a snapshot. What
/// is older than the copy is taken to be late and ignored while the copy was confirmed within
/// [`IDLE_TIMEOUT`]; after that it is believed, so a gateway that lost its numbering is not shut
/// out.
///
/// Every offer takes a place, a refused one too: its hash is kept, so that the digests of both
/// sides can be compared whatever was refused.
#[derive(Debug)]
pub(crate) struct Importer {
    rules: ImportRules,
    have: Option<(Epoch, Revision)>,
    confirmed: Option<Instant>,
    table: ImportTable,
    assembly: Option<SnapshotAssembly>,
    requested_at: Option<Instant>,
    /// A snapshot was asked for then, and nothing of it has come.
    awaiting_since: Option<Instant>,
    /// When the copy of another gateway took the place of this one.
    adopted: Option<Instant>,
    failed_repairs: u32,
}

impl Importer {
    /// A copy of nothing.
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

    /// Where the copy ends, for the hello.
    pub(crate) fn have(&self) -> Option<(Epoch, Revision)> {
        self.have
    }

    /// When the copy was last known to be what the speaker has.
    pub(crate) fn confirmed(&self) -> Option<Instant> {
        self.confirmed
    }

    /// Whether the cap keeps offers out.
    pub(crate) fn is_over_cap(&self) -> bool {
        self.table.is_over_cap()
    }

    /// The accepted offers.
    pub(crate) fn offers(&self) -> &Arc<OfferSet> {
        self.table.offers()
    }

    /// Lets the copy have its offers in common with others: `equal` is the same set.
    pub(crate) fn share_offer_set(&mut self, equal: &Arc<OfferSet>) {
        self.table.share_offer_set(equal);
    }

    /// Lets an offer that is here share the memory of an equal one.
    pub(crate) fn share_offer(&mut self, equal: &Arc<PackedOffer>) {
        self.table.share_offer(equal);
    }

    /// The bounds are others now: what exceeds them is dropped, and what fits is fetched when the next digest comes.
    pub(crate) fn handle_rules(&mut self, rules: ImportRules) -> ImportTableChange {
        self.rules = rules;
        if let Some(assembly) = &mut self.assembly {
            assembly.handle_rules(&self.rules);
        }
        self.table.handle_rules(&self.rules)
    }

    /// What the copy adds up to, in the form in which the speaker says it.
    #[cfg(test)]
    pub(crate) fn digest(&self) -> Option<ExportsDigest> {
        let (epoch, revision) = self.have?;
        let (count, digest) = self.table.digest();
        Some(ExportsDigest { epoch, revision, count, digest })
    }

    /// A new connection to the gateway: a request on an earlier one may be lost.
    pub(crate) fn handle_open(&mut self) {
        self.requested_at = None;
        self.awaiting_since = None;
    }

    /// A delta or a part of a snapshot. `known` is what other gateways of the peer offer, and `event` counts up.
    ///
    /// # Errors
    ///
    /// [`ImportError::Gap`] when it does not follow from what is here; the rest when the frame breaks the protocol, and then
    /// the connection should be closed. The copy is unchanged in either case.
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
            Some(part) => self.handle_part(now, frame, part, (known, event)),
            None if frame.to < frame.from => Err(ImportError::Backwards { from: frame.from, to: frame.to }),
            None => self.handle_delta(now, frame, (known, event)),
        }
    }

    fn handle_delta(
        &mut self,
        now: Instant,
        frame: Exports,
        (known, event): (&OfferSet, u64),
    ) -> Result<ImportTableChange, ImportError> {
        match self.have {
            Some((epoch, revision)) if epoch == frame.epoch && frame.from <= revision => {
                if frame.to <= revision {
                    return Ok(ImportTableChange::default());
                }
            }
            _ if self.is_late(now, (frame.epoch, frame.to)) => return Ok(ImportTableChange::default()),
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
        (known, event): (&OfferSet, u64),
    ) -> Result<ImportTableChange, ImportError> {
        let at = (frame.epoch, frame.to);
        if self.is_late(now, at) {
            return Ok(ImportTableChange::default());
        }
        match SnapshotAssembly::classify_part(self.assembly.as_ref(), now, at, part.index) {
            SnapshotStep::Next => {}
            SnapshotStep::Begin => self.assembly = Some(SnapshotAssembly::new(at, now)),
            SnapshotStep::Repeated => return Ok(ImportTableChange::default()),
            // the end of a copy of the snapshot that another connection completed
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
        let change = self.assembly.take().map(|done| done.finish(&mut self.table, event)).unwrap_or_default();
        self.have = Some(at);
        self.confirmed = Some(now);
        Ok(change)
    }

    /// Whether the copy ends elsewhere than what `digest` is of, and not because that is a late one.
    pub(crate) fn is_behind(&self, now: Instant, digest: &ExportsDigest) -> bool {
        let theirs = (digest.epoch, digest.revision);
        self.have != Some(theirs) && !self.is_late(now, theirs)
    }

    /// The copy, if it is what `digest` adds up to.
    pub(crate) fn matching_table(&self, digest: &ExportsDigest) -> Option<&ImportTable> {
        let whole = !self.table.is_over_cap() && !self.table.needs_repair();
        (whole && self.table.digest() == (digest.count, digest.digest)).then_some(&self.table)
    }

    /// The copy is what `digest` adds up to: the speaker counts anew, or something was changed and changed back.
    pub(crate) fn renumber(&mut self, now: Instant, digest: &ExportsDigest) {
        self.assembly = None;
        self.requested_at = None;
        self.awaiting_since = None;
        self.failed_repairs = 0;
        self.have = Some((digest.epoch, digest.revision));
        self.confirmed = Some(now);
    }

    /// Whether it is time to look at another gateway's copy: to take that over is much more work than to say a digest.
    pub(crate) fn may_adopt(&self, now: Instant) -> bool {
        self.adopted.is_none_or(|at| now.saturating_duration_since(at) >= SNAPSHOT_RETRY_INTERVAL)
    }

    /// The copy is `table` now, which is what `digest` adds up to.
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

    /// Whether a snapshot was asked for, or is under way, for no longer than a snapshot takes.
    pub(crate) fn is_fetching(&self, now: Instant) -> bool {
        let lately = |at: Instant| now.saturating_duration_since(at) < SNAPSHOT_WAIT_TIMEOUT;
        match &self.assembly {
            Some(assembly) => assembly.is_progressing(now) && lately(assembly.started_at()),
            None => self.awaiting_since.is_some_and(|requested_at| {
                now.saturating_duration_since(requested_at) < SNAPSHOT_RETRY_INTERVAL
            }),
        }
    }

    /// What the speaker's exports add up to. A snapshot is asked for only if there is `room` for one.
    pub(crate) fn handle_digest(
        &mut self,
        now: Instant,
        digest: &ExportsDigest,
        can_fetch: bool,
    ) -> DigestAction {
        let theirs = (digest.epoch, digest.revision);
        if self.have != Some(theirs) {
            if !can_fetch || self.is_late(now, theirs) {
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
            self.request_snapshot_after(now, SNAPSHOT_RETRY_INTERVAL * 2_u32.pow(self.failed_repairs));
        if action == DigestAction::RequestSnapshot {
            self.failed_repairs = (self.failed_repairs + 1).min(MAX_BACKOFF_EXPONENT);
        }
        action
    }

    /// Drops what is half received of a snapshot whose parts no longer come.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.assembly.take_if(|assembly| assembly.expires_at() <= now);
    }

    /// When [`Self::handle_timeout`] has something to do.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.assembly.as_ref().map(SnapshotAssembly::expires_at)
    }

    /// Whether `at` lies before the copy, and the copy was confirmed so lately that it can be no more than late.
    fn is_late(&self, now: Instant, at: (Epoch, Revision)) -> bool {
        let recent = |seen| now.saturating_duration_since(seen) < IDLE_TIMEOUT;
        self.have.is_some_and(|have| at < have) && self.confirmed.is_some_and(recent)
    }

    fn gap(&mut self, now: Instant, epoch: Epoch, from: Revision) -> ImportError {
        let needs_snapshot =
            self.request_snapshot_after(now, SNAPSHOT_RETRY_INTERVAL) == DigestAction::RequestSnapshot;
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
