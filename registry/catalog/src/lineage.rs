//! The registry's incarnation and its ancestors.
//!
//! Earlier releases must start from a restored registry and keep its lineage, so it has no field of
//! its own. The first incarnation is derived from the cluster's creation. Each later one is stored
//! like a removed gateway, with a sequence number in place of the time.

use crate::Catalog;
use causeway_model::{Incarnation, Lineage, NodeId, splitmix64};

/// The first sequence number. It is later than any time, so real removals are evicted first.
const FIRST_RESTORE: u64 = 1 << 63;

impl Catalog {
    /// The incarnation and its ancestors; `None` until the cluster is initialised.
    pub fn lineage(&self) -> Option<Lineage> {
        let first = Incarnation(splitmix64(self.cluster.as_ref()?.created_at));
        let mut ancestors = vec![first];
        ancestors.extend(self.restores().into_iter().map(|(_, key)| Incarnation(key.0)));
        let incarnation = ancestors.pop()?;
        Some(Lineage { incarnation, ancestors })
    }

    /// Starts `incarnation`, which must be random, in a catalog that is being restored.
    pub fn start_incarnation(&mut self, incarnation: Incarnation) {
        let restores = self.restores();
        let number = restores.last().map_or(FIRST_RESTORE, |(last, _)| last.saturating_add(1));
        for (_, key) in restores.iter().rev().skip(Lineage::MAX_ANCESTORS - 1) {
            self.removed.remove(key);
        }
        self.removed.insert(NodeId(incarnation.0), number);
    }

    /// The sequence number and key of each restore, oldest first.
    fn restores(&self) -> Vec<(u64, NodeId)> {
        let entries = self.removed.iter().map(|(key, number)| (*number, *key));
        let mut restores: Vec<_> = entries.filter(|(number, _)| *number >= FIRST_RESTORE).collect();
        restores.sort_unstable();
        restores
    }
}
