//! Turns an apply request into plans, and finds out what they would do.

use super::request::{ApplyError, ParsedApply};
use super::{deletions, role_for_kind};
use crate::authorize::AdminPrincipal;
use crate::call_preview::{self, CallPreview};
use crate::error::ApiError;
use crate::extract::AuditActor;
use crate::rollback_guard::{FORMAT_OF_0_2, FORMAT_OF_0_3, RollbackGuard};
use causeway_api::{AppliedDocument, ApplyAction};
use causeway_catalog::{Catalog, ChangeAll, OperatorRole};
use causeway_documents::{
    DocumentPlan, PlanContext, StepAction, refused_deletion, restore_status, simulate,
};
use causeway_gateway_state::GatewayState;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Maximum number of changed documents in a preview of calls, and in a watched change.
const MAX_EXAMINED: usize = 1_000;

/// A valid request, and the steps that it takes.
pub(super) struct PlannedApply {
    pub(super) request: ParsedApply,
    pub(super) context: PlanContext,
    /// In the order of the documents, and then the deletions.
    pub(super) plans: Vec<DocumentPlan>,
}

/// The state to plan against. It is the current one, or a recent change could be silently reverted.
pub(super) async fn current_context(
    state: &GatewayState,
    actor: &AuditActor,
    is_cancelled: Arc<AtomicBool>,
) -> Result<PlanContext, ApiError> {
    Ok(PlanContext {
        catalog: state.replica.registry.current().await?,
        own: state.replica.node.cluster().name.clone(),
        now: causeway_runtime::clock::unix_now(),
        by: actor.name.clone(),
        batch: Arc::default(),
        is_cancelled,
    })
}

impl PlannedApply {
    /// Validates and plans `request`. Blocks.
    pub(super) fn new(
        state: &GatewayState,
        operator: &AdminPrincipal,
        context: PlanContext,
        request: ParsedApply,
    ) -> Result<Self, ApplyError> {
        let batch = &request.batch;
        let context = PlanContext { batch: batch.keys.clone(), ..context };
        operator.scope.require_batch(&context.catalog, batch)?;
        let deletions = deletions::plan(state, &context.catalog, &operator.scope, &request)?;
        let is_executed = !request.dry_run && operator.role > OperatorRole::Viewer;
        let needs_steps = is_executed || !batch.is_large();
        let plans = if needs_steps { batch.plan(&context) } else { batch.validate(&context) };
        let mut plans = plans.map_err(ApplyError::invalid_documents)?;
        let has_deletions = !deletions.is_empty();
        plans.extend(deletions);
        if has_deletions && let Some(refusal) = refused_deletion(&context, &plans) {
            return Err(ApiError::from(refusal).into());
        }
        let mut planned = Self { request, context, plans };
        planned.restore_statuses(state);
        Ok(planned)
    }

    fn restore_statuses(&mut self, state: &GatewayState) {
        if self.request.statuses.is_empty() {
            return;
        }
        let catalog = &self.context.catalog;
        // The age of the only route does not matter enough to end the possibility of a rollback.
        let keeps_ages = state.history.rollback_format() >= FORMAT_OF_0_3
            || catalog.routes_after(None).count() + self.request.statuses.len() > 1;
        for plan in self.plans.iter_mut().filter(|plan| plan.action == ApplyAction::Created) {
            let key = (plan.kind.to_owned(), plan.name.clone());
            if let Some(status) = self.request.statuses.get(&key)
                && (keeps_ages || plan.kind != "Route")
            {
                restore_status(plan, status);
            }
        }
    }

    pub(super) fn changed(&self) -> impl Iterator<Item = &DocumentPlan> {
        self.plans.iter().filter(|plan| plan.action != ApplyAction::Unchanged)
    }

    /// Why the changes are too many to be examined together, if they are.
    pub(super) fn excess(&self) -> Option<String> {
        let is_excessive = self.request.batch.is_large() || self.changed().count() > MAX_EXAMINED;
        is_excessive.then(|| {
            format!(
                "the documents are too large, or over {MAX_EXAMINED} change: apply fewer at once"
            )
        })
    }

    pub(super) fn authorize(&self, operator: &AdminPrincipal) -> Result<(), ApiError> {
        self.changed().try_for_each(|plan| {
            let action = format!("changing {} {}", plan.kind, plan.name);
            operator.require_role(role_for_kind(plan.kind), &action)
        })
    }

    /// The first plan that `guard` does not allow, and why.
    pub(super) fn ending_rollback(
        &self,
        guard: RollbackGuard,
    ) -> Option<(&DocumentPlan, ApiError)> {
        let is_batch = self.plans.iter().flat_map(|plan| &plan.steps).nth(1).is_some();
        let direct = self.changed().find_map(|plan| {
            let checked = plan.steps.iter().try_for_each(|step| match &step.action {
                StepAction::Change(change) if is_batch => {
                    guard.check(&ChangeAll { changes: vec![(**change).clone()] }.into())
                }
                StepAction::Change(change) => guard.check(&(**change).clone().into_command()),
                StepAction::Propose(command) => guard.check(command),
                StepAction::Enter(_) => guard.check_format(FORMAT_OF_0_2),
                StepAction::Accept { .. } => Ok(()),
            });
            Some((plan, checked.err()?))
        });
        direct.or_else(|| self.undo_ending_rollback(guard, is_batch))
    }

    /// Nobody can be warned when a watch undoes a change, so that happens before the change.
    fn undo_ending_rollback(
        &self,
        guard: RollbackGuard,
        is_batch: bool,
    ) -> Option<(&DocumentPlan, ApiError)> {
        self.request.watch_seconds?;
        let plan = self.changed().find(|plan| match plan.action {
            ApplyAction::Created => is_batch && !matches!(plan.kind, "Service" | "Export" | "Link"),
            ApplyAction::Deleted => matches!(plan.kind, "Service" | "Route"),
            _ => false,
        })?;
        let mut error = guard.check_format(FORMAT_OF_0_3).err()?;
        error.problem.message.insert_str(0, "only if the watch undoes it: ");
        Some((plan, error))
    }

    /// Which observed calls the changes would affect. Blocks.
    pub(super) fn preview(&self, state: &GatewayState, operator: &AdminPrincipal) -> CallPreview {
        if let Some(excess) = self.excess() {
            return CallPreview::skipped(&excess);
        }
        let before = &self.context.catalog;
        let applied = self.request.batch.preview(before);
        let changes: Vec<_> = applied
            .filter(|document| document.action != ApplyAction::Unchanged)
            .chain(self.deletion_results(before.clone()))
            .collect();
        let after = simulate(&self.context, &self.plans);
        call_preview::build(state, &operator.scope, (before, &after), &changes)
    }

    pub(super) fn deletion_results(
        &self,
        catalog: Arc<Catalog>,
    ) -> impl Iterator<Item = AppliedDocument> + use<> {
        let deleted = self.plans.iter().filter(|plan| plan.action == ApplyAction::Deleted);
        let keys: Vec<_> = deleted.map(|plan| (plan.kind, plan.name.clone())).collect();
        keys.into_iter().map(move |(kind, name)| deletions::result(&catalog, kind, name))
    }
}
