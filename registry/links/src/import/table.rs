//! The validated, bounded offers of one peer gateway.

use super::change::{ImportTableChange, OfferRefusals};
use super::rules::ImportRules;
use crate::digest;
use crate::offer_set::OfferSet;
use crate::offer_validation::{OfferError, RefusedOffer, check_offer};
use crate::packed_offer::PackedOffer;
use causeway_model::ServiceHandle;
use causeway_wire::view::ExportSummary;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Inputs for validating and deduplicating offers.
#[derive(Clone, Copy)]
pub(crate) struct ImportContext<'a> {
    pub(crate) rules: &'a ImportRules,
    /// Offers of the peer's other gateways. Equal offers share their memory.
    pub(crate) known: &'a OfferSet,
    /// An increasing event counter.
    pub(crate) event: u64,
}

/// A refused offer. Its hash is kept so that digests stay comparable.
#[derive(Clone, Copy, Debug)]
struct RefusedEntry {
    hash: u64,
    /// Whether it was refused because of a name conflict.
    clash: bool,
}

/// One gateway's accepted offers and the hashes of its refused ones. Clones share the offers.
#[derive(Clone, Debug, Default)]
pub(crate) struct ImportTable {
    /// Gateways of one cluster usually have the same offers and then share one set.
    offers: Arc<OfferSet>,
    refused: BTreeMap<ServiceHandle, RefusedEntry>,
    bytes: usize,
    /// The number of offers refused because of a name conflict.
    clashes: usize,
    digest: u64,
    over_cap: bool,
    /// Whether a previously dropped offer could now be accepted, so that a snapshot is needed.
    repair: bool,
}

impl ImportTable {
    pub(crate) fn offers(&self) -> &Arc<OfferSet> {
        &self.offers
    }

    /// Replaces the offer set with the identical `equal`, to share memory.
    pub(crate) fn share_offer_set(&mut self, equal: &Arc<OfferSet>) {
        self.offers = Arc::clone(equal);
    }

    pub(crate) fn is_over_cap(&self) -> bool {
        self.over_cap
    }

    pub(crate) fn needs_repair(&self) -> bool {
        self.repair
    }

    pub(crate) fn has_room(&self, rules: &ImportRules) -> bool {
        self.len() < rules.max_imports && self.bytes < rules.max_bytes
    }

    /// The number of offers and their digest.
    pub(crate) fn digest(&self) -> (u32, u64) {
        (u32::try_from(self.len()).unwrap_or(u32::MAX), self.digest)
    }

    /// The number of accepted and refused offers.
    pub(crate) fn len(&self) -> usize {
        self.offers.len() + self.refused.len()
    }

    /// Applies a delta.
    pub(crate) fn apply(
        &mut self,
        context: ImportContext<'_>,
        upserts: Vec<ExportSummary>,
        removed: &[ServiceHandle],
    ) -> ImportTableChange {
        let mut change = ImportTableChange::default();
        // remove all old values first, so that two services can swap names
        let mut old: BTreeMap<ServiceHandle, Arc<PackedOffer>> = BTreeMap::new();
        let upserted: Vec<ServiceHandle> = upserts.iter().map(|summary| summary.handle).collect();
        for handle in removed.iter().chain(&upserted) {
            old.extend(self.remove_offer(*handle).map(|packed| (*handle, packed)));
        }
        for summary in upserts {
            self.add(context, summary, &mut change.refusals);
        }
        for handle in upserted {
            let Some(new) = self.offers.get(handle) else { continue };
            if stamp_change(new, old.get(&handle), context.event) {
                old.remove(&handle);
            } else {
                change.handles.insert(handle);
            }
        }
        change.handles.extend(self.enforce_cap(context.rules, &mut change.refusals));
        for packed in old.values() {
            change.handles.insert(*packed.handle());
            self.release_name(packed);
        }
        self.repair |= self.over_cap && !removed.is_empty();
        change
    }

    /// Adds an offer, refusing a duplicate handle. The caller enforces the cap once per frame.
    pub(crate) fn add(
        &mut self,
        context: ImportContext<'_>,
        summary: ExportSummary,
        refusals: &mut OfferRefusals,
    ) {
        let handle = summary.handle;
        if self.offers.get(handle).is_some() || self.refused.contains_key(&handle) {
            refusals.refuse(RefusedOffer {
                name: summary.name,
                handle,
                fault: OfferError::HandleClash,
            });
            return;
        }
        let validated = match self.offers.named(&summary.name).next() {
            Some(other) => Err(OfferError::NameClash(*other.handle())),
            None => check_offer(&context.rules.peer, &summary),
        };
        match validated {
            Ok(()) => self.insert_offer(context, &summary),
            Err(fault) => {
                let hash = digest::hash(&summary);
                let clash = matches!(fault, OfferError::NameClash(_));
                self.digest = self.digest.wrapping_add(digest::term(handle, hash));
                self.clashes += usize::from(clash);
                self.refused.insert(handle, RefusedEntry { hash, clash });
                self.bytes += size_of::<RefusedEntry>();
                refusals.refuse(RefusedOffer { name: summary.name, handle, fault });
            }
        }
    }

    fn insert_offer(&mut self, context: ImportContext<'_>, summary: &ExportSummary) {
        let packed = PackedOffer::new(&context.rules.peer, summary);
        self.digest = self.digest.wrapping_add(digest::term(summary.handle, packed.hash()));
        self.bytes += packed.size();
        let known = context.known.get(summary.handle).filter(|known| known.is_same(&packed));
        Arc::make_mut(&mut self.offers).insert(known.map_or_else(|| Arc::new(packed), Arc::clone));
    }

    /// Removes the entry for `handle` and returns the offer if it was accepted.
    fn remove_offer(&mut self, handle: ServiceHandle) -> Option<Arc<PackedOffer>> {
        if self.offers.get(handle).is_some()
            && let Some(packed) = Arc::make_mut(&mut self.offers).remove(handle)
        {
            self.digest = self.digest.wrapping_sub(digest::term(handle, packed.hash()));
            self.bytes -= packed.size();
            return Some(packed);
        }
        let refused = self.refused.remove(&handle)?;
        self.digest = self.digest.wrapping_sub(digest::term(handle, refused.hash));
        self.bytes -= size_of::<RefusedEntry>();
        self.clashes -= usize::from(refused.clash);
        None
    }

    /// Drops the highest handles until the table is within its limits. Returns those that had
    /// accepted offers.
    pub(crate) fn enforce_cap(
        &mut self,
        rules: &ImportRules,
        refusals: &mut OfferRefusals,
    ) -> Vec<ServiceHandle> {
        let mut dropped = Vec::new();
        while self.len() > rules.max_imports || self.bytes > rules.max_bytes {
            let refused = self.refused.last_key_value().map(|(handle, _)| *handle);
            let Some(handle) = self.offers.last().max(refused) else { break };
            dropped.extend(self.remove_offer(handle).map(|_| handle));
            self.over_cap = true;
            refusals.over_cap += 1;
        }
        dropped
    }

    /// Applies new limits.
    pub(crate) fn handle_rules(&mut self, rules: &ImportRules) -> ImportTableChange {
        let mut change = ImportTableChange::default();
        change.handles.extend(self.enforce_cap(rules, &mut change.refusals));
        self.repair |= self.over_cap && self.has_room(rules);
        change
    }

    /// Replaces this table with `new`. Offers equal in both count as unchanged.
    pub(crate) fn replace_by(
        &mut self,
        new: Self,
        refusals: OfferRefusals,
        event: u64,
    ) -> ImportTableChange {
        let old = std::mem::replace(self, new);
        let mut change = ImportTableChange { refusals, ..ImportTableChange::default() };
        for new in self.offers.iter() {
            if !stamp_change(new, old.offers.get(*new.handle()), event) {
                change.handles.insert(*new.handle());
            }
        }
        for old in old.offers.iter() {
            let new = self.offers.get(*old.handle());
            if new.is_none_or(|new| !new.is_same(old)) {
                change.handles.insert(*old.handle());
                self.release_name(old);
            }
        }
        change
    }

    /// Replaces this table with a copy of another gateway's.
    pub(crate) fn adopt(&mut self, new: Self, event: u64) -> ImportTableChange {
        let old = std::mem::replace(self, new);
        let mut change = ImportTableChange::default();
        for new in self.offers.iter() {
            // the offer is shared with the other gateway, so its change stamp must not go back
            let here = old
                .offers
                .get(*new.handle())
                .filter(|old| old.is_same(new))
                .map(|old| old.changed());
            new.mark_changed(here.unwrap_or(event).max(new.changed()));
            if here.is_none() {
                change.handles.insert(*new.handle());
            }
        }
        let gone = old
            .offers
            .iter()
            .map(|old| *old.handle())
            .filter(|old| self.offers.get(*old).is_none());
        change.handles.extend(gone);
        change
    }

    /// Called when `old` is removed. If its name is now free, an offer that conflicted with it may
    /// be accepted.
    fn release_name(&mut self, old: &PackedOffer) {
        self.repair |= self.clashes > 0 && self.offers.named(&old.name()).next().is_none();
    }

    /// Replaces one offer with the identical `equal`, to share memory.
    pub(crate) fn share_offer(&mut self, equal: &Arc<PackedOffer>) {
        let held = self.offers.get(*equal.handle());
        if held.is_some_and(|held| !Arc::ptr_eq(held, equal) && held.is_same(equal)) {
            Arc::make_mut(&mut self.offers).share(equal);
        }
    }
}

/// Sets the change stamp of `new` and returns whether it equals `old`.
fn stamp_change(new: &PackedOffer, old: Option<&Arc<PackedOffer>>, event: u64) -> bool {
    let old = old.filter(|old| old.is_same(new));
    new.mark_changed(old.map_or(event, |old| old.changed()));
    old.is_some()
}

#[cfg(test)]
impl ImportTable {
    /// Whether the derived counters, digest and name index match the entries.
    pub(crate) fn is_consistent(&self) -> bool {
        let packed = || self.offers.iter();
        let terms = packed().map(|p| (*p.handle(), p.hash()));
        let terms =
            terms.chain(self.refused.iter().map(|(handle, refused)| (*handle, refused.hash)));
        let names: std::collections::BTreeSet<_> = packed().map(|p| p.name()).collect();
        self.bytes
            == packed().map(|p| p.size()).sum::<usize>()
                + self.refused.len() * size_of::<RefusedEntry>()
            && self.clashes == self.refused.values().filter(|refused| refused.clash).count()
            && self.digest
                == terms.fold(0, |sum: u64, (h, hash)| sum.wrapping_add(digest::term(h, hash)))
            && names.len() == self.offers.len()
            && self.offers.name_count() == names.len()
            && self.offers.after(None).count() == names.len()
    }
}
