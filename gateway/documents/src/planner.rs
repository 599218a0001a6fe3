//! Plans the steps for a set of documents before anything is changed.
//!
//! Every step is simulated on a copy of the catalog, so the registry's own rules apply and all
//! refusals are reported at once.

use crate::decode::{DocumentEnvelope, envelope};
use crate::format_hints;
use crate::kind::DynResourceKind;
use crate::kinds::{find_kind, unknown_kind_message};
use crate::plan::{DocumentPlan, PlanContext, StepAction};
use crate::validation::{FieldErrors, ValidationReport};
use causeway_api::DocumentError;
use causeway_catalog::{Catalog, ChangeIf, Command};
use causeway_model::Revision;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Returns plan indexes in execution order: by kind, then in request order.
pub fn apply_order(plans: &[DocumentPlan]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..plans.len()).collect();
    order.sort_by_key(|&index| rank(&plans[index]));
    order
}

/// Returns the plans in document order.
///
/// # Errors
/// All validation errors of all documents.
pub fn plan_documents(
    context: &PlanContext,
    documents: &[Value],
) -> Result<Vec<DocumentPlan>, ValidationReport> {
    let mut known: BTreeMap<(String, String), usize> = BTreeMap::new();
    let mut results: Vec<(Option<DocumentPlan>, FieldErrors)> = Vec::new();
    for (index, document) in documents.iter().enumerate() {
        let mut errors = FieldErrors::new(index);
        let planned = plan_document(context, document, &mut errors);
        if let Some(planned) = &planned
            && let Some(first) =
                known.insert((planned.kind.to_owned(), planned.name.clone()), index)
        {
            let name = Value::from(planned.name.as_str());
            let rule = format!(
                "document {} defines the same resource: define each resource only once",
                first + 1
            );
            errors.add("metadata.name", Some(&name), "duplicate", rule);
        }
        results.push((planned, errors));
    }
    simulate(context, &mut results);
    let (mut plans, mut found) = (Vec::new(), ValidationReport::default());
    for (planned, errors) in results {
        found.add(errors);
        plans.extend(planned);
    }
    format_hints::add_to(&mut found.errors);
    if found.count == 0 { Ok(plans) } else { Err(found) }
}

/// Validates `documents` without a cluster. Applying them may still fail because of the cluster's
/// state.
pub fn check_documents(documents: &[Value]) -> Vec<DocumentError> {
    let mut found = ValidationReport::default();
    for (index, document) in documents.iter().enumerate() {
        let mut errors = FieldErrors::new(index);
        if let Some((kind, envelope)) = read_envelope(document, &mut errors) {
            kind.check(&envelope, &mut errors);
        }
        found.add(errors);
    }
    format_hints::add_to(&mut found.errors);
    found.errors
}

fn plan_document(
    context: &PlanContext,
    document: &Value,
    errors: &mut FieldErrors,
) -> Option<DocumentPlan> {
    let (kind, envelope) = read_envelope(document, errors)?;
    kind.plan(context, &envelope, errors)
}

/// Decodes a document's envelope and looks up its kind.
fn read_envelope(
    document: &Value,
    errors: &mut FieldErrors,
) -> Option<(&'static dyn DynResourceKind, DocumentEnvelope)> {
    let envelope = envelope(document, errors)?;
    let Some((_, kind)) =
        find_kind(&envelope.kind).filter(|(_, kind)| kind.name() == envelope.kind)
    else {
        let value = Value::from(envelope.kind.as_str());
        errors.add("kind", Some(&value), "kind-unknown", unknown_kind_message(&envelope.kind));
        return None;
    };
    Some((kind, envelope))
}

/// Runs the steps of the error-free documents on a copy of the catalog.
fn simulate(context: &PlanContext, results: &mut [(Option<DocumentPlan>, FieldErrors)]) {
    let has_steps = |planned: &DocumentPlan| !planned.steps.is_empty();
    let mut order: Vec<usize> = (0..results.len())
        .filter(|&index| results[index].0.as_ref().is_some_and(has_steps))
        .collect();
    if order.is_empty() {
        return;
    }
    order.sort_by_key(|&index| results[index].0.as_ref().map(rank));
    let mut catalog = Catalog::clone(&context.catalog);
    for index in order {
        let (Some(planned), errors) = &mut results[index] else { continue };
        if !errors.is_empty() {
            continue;
        }
        for step in &planned.steps {
            // A new link needs data from the other cluster, and later steps depend on it.
            let StepAction::Change(change) = &step.action else { break };
            let body = ChangeIf::clone(change).into();
            let command = Command { at: context.now, by: context.by.clone(), body };
            let revision = Revision(catalog.revision().0 + 1);
            if let Err(refusal) = catalog.apply(revision, &command).outcome {
                let document = [("spec".to_owned(), planned.after.clone())];
                let document = Value::Object(Map::from_iter(document));
                let value = document.pointer(&format!("/{}", step.path.replace('.', "/")));
                errors.add(step.path, value, refusal.reason(), refusal.to_string());
            }
        }
    }
}

/// Position of the plan's kind in the apply order.
fn rank(plan: &DocumentPlan) -> usize {
    find_kind(plan.kind).map_or(usize::MAX, |(rank, _)| rank)
}
