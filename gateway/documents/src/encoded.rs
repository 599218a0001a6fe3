//! A document that stays JSON text, except while it is being worked on.

use crate::json_size::JsonSize;
use crate::validation::FieldErrors;
use causeway_model::ReasonCode;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::ops::Range;
use std::sync::Arc;

/// Limit for the decoded tree. The largest policy or attestor takes less than 4 MiB.
const MAX_DECODED_BYTES: usize = 6 << 20;

/// One document of a request.
#[derive(Clone, Debug)]
pub struct EncodedDocument {
    request: Arc<String>,
    span: Range<usize>,
    pub(crate) decoded_bytes: usize,
}

#[derive(Deserialize)]
struct StatusField<'a> {
    #[serde(borrow)]
    status: &'a RawValue,
}

impl EncodedDocument {
    /// Refers to `document`, which must be a slice of `request`.
    pub fn new(request: &Arc<String>, document: &str) -> Self {
        let decoded_bytes = JsonSize::of(document.as_bytes()).decoded_bytes;
        Self { request: request.clone(), span: span(request, document), decoded_bytes }
    }

    /// Decodes the document, unless it is too large to be valid.
    pub(crate) fn decode(&self, errors: &mut FieldErrors) -> Option<Value> {
        let text = &self.request[self.span.clone()];
        let parsed = if self.decoded_bytes <= MAX_DECODED_BYTES {
            text.parse::<Value>()
        } else if let Some(text) = self.without_status(text) {
            text.parse()
        } else {
            let rule = format!(
                "the document has {} values in {} bytes, more than any kind allows: write one \
                 resource per document",
                JsonSize::of(text.as_bytes()).values,
                text.len()
            );
            errors.add("", None, ReasonCode::TooLarge, rule);
            return None;
        };
        parsed
            .map_err(|error| errors.add("", None, ReasonCode::InvalidValue, error.to_string()))
            .ok()
    }

    /// Empties the status, which is ignored, if that makes the document small enough.
    fn without_status(&self, text: &str) -> Option<String> {
        let object = text.starts_with('{').then_some(text)?;
        let status = serde_json::from_str::<StatusField<'_>>(object).ok()?.status.get();
        let rest = self.decoded_bytes - JsonSize::of(status.as_bytes()).decoded_bytes;
        let Range { start, end } = span(text, status);
        (status.starts_with('{') && rest <= MAX_DECODED_BYTES)
            .then(|| [&text[..start], "{}", &text[end..]].concat())
    }
}

/// The position of `part`, a slice of `whole`.
fn span(whole: &str, part: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    start..start + part.len()
}
