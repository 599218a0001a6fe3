//! Plans the steps for a set of documents before anything is changed.
//!
//! Every step is simulated on a copy of the catalog, so the registry's own rules apply and all
//! refusals are reported at once.

use super::decode::{DocumentEnvelope, envelope};
use super::kind::DynResourceKind;
use super::validation::{FieldErrors, ValidationReport};
use super::{find_kind, unknown_kind_message};
use causeway_api::{ApiWarning, AppliedDocument, ApplyAction, ApplyProgress, FieldChange};
use causeway_catalog::{Catalog, ChangeIf, Command, MergeRule, Precondition, ResourceChange};
use causeway_model::{ClusterName, Revision};
use causeway_wire::join_token::LinkToken;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The state that documents are planned against.
pub(super) struct PlanContext {
    /// The current desired state.
    pub(super) catalog: Arc<Catalog>,
    /// Name of this cluster.
    pub(super) own: ClusterName,
    /// Current time, in Unix seconds.
    pub(super) now: u64,
    /// The actor, for the audit log.
    pub(super) by: String,
    /// Kind and name of the documents that are applied together.
    pub(super) batch: BTreeSet<(String, String)>,
}

impl PlanContext {
    /// Whether the batch contains a document with this kind and name.
    pub(super) fn batch_contains(&self, kind: &str, name: &str) -> bool {
        self.batch.contains(&(kind.to_owned(), name.to_owned()))
    }
}

/// Returns the kind and name of each document that has both.
pub(super) fn document_keys(documents: &[Value]) -> BTreeSet<(String, String)> {
    let text = |document: &Value, place: &str| document.pointer(place)?.as_str().map(str::to_owned);
    let subject = |document| Some((text(document, "/kind")?, text(document, "/metadata/name")?));
    documents.iter().filter_map(subject).collect()
}

/// An action for a document, and the field that requires it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PlanStep {
    pub(super) path: &'static str,
    pub(super) action: StepAction,
}

/// The action of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StepAction {
    /// A registry change that applies only if the resource was not modified concurrently.
    Change(Box<ChangeIf>),
    /// Establishes a link with the other cluster's token.
    Accept {
        /// The token.
        token: Box<LinkToken>,
        /// Namespaces in which the peer's services merge with local ones.
        merge: MergeRule,
    },
}

impl PlanStep {
    /// A change required by `path`, conditional on the resource being in state `was`.
    pub(super) fn change(
        path: &'static str,
        was: Precondition,
        change: impl Into<ResourceChange>,
    ) -> Self {
        Self { path, action: StepAction::Change(Box::new(ChangeIf { was, change: change.into() })) }
    }
}

/// The plan for one document.
#[derive(Clone, Debug)]
pub(super) struct DocumentPlan {
    pub(super) kind: &'static str,
    pub(super) name: String,
    pub(super) action: ApplyAction,
    pub(super) changes: Vec<FieldChange>,
    pub(super) before: Option<Value>,
    pub(super) after: Value,
    pub(super) steps: Vec<PlanStep>,
    pub(super) warnings: Vec<ApiWarning>,
}

impl DocumentPlan {
    /// Returns the API result with progress `state`.
    pub(super) fn to_result(&self, state: ApplyProgress) -> AppliedDocument {
        AppliedDocument {
            kind: self.kind.to_owned(),
            name: self.name.clone(),
            action: self.action,
            state,
            changes: self.changes.clone(),
            done: Vec::new(),
            warnings: self.warnings.clone(),
            before: None,
            after: None,
        }
    }

    /// Returns the API result of a dry run.
    pub(super) fn to_dry_run_result(&self) -> AppliedDocument {
        let (before, after) = (self.before.clone(), Some(self.after.clone()));
        AppliedDocument { before, after, ..self.to_result(ApplyProgress::Planned) }
    }

    /// Position of its kind in the apply order.
    fn rank(&self) -> usize {
        find_kind(self.kind).map_or(usize::MAX, |(rank, _)| rank)
    }
}

/// Returns plan indexes in execution order: by kind, then in request order.
pub(super) fn order(plans: &[DocumentPlan]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..plans.len()).collect();
    order.sort_by_key(|&index| plans[index].rank());
    order
}

/// Returns the plans in document order, or all validation errors.
pub(super) fn plan(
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
    if found.count == 0 { Ok(plans) } else { Err(found) }
}

/// Validates `documents` without a catalog.
pub(super) fn check(documents: &[Value]) -> ValidationReport {
    let mut found = ValidationReport::default();
    for (index, document) in documents.iter().enumerate() {
        let mut errors = FieldErrors::new(index);
        if let Some((kind, envelope)) = read_envelope(document, &mut errors) {
            kind.check(&envelope, &mut errors);
        }
        found.add(errors);
    }
    found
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
    order.sort_by_key(|&index| results[index].0.as_ref().map(DocumentPlan::rank));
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

/// Returns the fields in which `to` differs from `from`. Objects are compared field by field, other
/// values as a whole.
pub(super) fn diff_fields(path: &str, from: Option<&Value>, to: &Value) -> Vec<FieldChange> {
    let mut found = Vec::new();
    compare(path, from, Some(to), &mut found);
    found
}

fn compare(path: &str, from: Option<&Value>, to: Option<&Value>, found: &mut Vec<FieldChange>) {
    let fields = |value: Option<&Value>| value.and_then(Value::as_object).cloned();
    match (fields(from), fields(to)) {
        (Some(from), Some(to)) => {
            let names: BTreeSet<&String> = from.keys().chain(to.keys()).collect();
            for name in names {
                compare(&format!("{path}.{name}"), from.get(name), to.get(name), found);
            }
        }
        (None, Some(to)) if from.is_none() => {
            for (name, value) in &to {
                compare(&format!("{path}.{name}"), None, Some(value), found);
            }
        }
        _ if from == to => {}
        _ => found.push(FieldChange {
            path: path.to_owned(),
            from: from.cloned().unwrap_or_default(),
            to: to.cloned().unwrap_or_default(),
        }),
    }
}
