//! Builds the apply that undoes changes.

use super::request::{ParsedApply, parse_apply_request};
use crate::error::ApiError;
use causeway_api::{API_VERSION, ApplyRequest, DocumentChange, ResourceRef};
use causeway_catalog::Catalog;
use causeway_documents::stored_kind;
use causeway_model::ReasonCode;
use serde_json::json;

/// Whether the document now has neither of the versions of `change`.
pub(super) fn has_changed_again(catalog: &Catalog, change: &DocumentChange) -> bool {
    let current = stored_kind(&change.kind).and_then(|kind| kind.spec(catalog, &change.name));
    current != change.after && current != change.before
}

/// The request that restores the versions from before `changes`.
pub(super) fn reverse_request(
    changes: &[DocumentChange],
    dry_run: bool,
) -> Result<ParsedApply, ApiError> {
    let mut request = ApplyRequest { dry_run, ..ApplyRequest::default() };
    for DocumentChange { kind, name, before, .. } in changes {
        match before {
            Some(spec) => request.documents.push(json!({
                "apiVersion": API_VERSION, "kind": kind, "metadata": { "name": name }, "spec": spec
            })),
            None => request.delete.push(ResourceRef { kind: kind.clone(), name: name.clone() }),
        }
    }
    let body = serde_json::to_vec(&request);
    let body = body.map_err(|error| ApiError::from_reason(ReasonCode::Internal, error))?;
    let mut parsed = parse_apply_request(body.into())?;
    for DocumentChange { kind, name, status, .. } in changes {
        if let Some(status) = status {
            parsed.statuses.insert((kind.clone(), name.clone()), status.clone());
        }
    }
    Ok(parsed)
}
