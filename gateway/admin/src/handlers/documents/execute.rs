//! Executes plans and stops at the first refusal.

use super::batch::{self, BatchOutcome};
use crate::error::ApiError;
use crate::extract::AuditActor;
use crate::handlers::federation;
use crate::propose::{REPLICA_WAIT_TIMEOUT, propose_change};
use causeway_api::{ApplyAction, ApplyProgress};
use causeway_catalog::ChangeIf;
use causeway_documents::{DocumentPlan, PlanStep, StepAction, apply_order};
use causeway_gateway_links as links;
use causeway_gateway_state::GatewayState;

/// How far the plans got before a step failed.
pub(super) struct PartialApply {
    pub(super) error: ApiError,
    /// The progress of each document.
    pub(super) states: Vec<ApplyProgress>,
    /// The fields of the failed document that were applied.
    pub(super) done: Vec<String>,
}

/// Executes `plans` and briefly waits for the local replica to apply the changes.
pub(super) async fn execute(
    state: &GatewayState,
    by: &AuditActor,
    plans: Vec<DocumentPlan>,
) -> Result<(), Box<PartialApply>> {
    let order = apply_order(&plans);
    let steps: Vec<(usize, &PlanStep)> = order
        .iter()
        .flat_map(|&plan| plans[plan].steps.iter().map(move |step| (plan, step)))
        .collect();
    let mut done = 0;
    let mut last = None;
    while let Some((_, step)) = steps.get(done) {
        let outcome = match &step.action {
            StepAction::Accept { token, merge } => {
                let accepted = Box::pin(links::accept(state, &by.name, token, merge.clone())).await;
                BatchOutcome::of_step(accepted.err().map(ApiError::from))
            }
            StepAction::Enter(entry) => BatchOutcome::of_step(
                Box::pin(federation::entry::execute(state, by, entry)).await.err(),
            ),
            StepAction::Propose(command) => {
                let proposed = propose_change(&state.replica, by, (**command).clone()).await;
                BatchOutcome::of_step(proposed.err())
            }
            StepAction::Change(_) => {
                batch::propose(&state.replica, &by.name, leading_changes(&steps[done..]), &mut last)
                    .await
            }
        };
        done += outcome.completed;
        if let Some(error) = outcome.error {
            return Err(partial_failure(&plans, &order, &steps, done, &error));
        }
    }
    order.iter().for_each(|&plan| log_applied(&plans[plan], by));
    if let Some(revision) = last
        && let Err(lagging) =
            state.replica.registry.wait_applied(revision, REPLICA_WAIT_TIMEOUT).await
    {
        // The changes are committed; local reads just see them later.
        tracing::debug!(%lagging, "documents committed but not yet applied by this replica");
    }
    Ok(())
}

/// Returns the registry changes at the start of `steps`.
fn leading_changes<'a>(steps: &'a [(usize, &'a PlanStep)]) -> impl Iterator<Item = &'a ChangeIf> {
    steps.iter().map_while(|(_, step)| match &step.action {
        StepAction::Change(change) => Some(&**change),
        _ => None,
    })
}

fn log_applied(plan: &DocumentPlan, by: &AuditActor) {
    if plan.action != ApplyAction::Unchanged {
        tracing::info!(kind = plan.kind, name = plan.name, by = by.name, "resource applied");
    }
}

/// Builds the error for a step that failed after `done` successful steps.
fn partial_failure(
    plans: &[DocumentPlan],
    order: &[usize],
    steps: &[(usize, &PlanStep)],
    done: usize,
    error: &ApiError,
) -> Box<PartialApply> {
    let at = steps.get(done).or(steps.last()).map_or(0, |(plan, _)| *plan);
    let parts: Vec<String> = steps
        .iter()
        .take(done)
        .filter(|(plan, _)| *plan == at)
        .map(|(_, step)| step.path.to_owned())
        .collect();
    let mut states = vec![ApplyProgress::NotTried; plans.len()];
    for &plan in order.iter().take_while(|&&plan| plan != at) {
        states[plan] = ApplyProgress::Done;
    }
    states[at] = ApplyProgress::Failed;
    let done = states.iter().filter(|state| **state == ApplyProgress::Done).count();
    let DocumentPlan { kind, name, .. } = &plans[at];
    let part = match parts.join(", ") {
        none if none.is_empty() => String::new(),
        parts => format!("already applied from it: {parts}; "),
    };
    let message = format!(
        "{kind} {name}: {}; {part}{done} of {} documents were applied: fix the cause and apply \
         them again",
        error.problem.message,
        plans.len()
    );
    let error = ApiError::new(error.status, error.problem.reason.clone(), message);
    Box::new(PartialApply { error, states, done: parts })
}
