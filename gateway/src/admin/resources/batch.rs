//! Proposes changes to the registry, many in one entry of its log.

use crate::admin::error::ApiError;
use crate::state::GatewayState;
use causeway_catalog::{ChangeAll, ChangeIf, CommandOutcome, MAX_CHANGES};
use causeway_model::Revision;
use causeway_store::ProposeError;

/// How far a number of steps came.
pub(super) struct BatchOutcome {
    /// So many of the first ones are done.
    pub(super) completed: usize,
    /// Why the next one is not. Nothing if there is no next one, or if it was not tried.
    pub(super) error: Option<ApiError>,
}

/// Proposes as many of the first `changes` as one command holds, and writes the revision that it made to `last`.
pub(super) async fn propose(
    state: &GatewayState,
    by: &str,
    changes: impl Iterator<Item = &ChangeIf>,
    last: &mut Option<Revision>,
) -> BatchOutcome {
    let mut changes: Vec<ChangeIf> = changes.take(MAX_CHANGES).cloned().collect();
    loop {
        if let [only] = &changes[..] {
            let proposed = state.propose(by, only.clone()).await;
            *last = proposed.as_ref().map(|made| made.revision).ok().or(*last);
            let completed = usize::from(proposed.is_ok());
            return BatchOutcome { completed, error: proposed.err().map(ApiError::from) };
        }
        match state.propose(by, ChangeAll { changes: changes.clone() }).await {
            Ok(made) => {
                *last = Some(made.revision);
                return batch_outcome(made.outcome);
            }
            Err(ProposeError::TooLarge { .. }) => changes.truncate(changes.len() / 2),
            // a gateway of an earlier release takes them one by one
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
            let message = format!("the registry answers {other:?} to a number of changes");
            BatchOutcome { completed: 0, error: Some(ApiError::from_reason("internal", message)) }
        }
    }
}
