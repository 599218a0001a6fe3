//! Proposes changes to the registry on behalf of a request.

use crate::error::ApiError;
use crate::extract::AuditActor;
use causeway_catalog::{Command, CommandBody};
use causeway_gateway_state::ClusterReplica;
use causeway_store::CommittedChange;
use std::time::Duration;

/// How long a response waits for the local replica to apply the change it just made.
pub(crate) const REPLICA_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Proposes a change to the desired state and briefly waits for the local replica to apply it.
pub(crate) async fn propose_change(
    replica: &ClusterReplica,
    by: &AuditActor,
    body: impl Into<CommandBody>,
) -> Result<CommittedChange, ApiError> {
    let body = body.into();
    by.rollback.check(&body)?;
    propose_command(replica, causeway_gateway_state::command(&by.name, body)).await
}

/// Like [`propose_change`], for a command that is already built.
pub(crate) async fn propose_command(
    replica: &ClusterReplica,
    command: Command,
) -> Result<CommittedChange, ApiError> {
    let proposed = replica.registry.propose(command).await?;
    if let Err(lagging) =
        replica.registry.wait_applied(proposed.revision, REPLICA_WAIT_TIMEOUT).await
    {
        // The change is committed; local reads just see it later.
        tracing::debug!(%lagging, "change committed but not yet applied by this replica");
    }
    Ok(proposed)
}
