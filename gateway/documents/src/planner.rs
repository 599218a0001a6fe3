//! Plans the steps for a set of documents before anything is changed.
//!
//! Documents are decoded one at a time, and again for each pass, so that memory does not grow with
//! their decoded size.

use crate::decode::{DocumentEnvelope, envelope};
use crate::encoded::EncodedDocument;
use crate::format_hints;
use crate::kind::DynResourceKind;
use crate::kinds::{find_kind, unknown_kind_message};
use crate::plan::{DocumentPlan, PlanContext};
use crate::simulation::CatalogSimulation;
use crate::validation::{FieldErrors, ValidationReport};
use causeway_api::{AppliedDocument, DocumentError};
use causeway_catalog::Catalog;
use causeway_model::ReasonCode;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How much of a batch is simulated together during validation, by decoded size.
const MAX_SIMULATED_BYTES: usize = 8 << 20;
/// No valid name is longer.
const MAX_NAME_LEN: usize = 253;

/// Documents that are applied together.
pub struct DocumentBatch {
    documents: Vec<BatchEntry>,
    /// Kind and name of each document that has both.
    pub keys: Arc<BTreeSet<(&'static str, String)>>,
}

struct BatchEntry {
    document: EncodedDocument,
    /// Position of its kind in the apply order.
    rank: usize,
    /// Index of the first document with the same kind and name.
    resource: usize,
}

/// What a pass over a batch is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PlanningPass {
    Validation,
    Execution,
}

impl DocumentBatch {
    /// Reads the kind and name of each document.
    pub fn new(documents: impl Iterator<Item = EncodedDocument>) -> Self {
        let mut seen = BTreeMap::new();
        let entries = documents.enumerate().map(|(index, document)| {
            let value = document.decode(&mut FieldErrors::new(index)).unwrap_or_default();
            let kind = value["kind"].as_str().and_then(exact_kind);
            let name = value["metadata"]["name"].as_str().filter(|name| name.len() <= MAX_NAME_LEN);
            let key = kind.zip(name).map(|((_, kind), name)| (kind.name(), name.to_owned()));
            let resource = key.map_or(index, |key| *seen.entry(key).or_insert(index));
            BatchEntry { document, rank: kind.map_or(usize::MAX, |(rank, _)| rank), resource }
        });
        let documents = entries.collect();
        Self { documents, keys: Arc::new(seen.into_keys().collect()) }
    }

    /// Returns the plans in document order, without their steps, in bounded memory. In a large
    /// batch, it can miss that several documents together exceed a limit of the catalog.
    ///
    /// # Errors
    /// All validation errors of all documents.
    pub fn validate(&self, context: &PlanContext) -> Result<Vec<DocumentPlan>, ValidationReport> {
        self.run(context, PlanningPass::Validation)
    }

    /// Returns the plans in document order. Their steps hold all that the registry will store, so a
    /// large batch is validated first.
    ///
    /// # Errors
    /// All validation errors of all documents.
    pub fn plan(&self, context: &PlanContext) -> Result<Vec<DocumentPlan>, ValidationReport> {
        if self.is_large() {
            self.validate(context)?;
        }
        self.run(context, PlanningPass::Execution)
    }

    /// Whether its decoded documents take too much memory to be held all at once.
    pub fn is_large(&self) -> bool {
        let sizes = self.documents.iter().map(|entry| entry.document.decoded_bytes);
        sizes.sum::<usize>() > MAX_SIMULATED_BYTES
    }

    /// Compares each document of a valid batch with `catalog`, as a dry run reports it.
    pub fn into_results(self, catalog: Arc<Catalog>) -> impl Iterator<Item = AppliedDocument> {
        self.documents.into_iter().filter_map(move |entry| entry.compare(&catalog))
    }

    /// The same before validation. It leaves out the documents that cannot be decoded.
    pub fn preview(&self, catalog: &Catalog) -> impl Iterator<Item = AppliedDocument> {
        self.documents.iter().filter_map(|entry| entry.compare(catalog))
    }

    fn run(
        &self,
        context: &PlanContext,
        pass: PlanningPass,
    ) -> Result<Vec<DocumentPlan>, ValidationReport> {
        let mut order: Vec<_> = self.documents.iter().enumerate().collect();
        order.sort_by_key(|(_, entry)| entry.rank);
        let mut plans = vec![None; order.len()];
        let mut found = ValidationReport::default();
        let mut simulation = CatalogSimulation::new(context);
        let mut simulated_bytes = 0;
        let mut defined_by = vec![None; order.len()];
        for (index, entry) in order {
            if context.is_cancelled.load(Relaxed) {
                return Err(found);
            }
            let mut errors = FieldErrors::new(index);
            if let Some((mut plan, spec)) = entry.plan(context, &mut errors) {
                if let Some(earlier) = defined_by[entry.resource].replace(index) {
                    report_duplicate(&plan.name, earlier, &mut errors);
                }
                if errors.is_empty() {
                    simulation.run(&plan, &spec, &mut errors);
                }
                if !plan.steps.is_empty() && (pass == PlanningPass::Validation || found.count > 0) {
                    plan.steps = Vec::new();
                    simulated_bytes += entry.document.decoded_bytes;
                }
                plans[index] = Some(plan);
            }
            found.add(errors);
            if simulated_bytes > MAX_SIMULATED_BYTES {
                simulation.discard();
                simulated_bytes = 0;
            }
        }
        drop(simulation);
        format_hints::add_to(&mut found.errors);
        if found.count == 0 { Ok(plans.into_iter().flatten().collect()) } else { Err(found) }
    }
}

impl BatchEntry {
    fn compare(&self, catalog: &Catalog) -> Option<AppliedDocument> {
        let errors = &mut FieldErrors::new(0);
        let (kind, envelope) = read_envelope(self.document.decode(errors)?, errors)?;
        kind.compare(catalog, &envelope)
    }

    /// Returns the plan and the resulting spec, if the document can be decoded.
    fn plan(
        &self,
        context: &PlanContext,
        errors: &mut FieldErrors,
    ) -> Option<(DocumentPlan, Value)> {
        let (kind, envelope) = read_envelope(self.document.decode(errors)?, errors)?;
        kind.plan(context, &envelope, errors)
    }
}

/// Validates `documents` without a cluster. Applying them may still fail because of the cluster's
/// state.
pub fn check_documents(documents: &[Value]) -> Vec<DocumentError> {
    let mut found = ValidationReport::default();
    for (index, document) in documents.iter().enumerate() {
        let mut errors = FieldErrors::new(index);
        if let Some((kind, envelope)) = read_envelope(document.clone(), &mut errors) {
            kind.check(&envelope, &mut errors);
        }
        found.add(errors);
    }
    format_hints::add_to(&mut found.errors);
    found.errors
}

fn report_duplicate(name: &str, earlier: usize, errors: &mut FieldErrors) {
    let rule = format!(
        "document {} defines the same resource: define each resource only once",
        earlier + 1
    );
    errors.add("metadata.name", Some(&name.into()), ReasonCode::Duplicate, rule);
}

fn exact_kind(name: &str) -> Option<(usize, &'static dyn DynResourceKind)> {
    find_kind(name).filter(|(_, kind)| kind.name() == name)
}

/// Decodes a document's envelope and looks up its kind.
fn read_envelope(
    document: Value,
    errors: &mut FieldErrors,
) -> Option<(&'static dyn DynResourceKind, DocumentEnvelope)> {
    let envelope = envelope(document, errors)?;
    let Some((_, kind)) = exact_kind(&envelope.kind) else {
        let value = Value::from(envelope.kind.as_str());
        errors.add(
            "kind",
            Some(&value),
            ReasonCode::KindUnknown,
            unknown_kind_message(&envelope.kind),
        );
        return None;
    };
    Some((kind, envelope))
}
