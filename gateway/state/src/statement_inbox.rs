//! Collects the statements from all link sessions, so that one registry write records many.

use causeway_model::ClusterName;
use causeway_model::federation::SignedStatement;
use causeway_wire::federation::statement_len;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// Maximum size of the waiting statements of one sender, in bytes.
const MAX_BYTES: usize = 4 << 20;

/// The unverified statements of one sender.
#[derive(Default)]
pub struct SenderStatements {
    /// The statements, in the order in which they arrived.
    pub statements: Vec<Arc<SignedStatement>>,
    bytes: usize,
}

/// Unverified statements, by the member that sent them.
#[derive(Default)]
pub struct StatementInbox {
    waiting: Mutex<BTreeMap<ClusterName, SenderStatements>>,
    added: Notify,
}

impl StatementInbox {
    /// Adds `statements`. Returns `false` if too many from this sender are waiting.
    pub fn push(&self, sender: ClusterName, statements: Vec<Arc<SignedStatement>>) -> bool {
        let bytes: usize = statements.iter().map(|statement| statement_len(statement)).sum();
        let mut waiting = self.waiting.lock();
        let queue = waiting.entry(sender).or_default();
        if queue.bytes + bytes > MAX_BYTES {
            return false;
        }
        queue.bytes += bytes;
        queue.statements.extend(statements);
        self.added.notify_one();
        true
    }

    /// Waits until there are statements.
    pub async fn wait(&self) {
        while self.waiting.lock().is_empty() {
            self.added.notified().await;
        }
    }

    /// Removes all statements.
    pub fn take(&self) -> BTreeMap<ClusterName, SenderStatements> {
        std::mem::take(&mut self.waiting.lock())
    }
}
