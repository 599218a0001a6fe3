//! The imports from one peer cluster, merged from all its active gateways.

mod activity;
mod digest_sync;
mod node;
mod stale;
#[cfg(test)]
mod tests;

use crate::import::{
    DigestAction, ImportChange, ImportError, ImportRules, ImportedOffer, MAX_PEER_NODES,
    OfferRefusals,
};
use crate::offer_set::OfferSet;
use crate::packed_offer::PackedOffer;
use activity::PeerActivity;
use causeway_model::{ClusterFacts, Epoch, NodeId, Revision, ServiceHandle, ServiceName};
use causeway_wire::link::Exports;
use node::ImportSource;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The result of handling a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestOutcome {
    /// Whether to request a snapshot on the digest's connection.
    pub action: DigestAction,
    /// Whether matching exports were already stored, from before the sender restarted or from
    /// another of the peer's gateways. If so, send `HaveExports` with the digest's position.
    pub adopted: bool,
    /// The resulting changes.
    pub change: ImportChange,
}

/// The imports from one linked cluster.
///
/// Each peer gateway has its own revisions, so each has its own copy here; equal offers share
/// memory. A gateway is *active* if it has an open connection and its copy was confirmed within
/// [`IDLE_TIMEOUT`](crate::IDLE_TIMEOUT). A service is imported while any active gateway offers it,
/// and the most recently changed offer wins.
///
/// When no gateway is active, the last active set and its imports are kept as stale, and withdrawn
/// after [`ImportRules::withdraw_after`]. Until then, [`ImportRules::stale`] decides whether
/// queries ([`Self::imports`], [`Self::by_name`], [`Self::by_handle`], [`Self::len`]) return them.
#[derive(Debug)]
pub struct PeerImports {
    rules: ImportRules,
    nodes: BTreeMap<NodeId, ImportSource>,
    active_nodes: BTreeSet<NodeId>,
    /// Whether no gateway is active, so that `active_nodes` holds the last ones that were.
    frozen: bool,
    activity: PeerActivity,
    stale: bool,
    unreachable: bool,
    /// Whether stale imports are hidden from queries.
    withheld: bool,
    /// Counts incoming events.
    event: u64,
    adopted: u64,
    /// The time of the last refresh.
    refreshed_at: Option<Instant>,
    /// The active gateways' offers. They may briefly disagree, giving one name two handles.
    merged: Arc<OfferSet>,
    /// When the active gateways' offers last changed. Cleared once equal sets share memory.
    changed: Option<Instant>,
}

impl PeerImports {
    /// Empty imports for the cluster in `rules`.
    pub fn new(rules: ImportRules) -> Self {
        Self {
            rules,
            nodes: BTreeMap::new(),
            active_nodes: BTreeSet::new(),
            frozen: true,
            activity: PeerActivity::default(),
            stale: false,
            unreachable: false,
            withheld: false,
            event: 0,
            adopted: 0,
            refreshed_at: None,
            merged: Arc::default(),
            changed: None,
        }
    }

    /// The peer.
    pub fn peer(&self) -> &ClusterFacts {
        &self.rules.peer
    }

    /// Records a new connection to the peer's gateway `node`. Returns the local copy's position,
    /// for the hello.
    ///
    /// # Errors
    ///
    /// [`ImportError::TooManyNodes`]. The connection remains usable for everything else.
    pub fn handle_open(
        &mut self,
        now: Instant,
        node: NodeId,
    ) -> Result<Option<(Epoch, Revision)>, ImportError> {
        if !self.nodes.contains_key(&node) && self.nodes.len() >= MAX_PEER_NODES {
            let idle =
                self.nodes.iter().filter(|(id, n)| !n.is_open() && !self.active_nodes.contains(id));
            let oldest = idle.min_by_key(|(_, n)| n.closed_at()).map(|(id, _)| *id);
            self.nodes.remove(&oldest.ok_or(ImportError::TooManyNodes(node))?);
        }
        self.activity.handle_open();
        let entry =
            self.nodes.entry(node).or_insert_with(|| ImportSource::new(now, self.rules.clone()));
        Ok(entry.open())
    }

    /// Records that a connection passed to [`Self::handle_open`] closed.
    pub fn handle_closed(&mut self, now: Instant, node: NodeId) -> ImportChange {
        if self.nodes.get_mut(&node).is_some_and(|n| n.close(now)) {
            self.activity.handle_closed();
        }
        self.refresh(now, ImportChange::default())
    }

    /// Records that any frame arrived from the peer.
    pub fn handle_activity(&mut self, now: Instant) -> ImportChange {
        self.activity.handle_activity(now);
        self.refresh(now, ImportChange::default())
    }

    /// Handles an exports frame from the peer's gateway `node`.
    ///
    /// # Errors
    ///
    /// [`ImportError::Gap`] if the frame does not continue the copy, and [`ImportError::NotOpen`]
    /// without a connection. Other errors are protocol violations, and the connection should be
    /// closed. The imports are unchanged in all cases.
    pub fn handle_exports(
        &mut self,
        now: Instant,
        node: NodeId,
        frame: Exports,
    ) -> Result<ImportChange, ImportError> {
        self.activity.handle_activity(now);
        self.event += 1;
        let open =
            self.nodes.get_mut(&node).filter(|n| n.is_open()).ok_or(ImportError::NotOpen(node))?;
        let table_change = open.importer.handle_exports(now, frame, &self.merged, self.event)?;
        let mut change = ImportChange::default();
        if self.active_nodes.contains(&node) {
            self.changed = Some(now);
            table_change.handles.iter().for_each(|handle| self.update(*handle, &mut change));
        }
        change.add_refusals(table_change.refusals);
        Ok(self.refresh(now, change))
    }

    /// Call at the time returned by [`Self::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Instant) -> ImportChange {
        let active_nodes = &self.active_nodes;
        self.nodes.retain(|id, node| active_nodes.contains(id) || !node.is_expired(now));
        self.nodes.values_mut().for_each(|node| node.importer.handle_timeout(now));
        self.refresh(now, ImportChange::default())
    }

    /// Applies new rules. Excess offers are dropped and the stale policy takes effect immediately.
    /// Offers that now fit are fetched after each gateway's next digest. `rules.peer` is ignored.
    pub fn set_rules(&mut self, now: Instant, mut rules: ImportRules) -> ImportChange {
        rules.peer = self.rules.peer.clone();
        self.rules = rules;
        self.event += 1;
        let mut handles = BTreeSet::new();
        let mut refusals = OfferRefusals::default();
        for node in self.nodes.values_mut() {
            let table_change = node.importer.handle_rules(self.rules.clone());
            handles.extend(table_change.handles);
            refusals.over_cap += table_change.refusals.over_cap;
        }
        let mut change = ImportChange::default();
        change.add_refusals(refusals);
        handles.into_iter().for_each(|handle| self.update(handle, &mut change));
        self.reevaluate_withheld(now, &mut change);
        self.refresh(now, change)
    }

    /// When to call [`Self::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Instant> {
        let active_nodes = if self.frozen { None } else { Some(self.active_sources()) };
        let active_until =
            active_nodes.into_iter().flatten().filter_map(ImportSource::active_until);
        let withdraw = if self.stale { self.withdraw_at() } else { None };
        let passing = self
            .activity
            .next_change(self.stale)
            .into_iter()
            .chain(withdraw)
            .chain(self.eject_at());
        // a peer that has recovered can fall silent again while it still counts as stale
        let unreachable_at = if self.unreachable { None } else { self.activity.next_change(false) };
        let passing = passing.chain(active_until).chain(unreachable_at);
        let nodes =
            self.nodes.iter().filter_map(|(id, n)| n.poll_timeout(self.active_nodes.contains(id)));
        passing
            .filter(|at| self.refreshed_at.is_none_or(|refreshed_at| *at > refreshed_at))
            .chain(nodes)
            .min()
    }

    /// How long the peer has been unresponsive; `None` while it responds and before first contact.
    ///
    /// A flapping peer stays stale for a hold time after it recovers, doubling up to 30 s, so that
    /// offers are not reordered on every flap.
    pub fn stale_for(&self, now: Instant) -> Option<Duration> {
        self.activity.stale_for(now)
    }

    /// Whether the peer is stale, and has not recovered.
    pub fn is_unreachable(&self) -> bool {
        self.unreachable
    }

    /// The rules.
    pub fn rules(&self) -> &ImportRules {
        &self.rules
    }

    /// Whether the imports are hidden from queries because the peer is stale; see
    /// [`ImportRules::stale`].
    pub fn is_withheld(&self) -> bool {
        self.withheld
    }

    /// The imports in name order.
    pub fn imports(&self) -> impl Iterator<Item = ImportedOffer<'_>> {
        self.after(None)
    }

    /// The imports in name order, starting after `name` if given. Used for pagination.
    pub fn after(&self, name: Option<&ServiceName>) -> impl Iterator<Item = ImportedOffer<'_>> {
        let imports = if self.withheld { None } else { Some(self.retained(name)) };
        imports.into_iter().flatten()
    }

    /// Like [`Self::after`], but includes withheld imports.
    pub fn retained(&self, after: Option<&ServiceName>) -> impl Iterator<Item = ImportedOffer<'_>> {
        let mut offers = self.merged.after(after).peekable();
        std::iter::from_fn(move || {
            let mut newest = offers.next()?;
            while let Some(other) = offers.next_if(|other| other.shares_name(newest)) {
                if other.changed() > newest.changed() {
                    newest = other;
                }
            }
            Some(self.import(newest))
        })
    }

    /// The import with this name.
    pub fn by_name(&self, name: &ServiceName) -> Option<ImportedOffer<'_>> {
        if self.withheld {
            return None;
        }
        let offers = self.merged.named(name);
        offers
            .max_by_key(|offer| (offer.changed(), Reverse(*offer.handle())))
            .map(|offer| self.import(offer))
    }

    /// The import with this handle.
    pub fn by_handle(&self, handle: ServiceHandle) -> Option<ImportedOffer<'_>> {
        if self.withheld {
            return None;
        }
        self.merged.get(handle).map(|offer| self.import(offer))
    }

    /// The number of imported names.
    pub fn len(&self) -> usize {
        if self.withheld { 0 } else { self.merged.name_count() }
    }

    /// Whether nothing is imported.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the cap excludes offers of any active gateway.
    pub fn is_over_cap(&self) -> bool {
        self.active_sources().any(|node| node.importer.is_over_cap())
    }

    /// The gateways whose copies make up the imports.
    pub fn active_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.active_nodes.iter().copied()
    }

    fn active_sources(&self) -> impl DoubleEndedIterator<Item = &ImportSource> {
        self.active_nodes.iter().filter_map(|id| self.nodes.get(id))
    }

    fn import<'a>(&'a self, packed: &'a PackedOffer) -> ImportedOffer<'a> {
        ImportedOffer::new(packed, &self.rules.peer)
    }

    /// Updates the active gateways, staleness and imports for `now`.
    fn refresh(&mut self, now: Instant, mut change: ImportChange) -> ImportChange {
        let active: BTreeSet<NodeId> =
            self.nodes.iter().filter(|(_, node)| node.is_active(now)).map(|(id, _)| *id).collect();
        self.frozen = active.is_empty();
        if !self.frozen && active != self.active_nodes {
            self.active_nodes = active;
            self.changed = Some(now);
            self.rebuild(&mut change);
        }
        let silent = self.activity.stale_for(now);
        if silent.is_some() != self.stale {
            self.stale = silent.is_some();
            change.staleness = Some(self.stale);
        }
        let unreachable = self.stale && self.activity.is_unresponsive(now);
        change.has_reachability |= unreachable != self.unreachable;
        self.unreachable = unreachable;
        if self.activity.is_unresponsive(now) && self.withdraw_at().is_some_and(|at| at <= now) {
            self.withdraw(&mut change);
        }
        let withhold = self.should_withhold(now);
        if withhold != self.withheld {
            self.set_withheld(withhold, &mut change);
        }
        self.refreshed_at = Some(now);
        change
    }

    /// When the imports are withdrawn if the peer stays unresponsive.
    fn withdraw_at(&self) -> Option<Instant> {
        let holding = self.nodes.values().any(|node| node.importer.have().is_some());
        if !holding {
            return None;
        }
        self.activity.last_seen()?.checked_add(self.rules.withdraw_after)
    }

    fn withdraw(&mut self, change: &mut ImportChange) {
        self.active_nodes.clear();
        self.frozen = true;
        self.nodes.retain(|_, node| node.is_open());
        self.nodes.values_mut().for_each(|node| node.reset(self.rules.clone()));
        self.rebuild(change);
    }

    fn rebuild(&mut self, change: &mut ImportChange) {
        if let Some(pooled) = self.shared_offer_set().map(Arc::clone) {
            let old = std::mem::replace(&mut self.merged, pooled);
            self.mark_differences(&old, change);
            return;
        }
        let active_nodes = self.active_sources().map(|node| node.importer.offers());
        let offers = active_nodes.chain([&self.merged]).flat_map(|offers| offers.iter());
        let handles: BTreeSet<ServiceHandle> = offers.map(|offer| *offer.handle()).collect();
        handles.into_iter().for_each(|handle| self.update(handle, change));
    }

    /// Recomputes the merged offer for `handle` from the active gateways.
    fn update(&mut self, handle: ServiceHandle, change: &mut ImportChange) {
        let active_nodes = self.active_sources().rev();
        let offers = active_nodes.filter_map(|node| node.importer.offers().get(handle));
        let new = offers.max_by_key(|offer| offer.changed()).map(Arc::clone);
        let old = self.merged.get(handle);
        match (new, old) {
            (Some(new), Some(old)) if new.is_same(old) => {
                let old = Arc::clone(old);
                old.mark_changed(new.changed());
                self.share_offer(&old);
            }
            (new, old) => {
                let old =
                    old.is_some().then(|| Arc::make_mut(&mut self.merged).remove(handle)).flatten();
                if !self.withheld {
                    for gone in old.iter().chain(&new) {
                        change.changed.insert(gone.name());
                    }
                }
                if let Some(new) = new {
                    self.share_offer(&new);
                    Arc::make_mut(&mut self.merged).insert(new);
                }
            }
        }
    }

    /// Makes equal offers of all active gateways share this one's memory.
    fn share_offer(&mut self, offer: &Arc<PackedOffer>) {
        if self.active_nodes.len() <= 1 {
            return;
        }
        for id in &self.active_nodes {
            if let Some(node) = self.nodes.get_mut(id) {
                node.importer.share_offer(offer);
            }
        }
    }
}
