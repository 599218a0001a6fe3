//! Decodes an apply request in bounded memory, and encodes its errors.

use crate::error::ApiError;
use crate::extract::{count_entries, measure_body, parse_outline};
use axum::Json;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use causeway_api::text::pluralize;
use causeway_api::{ApplyProblem, MAX_DOCUMENTS, MAX_WATCH_SECONDS, ResourceRef};
use causeway_documents::{DocumentBatch, EncodedDocument, ValidationReport};
use causeway_model::ReasonCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A [`causeway_api::ApplyRequest`] whose documents are not decoded yet.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ApplyOutline<'a> {
    #[serde(borrow)]
    documents: &'a RawValue,
    #[serde(default)]
    dry_run: bool,
    #[serde(borrow)]
    delete: Option<&'a RawValue>,
    #[serde(borrow)]
    prune: Option<&'a RawValue>,
    watch_seconds: Option<u32>,
}

pub(super) struct ParsedApply {
    pub(super) batch: DocumentBatch,
    pub(super) delete: Vec<ResourceRef>,
    pub(super) prune: Vec<String>,
    pub(super) dry_run: bool,
    pub(super) watch_seconds: Option<u32>,
    /// For an undo: what the documents had when they were deleted, by kind and name.
    pub(super) statuses: BTreeMap<(String, String), Value>,
}

/// Decodes the optional list `field`, after counting its entries.
fn parse_list<T: DeserializeOwned>(
    field: &str,
    list: Option<&RawValue>,
) -> Result<Vec<T>, ApiError> {
    let Some(list) = list else { return Ok(Vec::new()) };
    match count_entries(list) {
        ..=MAX_DOCUMENTS => parse_outline(field, list.get().as_bytes()),
        count => {
            Err(ApiError::invalid(field, format!("{count} entries: list {MAX_DOCUMENTS} or fewer")))
        }
    }
}

pub(super) fn parse_apply_request(body: Bytes) -> Result<ParsedApply, ApiError> {
    measure_body(&body)?;
    let body = String::from_utf8(body.into()).map_err(|error| ApiError::invalid("body", error))?;
    let body = Arc::new(body);
    let ApplyOutline { documents, dry_run, delete, prune, watch_seconds } =
        parse_outline("body", body.as_bytes())?;
    if let Some(seconds) = watch_seconds.filter(|given| !(1..=MAX_WATCH_SECONDS).contains(given)) {
        let rule = format!("{seconds} is not from 1 to {MAX_WATCH_SECONDS}");
        return Err(ApiError::invalid("watch_seconds", rule));
    }
    let count = count_entries(documents);
    if count > MAX_DOCUMENTS {
        return Err(ApiError::too_large(format!(
            "{count} documents exceed the limit of {MAX_DOCUMENTS} per request: apply them in \
             smaller batches"
        )));
    }
    let documents: Vec<&RawValue> = parse_outline("documents", documents.get().as_bytes())?;
    let documents = documents.iter().map(|document| EncodedDocument::new(&body, document.get()));
    Ok(ParsedApply {
        batch: DocumentBatch::new(documents),
        delete: parse_list("delete", delete)?,
        prune: parse_list("prune", prune)?,
        dry_run,
        watch_seconds,
        statuses: BTreeMap::new(),
    })
}

/// Error response of an apply request.
pub(crate) struct ApplyError {
    pub(super) status: StatusCode,
    pub(super) problem: Box<ApplyProblem>,
}

impl ApplyError {
    pub(super) fn invalid_documents(errors: ValidationReport) -> Self {
        let count = errors.count;
        let reported = errors.errors.len();
        let more = if count > reported {
            format!(", of which {reported} are shown")
        } else {
            String::new()
        };
        let message =
            format!("{} in the documents{more}; nothing was changed", pluralize(count, "error"));
        let problem = ApplyProblem {
            reason: ReasonCode::InvalidDocuments.into(),
            message,
            mistakes: errors.errors,
            documents: Vec::new(),
        };
        Self { status: StatusCode::BAD_REQUEST, problem: Box::new(problem) }
    }
}

impl From<ApiError> for ApplyError {
    fn from(error: ApiError) -> Self {
        let problem = ApplyProblem {
            reason: error.problem.reason,
            message: error.problem.message,
            ..ApplyProblem::default()
        };
        Self { status: error.status, problem: Box::new(problem) }
    }
}

impl IntoResponse for ApplyError {
    fn into_response(self) -> Response {
        (self.status, Json(self.problem)).into_response()
    }
}
