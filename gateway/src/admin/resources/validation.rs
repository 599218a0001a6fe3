//! What is wrong with documents, gathered so that all of it is told at once.

use crate::admin::api::DocumentError;
use serde_json::Value;

/// The most mistakes that are told of one document. Finding each costs a look at all of it.
pub(super) const MAX_ERRORS_PER_DOCUMENT: usize = 64;
/// The most that are told in all.
const MAX_REPORTED: usize = 500;
/// The longest value that is told, in characters.
const MAX_VALUE_CHARS: usize = 128;
/// How alike two words have to be for one to be a slip of the other: 0 nothing, 1 equal.
const MIN_SIMILARITY: f64 = 0.75;
/// A part of a word has at least so many letters to stand for the whole.
const MIN_SUBSTRING_LEN: usize = 4;
/// What stands for a secret.
const MASKED: &str = "****";

/// What is wrong with all documents.
#[derive(Debug, Default)]
pub(super) struct ValidationReport {
    /// The first of them.
    pub(super) errors: Vec<DocumentError>,
    /// How many there are.
    pub(super) count: usize,
}

impl ValidationReport {
    /// Adds what is wrong with one document.
    pub(super) fn add(&mut self, errors: FieldErrors) {
        let FieldErrors { document, kind, name, list, .. } = errors;
        self.count += list.len();
        let room = MAX_REPORTED.saturating_sub(self.errors.len());
        self.errors.extend(list.into_iter().take(room).map(|error| DocumentError {
            document,
            kind: kind.clone(),
            name: name.clone(),
            path: error.path,
            value: error.value,
            reason: error.reason.to_owned(),
            rule: error.rule,
        }));
    }
}

/// What is wrong with one document.
#[derive(Debug)]
pub(super) struct FieldErrors {
    document: usize,
    kind: Option<String>,
    name: Option<String>,
    /// Paths whose values are not told.
    secrets: &'static [&'static str],
    list: Vec<FieldError>,
}

#[derive(Debug)]
struct FieldError {
    path: String,
    value: Option<String>,
    reason: &'static str,
    rule: String,
}

impl FieldErrors {
    pub(super) fn new(document: usize) -> Self {
        Self { document, kind: None, name: None, secrets: &[], list: Vec::new() }
    }

    /// Says which resource it is about, as far as the document tells.
    pub(super) fn set_resource(&mut self, kind: Option<&str>, name: Option<&str>) {
        let cut = |text: &str| text.chars().take(MAX_VALUE_CHARS).collect();
        (self.kind, self.name) = (kind.map(cut), name.map(cut));
    }

    /// The kind that the document says that it has.
    pub(super) fn kind(&self) -> Option<&str> {
        self.kind.as_deref()
    }

    /// Says what must not be told.
    pub(super) fn set_secret_paths(&mut self, secrets: &'static [&'static str]) {
        self.secrets = secrets;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// How many there are.
    pub(super) fn count(&self) -> usize {
        self.list.len()
    }

    /// `value` at `path` breaks `rule`.
    pub(super) fn add(
        &mut self,
        path: &str,
        value: Option<&Value>,
        reason: &'static str,
        rule: impl Into<String>,
    ) {
        let secret = self.secrets.contains(&path);
        let value = value.map(|value| if secret { MASKED.to_owned() } else { truncated_json(value) });
        let rule = if secret && reason == "invalid-value" {
            // what a parser says of a value repeats it
            "this is not the text that belongs here".to_owned()
        } else {
            rule.into()
        };
        self.list.push(FieldError { path: path.to_owned(), value, reason, rule });
    }
}

/// The beginning of `value` as JSON.
fn truncated_json(value: &Value) -> String {
    let text = value.to_string();
    let mut cut: String = text.chars().take(MAX_VALUE_CHARS).collect();
    if cut.len() < text.len() {
        cut.push('…');
    }
    cut
}

/// ` (did you mean "X"?)` if one of `known` looks like `word`, or is the only one that has it in it.
pub(super) fn did_you_mean(word: &str, known: &[&str]) -> String {
    let lower = word.to_ascii_lowercase();
    let alike = |known: &&&str| strsim::jaro_winkler(&lower, &known.to_ascii_lowercase());
    let nearest = known.iter().max_by(|a, b| alike(a).total_cmp(&alike(b)));
    let mut longer = known
        .iter()
        .filter(|known| lower.len() >= MIN_SUBSTRING_LEN && known.to_ascii_lowercase().contains(&lower));
    let only = longer.next().filter(|_| longer.next().is_none());
    match nearest.filter(|known| alike(known) >= MIN_SIMILARITY).or(only) {
        Some(known) => format!(" (did you mean {known:?}?)"),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_slip_is_recognised_and_another_word_is_not() {
        let known = ["mergeNamespaces", "paused", "stale", "transit"];
        assert_eq!(did_you_mean("mergeNamespace", &known), " (did you mean \"mergeNamespaces\"?)");
        assert_eq!(did_you_mean("pasued", &known), " (did you mean \"paused\"?)");
        assert_eq!(did_you_mean("colour", &known), "");
        let fields = ["namespace", "serviceAccount", "services"];
        assert_eq!(did_you_mean("account", &fields), " (did you mean \"serviceAccount\"?)");
        assert_eq!(did_you_mean("x", &[]), "");
    }

    #[test]
    fn a_secret_is_never_told() {
        let mut errors = FieldErrors::new(3);
        errors.set_secret_paths(&["spec.token"]);
        errors.add("spec.token", Some(&json!(55)), "invalid-value", "invalid type: integer `55`");
        errors.add("spec.to", Some(&json!("y".repeat(500))), "invalid-value", "no");
        let mut found = ValidationReport::default();
        found.add(errors);
        let [token, to] = &found.errors[..] else { panic!("{found:?}") };
        assert_eq!((token.document, token.value.as_deref()), (3, Some("****")));
        assert!(!token.rule.contains("55"), "{token:?}");
        assert_eq!(to.value.as_ref().map(|value| value.chars().count()), Some(MAX_VALUE_CHARS + 1));
    }

    #[test]
    fn only_so_many_are_told_and_all_are_counted() {
        let mut found = ValidationReport::default();
        for document in 0..MAX_REPORTED {
            let mut errors = FieldErrors::new(document);
            errors.add("a", None, "invalid-value", "no");
            errors.add("b", None, "invalid-value", "no");
            found.add(errors);
        }
        assert_eq!((found.errors.len(), found.count), (MAX_REPORTED, 2 * MAX_REPORTED));
    }
}
