//! Plans the deletions of an apply: those that it names, and those that it prunes.

use super::request::ParsedApply;
use super::require_kind;
use crate::error::ApiError;
use crate::extract::parse_field;
use crate::scope::{NamespaceScope, namespace_of};
use causeway_api::{AppliedDocument, ApplyAction, ApplyProgress};
use causeway_catalog::Catalog;
use causeway_documents::{DocumentPlan, PlanStep, ResourceDeletion, StepAction, stored_kind};
use causeway_gateway_state::GatewayState;
use causeway_model::{Label, ReasonCode};
use std::collections::BTreeSet;

/// Workloads declare services, and the other kinds are created with tokens or admit workloads.
const PRUNED_KINDS: [&str; 4] = ["AccessPolicy", "EgressPolicy", "Export", "Route"];
const ALL_NAMESPACES: &str = "*";

type DocumentKey = (&'static str, String);

/// One plan for each stored document that `request` deletes.
pub(super) fn plan(
    state: &GatewayState,
    catalog: &Catalog,
    scope: &NamespaceScope,
    request: &ParsedApply,
) -> Result<Vec<DocumentPlan>, ApiError> {
    let mut keys = pruned(state, catalog, scope, request)?;
    for named in &request.delete {
        let kind = require_kind(&named.kind)?;
        scope.require_stored(catalog, kind, &named.name)?;
        kind.deletion(&named.name)?;
        let key = (kind.name(), named.name.clone());
        if request.batch.keys.contains(&key) {
            let rule = format!("{} {} is also among the documents: remove one", key.0, key.1);
            return Err(ApiError::invalid("delete", rule));
        }
        if kind.spec(catalog, &named.name).is_some() {
            keys.insert(key);
        }
    }
    let mut keys = Vec::from_iter(keys);
    keys.sort_by_cached_key(|key| has_deny_rule(catalog, key));
    keys.into_iter().map(|key| plan_one(catalog, key)).collect()
}

/// Such policies go last, in case an older gateway needs single deletions.
fn has_deny_rule(catalog: &Catalog, (kind, name): &DocumentKey) -> bool {
    let spec = stored_kind(kind).and_then(|kind| kind.spec(catalog, name)).unwrap_or_default();
    let mut rules = spec["rules"].as_array().into_iter().flatten();
    rules.any(|rule| rule["action"] == "deny")
}

fn plan_one(catalog: &Catalog, (kind, name): DocumentKey) -> Result<DocumentPlan, ApiError> {
    let ResourceDeletion::Command(command) = require_kind(kind)?.deletion(&name)? else {
        let rule = "leaving a federation has no dry run or undo: use `causeway federation leave`";
        return Err(ApiError::invalid("delete", rule));
    };
    let action = match catalog.conditional_deletion(&command) {
        Some(change) => StepAction::Change(Box::new(change)),
        None => StepAction::Propose(command),
    };
    let steps = vec![PlanStep { path: "metadata.name", action }];
    Ok(DocumentPlan { kind, name, action: ApplyAction::Deleted, steps })
}

fn pruned(
    state: &GatewayState,
    catalog: &Catalog,
    scope: &NamespaceScope,
    request: &ParsedApply,
) -> Result<BTreeSet<DocumentKey>, ApiError> {
    let mut keys = BTreeSet::new();
    if request.prune.is_empty() {
        return Ok(keys);
    }
    if state.platform.read().platform.is_some() {
        let message = "pruning would delete the documents of Kubernetes objects, which the \
            controller then creates again: use `kubectl apply --prune` or `causeway delete`";
        return Err(ApiError::from_reason(ReasonCode::ManagedByKubernetes, message));
    }
    let namespaces: BTreeSet<&str> = request.prune.iter().map(String::as_str).collect();
    for namespace in namespaces.iter().filter(|namespace| **namespace != ALL_NAMESPACES) {
        parse_field::<Label>("prune", namespace)?;
        if !scope.contains(namespace) {
            return Err(scope.refusal(&format!("namespace {namespace}")));
        }
    }
    for kind in PRUNED_KINDS.into_iter().filter_map(stored_kind) {
        for name in kind.names(catalog, None, usize::MAX)? {
            let is_selected =
                namespaces.contains(ALL_NAMESPACES) || namespaces.contains(namespace_of(&name));
            let key = (kind.name(), name);
            if is_selected
                && !request.batch.keys.contains(&key)
                && scope.require_stored(catalog, kind, &key.1).is_ok()
            {
                keys.insert(key);
            }
        }
    }
    Ok(keys)
}

/// What a dry run reports for the deletion of `name`.
pub(super) fn result(catalog: &Catalog, kind: &str, name: String) -> AppliedDocument {
    AppliedDocument {
        before: stored_kind(kind).and_then(|kind| kind.spec(catalog, &name)),
        after: None,
        kind: kind.to_owned(),
        name,
        action: ApplyAction::Deleted,
        state: ApplyProgress::Planned,
        changes: Vec::new(),
        done: Vec::new(),
        warnings: Vec::new(),
    }
}
