//! Proposes changes to the registry in batches, one log entry per batch.

use crate::error::ApiError;
use causeway_catalog::{ChangeAll, ChangeIf, CommandOutcome, MAX_CHANGES};
use causeway_gateway_state::ClusterReplica;
use causeway_model::{ReasonCode, Revision};
use causeway_store::ProposeError;

/// Outcome of a batch of steps.
pub(super) struct BatchOutcome {
    /// Number of leading steps that succeeded.
    pub(super) completed: usize,
    /// Why the next step failed; `None` if there is none or it was not attempted.
    pub(super) error: Option<ApiError>,
}

impl BatchOutcome {
    /// The outcome of a single step.
    pub(super) fn of_step(error: Option<ApiError>) -> Self {
        Self { completed: usize::from(error.is_none()), error }
    }
}

/// Proposes as many leading `changes` as fit in one command, and stores the resulting revision in
/// `last`.
pub(super) async fn propose(
    replica: &ClusterReplica,
    by: &str,
    changes: impl Iterator<Item = &ChangeIf>,
    last: &mut Option<Revision>,
) -> BatchOutcome {
    let mut changes: Vec<ChangeIf> = changes.take(MAX_CHANGES).cloned().collect();
    loop {
        if let [only] = &changes[..] {
            let proposed = replica.propose(by, only.clone().into_command()).await;
            *last = proposed.as_ref().map(|made| made.revision).ok().or(*last);
            let completed = usize::from(proposed.is_ok());
            return BatchOutcome { completed, error: proposed.err().map(ApiError::from) };
        }
        match replica.propose(by, ChangeAll { changes: changes.clone() }).await {
            Ok(made) => {
                *last = Some(made.revision);
                return batch_outcome(made.outcome);
            }
            Err(ProposeError::TooLarge { .. }) => changes.truncate(changes.len() / 2),
            // Gateways of earlier releases only support single changes.
            Err(ProposeError::MemberTooOld { .. }) => changes.truncate(1),
            Err(error) => return BatchOutcome { completed: 0, error: Some(error.into()) },
        }
    }
}

fn batch_outcome(outcome: CommandOutcome) -> BatchOutcome {
    match outcome {
        CommandOutcome::Changed { done, refused } => BatchOutcome {
            completed: usize::try_from(done).unwrap_or(usize::MAX),
            error: refused.map(ApiError::from),
        },
        other => {
            let message = format!("unexpected registry response to a batch of changes: {other:?}");
            BatchOutcome {
                completed: 0,
                error: Some(ApiError::from_reason(ReasonCode::Internal, message)),
            }
        }
    }
}
