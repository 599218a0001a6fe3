//! Statements in the order in which a cluster accepted them.

use crate::persistent_map::PersistentMap;
use causeway_model::federation::{SignedStatement, StatementId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// An ordered set of statements. Positions start at 1 and are not reused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatementLog {
    statements: PersistentMap<u64, Arc<SignedStatement>>,
    positions: PersistentMap<StatementId, u64>,
    end: u64,
    digest: [u8; 32],
}

impl StatementLog {
    /// The statement with this ID.
    pub fn get(&self, id: &StatementId) -> Option<&Arc<SignedStatement>> {
        self.statements.get(self.positions.get(id)?)
    }

    /// All statements, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<SignedStatement>> {
        self.statements.values()
    }

    /// The statements after `position` with their positions, oldest first.
    pub fn after(&self, position: &u64) -> impl Iterator<Item = (&u64, &Arc<SignedStatement>)> {
        self.statements.after(Some(position))
    }

    /// The last position that was used.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The exclusive or of all IDs.
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }

    pub(super) fn push(&mut self, statement: &Arc<SignedStatement>) {
        self.end += 1;
        self.statements.insert(self.end, statement.clone());
        self.positions.insert(statement.id, self.end);
        self.toggle(&statement.id);
    }

    pub(super) fn remove(&mut self, id: &StatementId) {
        if let Some(position) = self.positions.remove(id) {
            self.statements.remove(&position);
            self.toggle(id);
        }
    }

    fn toggle(&mut self, id: &StatementId) {
        self.digest.iter_mut().zip(id.0).for_each(|(sum, byte)| *sum ^= byte);
    }
}
