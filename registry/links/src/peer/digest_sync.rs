//! Digest handling. Gateways of one cluster usually have the same exports, also after a restart, so
//! an existing copy can often replace a snapshot.

use super::{DigestOutcome, PeerImports};
use crate::import::{DigestAction, ImportChange, SnapshotFetch};
use crate::offer_set::OfferSet;
use crate::packed_offer::PackedOffer;
use causeway_model::NodeId;
use causeway_wire::link::ExportsDigest;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Gateways whose offers have been equal for this long share one offer set.
pub(super) const SHARE_SET_DELAY: Duration = Duration::from_secs(10);

impl PeerImports {
    /// Handles a digest from the peer's gateway `node`. On a mismatch, requests a snapshot if
    /// `fetch` allows it. Only one gateway is fetched from at a time, because its snapshot usually
    /// matches the others too.
    pub fn handle_digest(
        &mut self,
        now: Instant,
        node: NodeId,
        digest: &ExportsDigest,
        fetch: SnapshotFetch,
    ) -> DigestOutcome {
        self.activity.handle_activity(now);
        let mut change = ImportChange::default();
        let adopted = self.adopted;
        let action = self.evaluate_digest(now, node, digest, fetch, &mut change);
        let change = self.refresh(now, change);
        let quiet = |at: Instant| now.saturating_duration_since(at) >= SHARE_SET_DELAY;
        if action == DigestAction::InSync && self.changed.is_some_and(quiet) {
            self.share_offer_sets();
        }
        DigestOutcome { action, adopted: self.adopted > adopted, change }
    }

    fn evaluate_digest(
        &mut self,
        now: Instant,
        node: NodeId,
        digest: &ExportsDigest,
        fetch: SnapshotFetch,
        change: &mut ImportChange,
    ) -> DigestAction {
        let Some(open) = self.nodes.get(&node).filter(|n| n.is_open()) else {
            return DigestAction::Wait;
        };
        let behind = open.importer.is_behind(now, digest);
        let own = behind && open.importer.matching_table(digest).is_some();
        let may_adopt = open.importer.may_adopt(now);
        let mut others = self.nodes.iter().filter(|(id, n)| **id != node && n.is_open());
        let busy = !may_adopt || others.any(|(_, n)| n.importer.is_fetching(now));
        let fetch = if busy { SnapshotFetch::Deferred } else { fetch };
        let equal = if behind && may_adopt && !own {
            self.nodes.values().find_map(|n| n.importer.matching_table(digest)).cloned()
        } else {
            None
        };
        match (self.nodes.get_mut(&node), equal) {
            (Some(open), _) if own => {
                self.adopted += 1;
                open.importer.renumber(now, digest);
                DigestAction::InSync
            }
            (Some(open), Some(table)) => {
                self.event += 1;
                self.adopted += 1;
                let table_change = open.importer.adopt(now, digest, table, self.event);
                if self.active_nodes.contains(&node) {
                    self.changed = Some(now);
                    table_change.handles.iter().for_each(|handle| self.update(*handle, change));
                }
                DigestAction::InSync
            }
            (Some(open), None) => open.importer.handle_digest(now, digest, fetch),
            (None, _) => DigestAction::Wait,
        }
    }

    /// The number of snapshots avoided by reusing a stored copy.
    pub fn adopted(&self) -> u64 {
        self.adopted
    }

    /// Whether a snapshot from the peer is requested or in progress.
    pub fn is_fetching(&self, now: Instant) -> bool {
        self.nodes.values().any(|node| node.is_open() && node.importer.is_fetching(now))
    }

    /// Makes active gateways share the merged offer set where theirs is equal. The next change
    /// unshares it, at the cost of copying the set.
    fn share_offer_sets(&mut self) {
        self.changed = None;
        for id in &self.active_nodes {
            let Some(node) = self.nodes.get_mut(id) else { continue };
            if node.importer.offers().is_same(&self.merged) {
                node.importer.share_offer_set(&self.merged);
            }
        }
    }

    /// The offer set, if all active gateways share one.
    pub(super) fn shared_offer_set(&self) -> Option<&Arc<OfferSet>> {
        let mut sets = self.active_sources().map(|node| node.importer.offers());
        let first = sets.next()?;
        sets.all(|other| Arc::ptr_eq(first, other)).then_some(first)
    }

    pub(super) fn mark_differences(&self, old: &OfferSet, change: &mut ImportChange) {
        if self.withheld || std::ptr::eq(old, &*self.merged) {
            return;
        }
        for (these, those) in [(old, &*self.merged), (&*self.merged, old)] {
            let differs = |offer: &&Arc<PackedOffer>| {
                those.get(*offer.handle()).is_none_or(|other| !offer.is_same(other))
            };
            change.changed.extend(these.iter().filter(differs).map(|offer| offer.name()));
        }
    }
}
