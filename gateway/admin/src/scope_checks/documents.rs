//! Which documents belong to a [`NamespaceScope`]: those that have their name and all their effects
//! in it.

use super::quota::require_share;
use crate::error::ApiError;
use crate::scope::{NamespaceScope, namespace_of};
use causeway_api::{ApplyAction, DocumentChange, ResourceDocument};
use causeway_catalog::{Catalog, CatalogLimit};
use causeway_documents::{DocumentBatch, KindScope, StoredKind, stored_kind};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

impl NamespaceScope {
    /// Whether documents of `kind` that are named `name` can be in the scope.
    pub(crate) fn contains_key(&self, kind: &dyn StoredKind, name: &str) -> bool {
        !self.is_limited() || (kind.scope() == KindScope::Namespaced && self.contains_name(name))
    }

    /// For a document whose key is in the scope.
    pub(crate) fn contains_document(&self, document: &ResourceDocument) -> bool {
        self.foreign_effect(&document.kind, &document.spec).is_none()
    }

    /// Whether both versions of a changed document are in the scope.
    pub(crate) fn contains_change(&self, change: &DocumentChange) -> bool {
        let mut specs = change.before.iter().chain(&change.after).filter_map(Value::as_object);
        stored_kind(&change.kind).is_some_and(|kind| self.contains_key(kind, &change.name))
            && specs.all(|spec| self.foreign_effect(&change.kind, spec).is_none())
    }

    /// Refuses access to the document `name`, whether or not it exists.
    pub(crate) fn require_stored(
        &self,
        catalog: &Catalog,
        kind: &dyn StoredKind,
        name: &str,
    ) -> Result<(), ApiError> {
        if !self.is_limited() {
            return Ok(());
        }
        let stored = kind.read(catalog, name);
        let has_foreign_effect = stored.is_ok_and(|document| !self.contains_document(&document));
        if !self.contains_key(kind, name) || has_foreign_effect {
            return Err(self.refusal(&format!("{} {name}", kind.name())));
        }
        Ok(())
    }

    /// Refuses a batch that reaches beyond the scope or its quotas. This precedes validation, whose
    /// errors can describe what is stored.
    pub(crate) fn require_batch(
        &self,
        catalog: &Catalog,
        batch: &DocumentBatch,
    ) -> Result<(), ApiError> {
        if !self.is_limited() {
            return Ok(());
        }
        for (kind, name) in batch.keys.iter() {
            stored_kind(kind).map_or(Ok(()), |kind| self.require_stored(catalog, kind, name))?;
        }
        let mut created = BTreeMap::<_, usize>::new();
        for document in batch.preview(catalog) {
            let spec = document.after.as_ref().and_then(Value::as_object);
            if let Some(effect) = spec.and_then(|spec| self.foreign_effect(&document.kind, spec)) {
                let what = format!("{effect} of {} {}", document.kind, document.name);
                return Err(self.refusal(&what));
            }
            if document.action == ApplyAction::Created {
                let namespace = namespace_of(&document.name).to_owned();
                *created.entry((document.kind, namespace)).or_default() += 1;
            }
        }
        created.into_iter().try_for_each(|((kind, namespace), added)| {
            require_document_share(catalog, &kind, &namespace, added)
        })
    }

    /// The field with which `spec` would configure other namespaces.
    fn foreign_effect(&self, kind: &str, spec: &Map<String, Value>) -> Option<&'static str> {
        if !self.is_limited() {
            return None;
        }
        let field = |name: &str| spec.get(name).unwrap_or(&Value::Null);
        let is_own = |name: &Value| self.contains_name(name.as_str().unwrap_or_default());
        let is_for_own_callers = |parent: &Value| {
            let callers = parent["from"].as_array().filter(|callers| !callers.is_empty());
            let is_own = |one: &Value| self.contains(one["namespace"].as_str().unwrap_or_default());
            callers.is_some_and(|callers| callers.iter().all(is_own))
        };
        let mut parents = field("parentRefs").as_array().into_iter().flatten();
        if field("tier") == "platform" {
            Some("spec.tier")
        } else if field("allNamespaces") == true {
            Some("spec.allNamespaces")
        } else if kind == "AccessPolicy" && !is_own(field("service")) {
            Some("spec.service")
        } else if !parents.all(|parent| is_own(&parent["name"]) || is_for_own_callers(parent)) {
            Some("spec.parentRefs")
        } else {
            None
        }
    }
}

/// Refuses `added` more documents of `kind` in `namespace` if they exceed its quota.
pub(crate) fn require_document_share(
    catalog: &Catalog,
    kind: &str,
    namespace: &str,
    added: usize,
) -> Result<(), ApiError> {
    let limit = match kind {
        "AccessPolicy" => CatalogLimit::AccessPolicies,
        "EgressPolicy" => CatalogLimit::EgressPolicies,
        "Route" => CatalogLimit::Routes,
        // a service has at most one export
        _ => CatalogLimit::Services,
    };
    let Some(kind) = stored_kind(kind) else { return Ok(()) };
    let names = kind.names(catalog, None, limit.limit())?;
    let own = names.iter().filter(|name| namespace_of(name) == namespace).count();
    require_share(limit, namespace, own + added, names.len() - own)
}
