//! Collects validation errors so that all of them are reported at once.

use causeway_api::DocumentError;
use causeway_model::ReasonCode;
use serde_json::Value;

/// Maximum number of errors reported per document. Finding each one decodes the document again.
pub(crate) const MAX_ERRORS_PER_DOCUMENT: usize = 64;
/// Maximum number of errors reported per request.
const MAX_REPORTED: usize = 500;
/// Longer values are truncated in errors.
const MAX_VALUE_CHARS: usize = 128;
/// Longer paths and rules are truncated. They can quote the input.
const MAX_TEXT_CHARS: usize = 1024;
/// Placeholder for secrets.
const MASKED: &str = "****";

/// Validation errors of all documents.
#[derive(Debug, Default)]
pub struct ValidationReport {
    /// The first 500 errors.
    pub errors: Vec<DocumentError>,
    /// Total number of errors.
    pub count: usize,
}

impl ValidationReport {
    /// Adds the errors of one document. Documents may be added in any order.
    pub(crate) fn add(&mut self, errors: FieldErrors) {
        self.count += errors.count();
        let at = self.errors.partition_point(|error| error.document <= errors.document);
        self.errors.splice(at..at, errors.list);
        self.errors.truncate(MAX_REPORTED);
    }
}

/// Validation errors of one document.
#[derive(Debug)]
pub(crate) struct FieldErrors {
    document: usize,
    kind: Option<String>,
    name: Option<String>,
    /// Paths whose values are masked.
    secrets: &'static [&'static str],
    list: Vec<DocumentError>,
}

impl FieldErrors {
    pub(crate) fn new(document: usize) -> Self {
        Self { document, kind: None, name: None, secrets: &[], list: Vec::new() }
    }

    /// Records the document's kind and name, if present.
    pub(crate) fn set_resource(&mut self, kind: Option<&str>, name: Option<&str>) {
        let cut = |text: &str| text.chars().take(MAX_VALUE_CHARS).collect();
        self.kind = kind.map(cut);
        self.name = name.map(cut);
    }

    /// Sets the paths whose values must be masked.
    pub(crate) fn set_secret_paths(&mut self, secrets: &'static [&'static str]) {
        self.secrets = secrets;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Number of errors.
    pub(crate) fn count(&self) -> usize {
        self.list.len()
    }

    /// Records that `value` at `path` violates `rule`.
    pub(crate) fn add(
        &mut self,
        path: &str,
        value: Option<&Value>,
        reason: ReasonCode,
        rule: impl Into<String>,
    ) {
        let secret = self.secrets.contains(&path);
        let value = value.map(|value| {
            if secret { MASKED.to_owned() } else { truncated(&value.to_string(), MAX_VALUE_CHARS) }
        });
        let rule = if secret && reason == ReasonCode::InvalidValue {
            // Parser errors may quote the value.
            "invalid value (not shown because it may be a secret)".to_owned()
        } else {
            truncated(&rule.into(), MAX_TEXT_CHARS)
        };
        self.list.push(DocumentError {
            document: self.document,
            kind: self.kind.clone(),
            name: self.name.clone(),
            path: truncated(path, MAX_TEXT_CHARS),
            value,
            reason: reason.to_string(),
            rule,
        });
    }
}

fn truncated(text: &str, max_chars: usize) -> String {
    let mut cut: String = text.chars().take(max_chars).collect();
    if cut.len() < text.len() {
        cut.push('…');
    }
    cut
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secrets_are_masked() {
        let mut errors = FieldErrors::new(3);
        errors.set_secret_paths(&["spec.token"]);
        errors.add(
            "spec.token",
            Some(&json!(55)),
            ReasonCode::InvalidValue,
            "invalid type: integer `55`",
        );
        errors.add("spec.to", Some(&json!("y".repeat(500))), ReasonCode::InvalidValue, "no");
        let mut found = ValidationReport::default();
        found.add(errors);
        let [token, to] = &found.errors[..] else { panic!("{found:?}") };
        assert_eq!((token.document, token.value.as_deref()), (3, Some("****")));
        assert!(!token.rule.contains("55"), "{token:?}");
        assert_eq!(to.value.as_ref().map(|value| value.chars().count()), Some(MAX_VALUE_CHARS + 1));
    }

    #[test]
    fn errors_beyond_the_limit_are_only_counted() {
        let mut found = ValidationReport::default();
        for document in (0..MAX_REPORTED).rev() {
            let mut errors = FieldErrors::new(document);
            errors.add("a", None, ReasonCode::InvalidValue, "no");
            errors.add("b", None, ReasonCode::InvalidValue, "no");
            found.add(errors);
        }
        assert_eq!((found.errors.len(), found.count), (MAX_REPORTED, 2 * MAX_REPORTED));
        assert!(found.errors.iter().enumerate().all(|(n, error)| error.document == n / 2));
    }
}
