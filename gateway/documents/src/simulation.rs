//! Runs steps on a copy of the catalog, so that the registry's own rules apply before any change.

use crate::plan::{DocumentPlan, PlanContext, StepAction};
use crate::plan_order::apply_order;
use crate::validation::FieldErrors;
use causeway_api::ApplyAction;
use causeway_catalog::{Catalog, ChangeIf, Command, CommandRefusal};
use causeway_model::Revision;
use serde_json::Value;

/// The catalog after `plans`, without the steps that need another cluster.
pub fn simulate(context: &PlanContext, plans: &[DocumentPlan]) -> Catalog {
    run_plans(context, plans, |_, _| {})
}

/// Why the registry would refuse a deletion among `plans`.
pub fn refused_deletion(context: &PlanContext, plans: &[DocumentPlan]) -> Option<CommandRefusal> {
    let mut first = None;
    run_plans(context, plans, |plan, refusal| {
        if plan.action == ApplyAction::Deleted {
            first.get_or_insert(refusal);
        }
    });
    first
}

fn run_plans(
    context: &PlanContext,
    plans: &[DocumentPlan],
    mut on_refusal: impl FnMut(&DocumentPlan, CommandRefusal),
) -> Catalog {
    let mut catalog = Catalog::clone(&context.catalog);
    for plan in apply_order(plans).into_iter().map(|index| &plans[index]) {
        for step in &plan.steps {
            let body = match &step.action {
                StepAction::Change(change) => ChangeIf::clone(change).into(),
                StepAction::Propose(command) => (**command).clone(),
                StepAction::Accept { .. } | StepAction::Enter(_) => continue,
            };
            let command = Command { at: context.now, by: context.by.clone(), body };
            let revision = Revision(catalog.revision().0 + 1);
            if let Err(refusal) = catalog.apply(revision, &command).outcome {
                on_refusal(plan, refusal);
            }
        }
    }
    catalog
}

/// A catalog with the steps so far, which must arrive in apply order.
pub(crate) struct CatalogSimulation<'a> {
    context: &'a PlanContext,
    catalog: Catalog,
    /// The catalog after the last service. Other kinds depend only on services.
    with_services: Option<Catalog>,
    /// Whether the catalog lacks some earlier steps.
    is_partial: bool,
}

impl<'a> CatalogSimulation<'a> {
    pub(crate) fn new(context: &'a PlanContext) -> Self {
        let catalog = Catalog::clone(&context.catalog);
        Self { context, catalog, with_services: None, is_partial: false }
    }

    /// Runs the steps of `plan`, which result in `spec`, and reports refusals.
    pub(crate) fn run(&mut self, plan: &DocumentPlan, spec: &Value, errors: &mut FieldErrors) {
        if plan.kind != "Service" && self.with_services.is_none() {
            self.with_services = Some(self.catalog.clone());
        }
        for step in &plan.steps {
            // A new link needs data from the other cluster, and later steps depend on it.
            let StepAction::Change(change) = &step.action else { break };
            let body = ChangeIf::clone(change).into();
            let command = Command { at: self.context.now, by: self.context.by.clone(), body };
            let revision = Revision(self.catalog.revision().0 + 1);
            match self.catalog.apply(revision, &command).outcome {
                Ok(_) => {}
                // A discarded step may have made room.
                Err(CommandRefusal::LimitReached { .. }) if self.is_partial => {}
                Err(refusal) => {
                    let path = step.path.strip_prefix("spec");
                    let value = path.and_then(|path| spec.pointer(&path.replace('.', "/")));
                    errors.add(step.path, value, refusal.reason(), refusal.to_string());
                }
            }
        }
    }

    /// Frees what the steps so far have stored, except for services.
    pub(crate) fn discard(&mut self) {
        if let Some(catalog) = &self.with_services {
            self.catalog = catalog.clone();
            self.is_partial = true;
        }
    }
}
