//! Finds the objects that can never be valid, without asking the registry. Pure.

use super::apply::rejected;
use super::translate::{ObjectRejection, document, document_id, spec};
use crate::kinds::{SourceForm, SourceKind};
use crate::quota::QuotaRules;
use causeway_documents::{UNSET_FIELD_RULE, check_documents, first_unset_field};
use causeway_model::{Defaults, ReasonCode};
use kube::core::DynamicObject;
use serde_json::Value;

/// The document of `object`; `None` if it is meant for another controller. `written` is the object
/// before its references were resolved.
pub(crate) fn valid_document(
    source: &SourceKind,
    written: &DynamicObject,
    object: &DynamicObject,
    rules: &QuotaRules,
) -> Result<Option<Value>, ObjectRejection> {
    if source.form == SourceForm::Document {
        let given = spec(source, written, &rules.platform)?.unwrap_or_default();
        reject_unset_fields(source, &given.into(), rules)?;
    }
    let Some(spec) = spec(source, object, &rules.platform)? else { return Ok(None) };
    let document = document(&document_id(source, object), &spec);
    let mistakes = check_documents(std::slice::from_ref(&document));
    if mistakes.is_empty() {
        return Ok(Some(document));
    }
    Err(rejected(&mistakes.iter().collect::<Vec<_>>()))
}

/// Rejects a `spec` with a field that has no value, if the cluster has the defaults of 0.3.
pub(crate) fn reject_unset_fields(
    source: &SourceKind,
    spec: &Value,
    rules: &QuotaRules,
) -> Result<(), ObjectRejection> {
    match first_unset_field(source.kind, spec) {
        Some(path) if rules.defaults >= Defaults::V0_3 => {
            let message = format!("{path}: {UNSET_FIELD_RULE}");
            Err(ObjectRejection::new(ReasonCode::InvalidValue.as_str(), message))
        }
        _ => Ok(()),
    }
}
