//! The order in which plans are executed.

use crate::kinds::find_kind;
use crate::plan::DocumentPlan;
use causeway_api::ApplyAction;

/// Returns plan indexes in execution order: by kind, then in request order. Deletions come last,
/// in the reverse order of kinds.
pub fn apply_order(plans: &[DocumentPlan]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..plans.len()).collect();
    order.sort_by_key(|&index| match &plans[index] {
        plan if plan.action == ApplyAction::Deleted => (true, usize::MAX - rank(plan)),
        plan => (false, rank(plan)),
    });
    order
}

/// Position of the plan's kind in the apply order.
fn rank(plan: &DocumentPlan) -> usize {
    find_kind(plan.kind).map_or(usize::MAX, |(rank, _)| rank)
}
