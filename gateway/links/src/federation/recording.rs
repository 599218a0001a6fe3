//! Writes statements to the registry.

use super::signing::MemberSigner;
use crate::LinkError;
use causeway_catalog::{CommandBody, RecordStatements, StatementCause, VerifiedStatement};
use causeway_gateway_state::ClusterReplica;
use causeway_model::federation::SignedStatement;
use causeway_wire::federation::batch_len;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for the local replica to apply a change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Proposes a change and waits for the local replica.
pub(super) async fn commit(
    replica: &ClusterReplica,
    by: &str,
    command: impl Into<CommandBody>,
) -> Result<(), LinkError> {
    let committed = Box::pin(replica.propose(by, command)).await?;
    // The change is committed even if this replica is slow.
    let _ = replica.registry.wait_applied(committed.revision, APPLY_TIMEOUT).await;
    Ok(())
}

/// Records statements of other members, in as few commands as they fit into.
pub(super) async fn record_received(
    replica: &ClusterReplica,
    by: &str,
    mut pending: &[VerifiedStatement],
) -> Result<(), LinkError> {
    while !pending.is_empty() {
        let (batch, rest) =
            pending.split_at(batch_len(pending.iter().map(|prepared| &prepared.statement)));
        let statements = batch.to_vec();
        let cause = StatementCause::Received;
        commit(replica, by, RecordStatements::new(statements, cause)).await?;
        pending = rest;
    }
    Ok(())
}

/// Records all of `statements` or none.
pub(super) async fn record_own(
    replica: &ClusterReplica,
    by: &str,
    cause: StatementCause,
    statements: Vec<Arc<SignedStatement>>,
) -> Result<(), LinkError> {
    if statements.is_empty() {
        return Ok(());
    }
    let signer = MemberSigner::of(replica)?;
    let statements: Vec<_> =
        statements.into_iter().map(|statement| signer.prepare(statement)).collect();
    commit(replica, by, RecordStatements::new(statements, cause)).await
}
