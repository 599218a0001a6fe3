//! Decides when this node's election timer may run.

use super::Registry;
use crate::member::DatabaseOwner;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;

/// Stops this node's election timer, until all pauses are dropped.
pub(super) struct ElectionPauseGuard(pub(super) Registry);

impl ElectionPauseGuard {
    pub(super) fn new(registry: &Registry) -> Self {
        registry.update_elections(|state| state.pauses += 1);
        Self(registry.clone())
    }
}

impl Drop for ElectionPauseGuard {
    fn drop(&mut self) {
        self.0.update_elections(|state| state.pauses -= 1);
    }
}

/// The conditions for starting an election.
#[derive(Default)]
pub(super) struct ElectionTimerState {
    /// Whether this database has been given a vote.
    is_enabled: bool,
    pauses: usize,
}

impl Registry {
    /// Starts the election timer once the log gives a vote to this database.
    ///
    /// A node that lost its disk and replays the log also finds the votes that it had before. If it
    /// was the only voter then, it would elect itself next to the real leader.
    pub(super) fn enable_elections_when_voter(&self) {
        // weak, because the engine stops when the last handle is dropped
        let inner = Arc::downgrade(&self.inner);
        let owner = self.owner();
        let mut metrics = self.inner.raft.metrics();
        tokio::spawn(async move {
            let promoted = metrics.wait_until(|metrics| {
                // a voter may have to lead once more to commit its own demotion
                [&metrics.membership_config, &metrics.committed_membership_config]
                    .iter()
                    .any(|group| owner.has_vote(group.membership()))
            });
            if promoted.await.is_ok()
                && let Some(inner) = inner.upgrade()
            {
                Self { inner }.update_elections(|state| state.is_enabled = true);
            }
        });
    }

    pub(super) fn owner(&self) -> DatabaseOwner {
        DatabaseOwner { node: self.inner.node, disk: self.inner.disk.id() }
    }

    fn update_elections(&self, update: impl FnOnce(&mut ElectionTimerState)) {
        let mut state = self.inner.elections.lock();
        update(&mut state);
        self.inner.raft.runtime_config().elect(state.is_enabled && state.pauses == 0);
    }
}
