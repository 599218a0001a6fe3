//! Delays the acknowledgment of a change until the members know that it is committed.
//!
//! Raft commits an entry one message before the followers learn of it. If all nodes crash in
//! between, a follower that returns alone has the entry but may not apply it: for all it knows,
//! another leader has replaced it. It would serve the state from before an acknowledged change.

use super::Registry;
use crate::call_error::RaftCallError;
use crate::message::{AwaitApplied, encode, refused};
use causeway_catalog::CommandBody;
use causeway_model::{NodeId, ReasonCode, Revision};
use causeway_wire::peer::RegistryMethod;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, timeout};

impl Registry {
    /// Waits until the responsive members have applied `revision`, for at most an election timeout.
    /// The change is committed either way, so a minority cannot make it fail.
    pub(super) async fn wait_for_members(
        &self,
        command: &CommandBody,
        revision: Revision,
        deadline: Instant,
    ) {
        if is_for_a_workload(command) {
            return;
        }
        // leaves time for the reply to a node that forwarded the change
        let left = deadline.saturating_duration_since(Instant::now()) / 2;
        let within = left.min(self.inner.timing.election_max);
        let calls = self.responsive_members().into_iter().map(|node| async move {
            if let Err(error) = self.await_applied(node, revision, within).await {
                tracing::debug!(%node, %revision, %error, "a member has not confirmed a change");
            }
        });
        join_all(calls).await;
    }

    /// The other members that have responded within an election timeout.
    fn responsive_members(&self) -> Vec<NodeId> {
        let term = self.metrics().current_term;
        let is_responsive = |node: &NodeId| {
            let silence = self.inner.tracker.since_last_response(*node, term);
            silence.is_some_and(|silence| silence <= self.inner.timing.election_max)
        };
        let group = self.group();
        group.membership().nodes().map(|(&node, _)| NodeId(node)).filter(is_responsive).collect()
    }

    async fn await_applied(
        &self,
        node: NodeId,
        revision: Revision,
        within: Duration,
    ) -> Result<(), RaftCallError> {
        let body = encode(&AwaitApplied { index: revision.0 })?;
        let call = self.inner.peers.call(node, RegistryMethod::ReadIndex, body, within);
        timeout(within, call).await.unwrap_or(Err(RaftCallError::Timeout)).map(drop)
    }

    /// The member's side. An entry is applied only after its commit mark is durable.
    pub(super) async fn handle_await_applied(
        &self,
        request: AwaitApplied,
    ) -> Result<(), RaftCallError> {
        let applied = self.wait_applied(Revision(request.index), self.inner.timing.election_max);
        applied.await.map_err(|lagging| refused(ReasonCode::ReplicaBehind, &lagging))
    }
}

/// Whether a starting workload or a DNS query waits for the command. These commands restrict no
/// traffic, so a slow member must not delay them.
fn is_for_a_workload(command: &CommandBody) -> bool {
    matches!(
        command,
        CommandBody::UseToken(_)
            | CommandBody::AdmitWorkload(_)
            | CommandBody::DeclarePorts(_)
            | CommandBody::AllocateVips(_)
    )
}
