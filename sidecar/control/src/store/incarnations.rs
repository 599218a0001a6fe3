//! Decides which incarnation of the registry a sidecar follows.
//!
//! Incarnations have no order. A sidecar moves to one that it has not seen when it attaches, and
//! never returns to one that it has left, or to an ancestor of its own.
//!
//! Gateways of earlier releases do not name their incarnation. But node IDs are random, and every
//! incarnation starts with a new gateway and none of the old ones. Gateway lists that overlap are
//! therefore from the same incarnation, whatever the release. Lists that do not are from different
//! ones, or so far apart that nothing is lost by treating them that way.

use causeway_model::{GatewayFacts, Incarnation, Lineage, NodeId, REVISION_GAP, Revision};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Maximum length of each list of IDs: twice the longest gateway list.
const MAX_REMEMBERED: usize = 512;

/// What a gateway says about itself in its welcome.
#[derive(Clone, Debug)]
pub(crate) struct GatewayOrigin {
    pub(crate) node: NodeId,
    pub(crate) lineage: Option<Lineage>,
}

/// How a gateway's incarnation relates to the one that the sidecar has followed so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Succession {
    /// It is the same.
    Same,
    /// The sidecar has not followed any.
    First,
    /// It replaces it.
    New,
}

/// Why a sidecar does not use a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IncarnationError {
    #[error(
        "gateway {0} has a registry that a restore, recovery or rebuild has replaced: stop it, or \
         run `causeway gateways recover` on its data directory to make it the current one; if it \
         already is, empty this sidecar's state directory and join again"
    )]
    Replaced(NodeId),
    #[error("gateway {0} is not in its own registry yet: wait until it has caught up")]
    NotAMember(NodeId),
}

/// The incarnation that a sidecar follows, and those that it must not return to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Incarnations {
    /// What versions call the current incarnation. If its gateways did not give it a new name, this
    /// is the ID of one of them, and stays so after their upgrade.
    current: Option<Incarnation>,
    /// The last name that gateways gave.
    named: Option<Incarnation>,
    /// Its present and former gateways.
    gateways: VecDeque<NodeId>,
    replaced: VecDeque<Incarnation>,
    replaced_gateways: VecDeque<NodeId>,
}

impl Incarnations {
    /// The current incarnation; 0 for state that an earlier release saved.
    pub(crate) fn current(&self) -> Incarnation {
        self.current.unwrap_or(Incarnation(0))
    }

    /// Refuses a gateway whose incarnation is known to be replaced.
    pub(crate) fn check(&self, origin: &GatewayOrigin) -> Result<(), IncarnationError> {
        let lineage = origin.lineage.as_ref();
        let is_replaced = self.replaced_gateways.contains(&origin.node)
            || lineage.is_some_and(|lineage| self.replaced.contains(&lineage.incarnation));
        if is_replaced && !self.gateways.contains(&origin.node) {
            return Err(IncarnationError::Replaced(origin.node));
        }
        Ok(())
    }

    /// Classifies the gateway `origin`, which lists `gateways`.
    pub(crate) fn classify(
        &self,
        origin: &GatewayOrigin,
        gateways: &[GatewayFacts],
    ) -> Result<Succession, IncarnationError> {
        let lists_any =
            |known: &VecDeque<NodeId>| gateways.iter().any(|gateway| known.contains(&gateway.node));
        if self.gateways.is_empty() {
            return Ok(Succession::First);
        }
        if self.gateways.contains(&origin.node) || lists_any(&self.gateways) {
            return Ok(Succession::Same);
        }
        self.check(origin)?;
        if lists_any(&self.replaced_gateways) {
            return Err(IncarnationError::Replaced(origin.node));
        }
        // a gateway that is replaying the log may list only gateways from before this sidecar
        if gateways.iter().all(|gateway| gateway.node != origin.node) {
            return Err(IncarnationError::NotAMember(origin.node));
        }
        Ok(Succession::New)
    }

    /// Whether the unknown gateway `origin` may have survived the restore that led to the revision
    /// `held`. Earlier releases record no lineage, so only a lower revision shows that it has.
    pub(crate) fn may_be_survivor(&self, origin: &GatewayOrigin, held: Revision) -> bool {
        let has_new_name = origin.lineage.as_ref().is_some_and(|lineage| match self.named {
            Some(named) => lineage.incarnation != named,
            None => !lineage.ancestors.is_empty(),
        });
        held.0 >= REVISION_GAP && !has_new_name
    }

    /// Follows the incarnation of the gateway that the sidecar has attached to.
    pub(crate) fn attach(
        &mut self,
        origin: &GatewayOrigin,
        gateways: &[GatewayFacts],
    ) -> Result<Succession, IncarnationError> {
        let succession = self.classify(origin, gateways)?;
        if succession != Succession::Same {
            let name = origin.lineage.as_ref().map(|lineage| lineage.incarnation);
            let new_name = name.filter(|name| Some(*name) != self.named);
            if new_name.is_some() {
                remember(&mut self.replaced, self.named);
            }
            remember(&mut self.replaced_gateways, std::mem::take(&mut self.gateways));
            self.current = Some(new_name.unwrap_or(Incarnation(origin.node.0)));
        }
        self.add_gateways(gateways);
        remember(&mut self.gateways, [origin.node]);
        self.open_session(origin)?;
        Ok(succession)
    }

    /// Returns the incarnation of a session's gateway. Sessions only go to listed gateways, so they
    /// never start a new one.
    pub(crate) fn open_session(
        &mut self,
        origin: &GatewayOrigin,
    ) -> Result<Incarnation, IncarnationError> {
        if !self.gateways.contains(&origin.node) {
            return Err(IncarnationError::Replaced(origin.node));
        }
        if let Some(Lineage { incarnation, ancestors }) = &origin.lineage {
            remember(&mut self.replaced, ancestors.iter().copied().take(Lineage::MAX_ANCESTORS));
            self.replaced.retain(|replaced| replaced != incarnation);
            self.named = Some(*incarnation);
        }
        Ok(self.current())
    }

    /// Records gateways of the current incarnation.
    pub(crate) fn add_gateways(&mut self, gateways: &[GatewayFacts]) {
        remember(&mut self.gateways, gateways.iter().map(|gateway| gateway.node));
    }
}

/// Moves `ids` to the end of `list`, and drops the oldest beyond the limit.
fn remember<T: PartialEq>(list: &mut VecDeque<T>, ids: impl IntoIterator<Item = T>) {
    for id in ids {
        list.retain(|known| *known != id);
        list.push_back(id);
        if list.len() > MAX_REMEMBERED {
            list.pop_front();
        }
    }
}
