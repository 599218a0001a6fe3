//! Decodes a document and collects all of its errors.
//!
//! serde stops at the first error, so the offending value is removed and the rest is decoded again.

use crate::validation::{FieldErrors, MAX_ERRORS_PER_DOCUMENT};
use causeway_api::API_VERSION;
use causeway_api::text::simplify_type_names;
use causeway_model::ReasonCode;
use causeway_runtime::suggest::{closest_key, did_you_mean};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use serde_path_to_error::Segment;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A document whose spec has not been decoded yet.
pub(crate) struct DocumentEnvelope {
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) spec: Value,
}

/// The fields common to all documents. They are optional here so that all missing ones can be
/// reported together.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct EnvelopeFields {
    #[serde(rename = "apiVersion")]
    _api_version: Option<String>,
    #[serde(rename = "kind")]
    _kind: Option<String>,
    #[serde(rename = "metadata")]
    _metadata: Option<Map<String, Value>>,
    #[serde(rename = "spec")]
    _spec: Option<Map<String, Value>>,
    #[serde(rename = "status")]
    _status: Option<Map<String, Value>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MetadataFields {
    #[serde(rename = "name")]
    _name: Option<String>,
}

/// Decodes the common fields of a document, as far as errors allow.
pub(crate) fn envelope(mut document: Value, errors: &mut FieldErrors) -> Option<DocumentEnvelope> {
    // Moved out, so that decoding the envelope does not copy them.
    let mut take = |field| document.get_mut(field)?.as_object_mut().map(std::mem::take);
    let spec = take("spec");
    let _ = take("status");
    let document = &document;
    let text = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
    let kind = text(document.get("kind"));
    let name = text(document.pointer("/metadata/name"));
    errors.set_resource(kind.as_deref(), name.as_deref());
    if !document.is_object() {
        let rule = "a document must be a mapping with apiVersion, kind, metadata and spec";
        errors.add("", Some(document), ReasonCode::InvalidValue, rule);
        return None;
    }
    decode_with_recovery::<EnvelopeFields>(document, "", errors);
    match document.get("apiVersion") {
        Some(Value::String(version)) if version == API_VERSION => {}
        // A non-string value was reported above.
        Some(version) if !version.is_string() && !version.is_null() => {}
        version => errors.add(
            "apiVersion",
            version,
            ReasonCode::ApiVersion,
            format!("use `apiVersion: {API_VERSION}`"),
        ),
    }
    if is_missing(document, "kind") {
        errors.add(
            "kind",
            None,
            ReasonCode::MissingField,
            "the kind is required, for example `kind: Export`",
        );
    }
    let metadata = document.get("metadata").filter(|metadata| metadata.is_object());
    if let Some(metadata) = metadata {
        decode_with_recovery::<MetadataFields>(metadata, "metadata", errors);
    }
    if is_missing(document, "metadata")
        || metadata.is_some_and(|metadata| is_missing(metadata, "name"))
    {
        errors.add(
            "metadata.name",
            None,
            ReasonCode::MissingField,
            "the name is required: `metadata: { name: ... }`",
        );
    }
    Some(DocumentEnvelope {
        kind: kind?,
        name: name?,
        spec: Value::Object(spec.unwrap_or_default()),
    })
}

fn is_missing(value: &Value, field: &str) -> bool {
    value.get(field).is_none_or(Value::is_null)
}

/// Decodes `value`, located at `root`. Returns `None` if it has errors.
pub(crate) fn decode<T: DeserializeOwned>(
    value: &Value,
    root: &str,
    errors: &mut FieldErrors,
) -> Option<T> {
    let (decoded, error_count) = decode_with_recovery(value, root, errors);
    if error_count == 0 { decoded } else { None }
}

/// Decodes what remains of `value` after removing invalid parts, and returns the number of errors.
fn decode_with_recovery<T: DeserializeOwned>(
    value: &Value,
    root: &str,
    errors: &mut FieldErrors,
) -> (Option<T>, usize) {
    let mut remaining = Cow::Borrowed(value);
    let mut removed = RemovedItems::default();
    let mut reported: Vec<String> = Vec::new();
    for error_count in 0..MAX_ERRORS_PER_DOCUMENT {
        let error = match serde_path_to_error::deserialize(&*remaining) {
            Ok(decoded) => return (Some(decoded), error_count),
            Err(error) => error,
        };
        let steps: Vec<JsonPathStep> =
            error.path().iter().filter_map(JsonPathStep::from_segment).collect();
        let (found, cut) = removed.remove(remaining.to_mut(), &steps);
        let message = error.inner().to_string();
        let path = error_path(&format_path(root, &found), &message);
        // Skip follow-on errors: removing an item can invalidate its list, and a removed field is
        // then missing.
        if !reported.iter().any(|earlier| is_at_or_below(earlier, &path)) {
            report_error(errors, &path, cut.as_ref(), &message);
            reported.push(path);
        }
        if cut.is_none() {
            return (None, error_count + 1);
        }
    }
    (None, MAX_ERRORS_PER_DOCUMENT)
}

/// Returns the location of a serde error. For a missing field, serde's path lacks the field name.
fn error_path(path: &str, message: &str) -> String {
    let field = message.strip_prefix("missing field `").and_then(|rest| rest.split('`').next());
    match field {
        Some(field) if path.is_empty() => field.to_owned(),
        Some(field) => format!("{path}.{field}"),
        None => path.to_owned(),
    }
}

fn is_at_or_below(path: &str, above: &str) -> bool {
    path.strip_prefix(above)
        .is_some_and(|rest| rest.is_empty() || above.is_empty() || rest.starts_with(['.', '[']))
}

fn report_error(errors: &mut FieldErrors, path: &str, value: Option<&Value>, message: &str) {
    let quoted: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    match quoted.split_first() {
        Some((field, known)) if message.starts_with("unknown field ") => {
            let have = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            let rule = format!(
                "unknown field {field:?}{}; the fields are: {have}",
                suggestion(field, known)
            );
            // Do not echo the value: it may be a secret under a misspelled name.
            errors.add(path, None, ReasonCode::UnknownField, rule);
        }
        Some((word, known)) if message.starts_with("unknown variant ") => {
            let rule =
                format!("{word:?} is not one of {}{}", known.join(", "), suggestion(word, known));
            errors.add(path, value, ReasonCode::InvalidValue, rule);
        }
        _ if message.starts_with("missing field ") => {
            errors.add(path, None, ReasonCode::MissingField, "this field is required")
        }
        _ => errors.add(path, value, ReasonCode::InvalidValue, simplify_type_names(message)),
    }
}

fn suggestion(word: &str, known: &[&str]) -> String {
    did_you_mean(closest_key(word, known.iter().copied()))
}

/// One step in the path to a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum JsonPathStep {
    Key(String),
    /// The key that selects an enum variant.
    Variant(String),
    Index(usize),
}

impl JsonPathStep {
    fn from_segment(segment: &Segment) -> Option<Self> {
        match segment {
            Segment::Map { key } => Some(Self::Key(key.clone())),
            Segment::Enum { variant } => Some(Self::Variant(variant.clone())),
            Segment::Seq { index } => Some(Self::Index(*index)),
            Segment::Unknown => None,
        }
    }
}

/// Formats `steps` as a path under `root`.
fn format_path(root: &str, steps: &[JsonPathStep]) -> String {
    let mut path = root.to_owned();
    for step in steps {
        match step {
            JsonPathStep::Index(index) => path.push_str(&format!("[{index}]")),
            JsonPathStep::Key(key) | JsonPathStep::Variant(key) => {
                if !path.is_empty() {
                    path.push('.');
                }
                path.push_str(key);
            }
        }
    }
    path
}

/// Tracks removed list items, so that errors are reported with their original indexes.
#[derive(Default)]
struct RemovedItems(BTreeMap<Vec<JsonPathStep>, Vec<usize>>);

impl RemovedItems {
    /// Removes the value at `steps`, or its nearest existing ancestor, and returns it with its
    /// original path. The root is never removed.
    fn remove(
        &mut self,
        remaining: &mut Value,
        steps: &[JsonPathStep],
    ) -> (Vec<JsonPathStep>, Option<Value>) {
        let mut at = &*remaining;
        let mut reach = 0;
        while let Some(next) = steps.get(reach).and_then(|step| child(at, step)) {
            at = next;
            reach += 1;
        }
        let original_path = self.original_steps(&steps[..reach]);
        let value = steps[..reach].iter().try_fold(&mut *remaining, child_mut).map(Value::take);
        // An enum object is meaningless without its variant key, so remove all of it.
        let end = steps[..reach].iter().rposition(|step| !matches!(step, JsonPathStep::Variant(_)));
        let Some((last, way)) = end.and_then(|end| steps[..=end].split_last()) else {
            return (original_path, None);
        };
        let Some(parent) = way.iter().try_fold(remaining, child_mut) else {
            return (original_path, None);
        };
        match (parent, last) {
            (Value::Object(map), JsonPathStep::Key(key)) => {
                map.remove(key);
            }
            (Value::Array(list), JsonPathStep::Index(index)) if *index < list.len() => {
                list.remove(*index);
                let around = self.original_steps(way);
                let original_index = self.original_index(&around, *index);
                self.0.entry(around).or_default().push(original_index);
            }
            _ => return (original_path, None),
        }
        (original_path, value)
    }

    /// Maps `steps` to the indexes before any removal.
    fn original_steps(&self, steps: &[JsonPathStep]) -> Vec<JsonPathStep> {
        let mut original_steps = Vec::new();
        for step in steps {
            original_steps.push(match step {
                JsonPathStep::Index(index) => {
                    JsonPathStep::Index(self.original_index(&original_steps, *index))
                }
                other => other.clone(),
            });
        }
        original_steps
    }

    /// Returns the original index of the item that is at `index` in the list at `list_path`.
    fn original_index(&self, list_path: &[JsonPathStep], index: usize) -> usize {
        let mut removed = self.0.get(list_path).cloned().unwrap_or_default();
        removed.sort_unstable();
        removed.iter().fold(index, |at, &taken| if taken <= at { at + 1 } else { at })
    }
}

fn child<'a>(value: &'a Value, step: &JsonPathStep) -> Option<&'a Value> {
    match step {
        JsonPathStep::Key(key) | JsonPathStep::Variant(key) => value.as_object()?.get(key),
        JsonPathStep::Index(index) => value.as_array()?.get(*index),
    }
}

fn child_mut<'a>(value: &'a mut Value, step: &JsonPathStep) -> Option<&'a mut Value> {
    match step {
        JsonPathStep::Key(key) | JsonPathStep::Variant(key) => value.as_object_mut()?.get_mut(key),
        JsonPathStep::Index(index) => value.as_array_mut()?.get_mut(*index),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::ValidationReport;
    use proptest::prelude::*;
    use serde_json::json;

    #[derive(Debug, Deserialize, PartialEq)]
    #[serde(default, deny_unknown_fields)]
    #[derive(Default)]
    struct Plate {
        size: u8,
        food: Vec<u8>,
        side: Side,
        #[serde(deserialize_with = "not_empty")]
        some: Vec<u8>,
    }

    fn not_empty<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let list = Vec::deserialize(deserializer)?;
        if list.is_empty() { Err(serde::de::Error::custom("it is empty")) } else { Ok(list) }
    }

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(rename_all = "kebab-case")]
    enum Side {
        #[default]
        Empty,
        MuchOf(u8),
    }

    fn reported<T>(read: impl FnOnce(&mut FieldErrors) -> T) -> (T, Vec<(String, String)>) {
        let mut errors = FieldErrors::new(0);
        let value = read(&mut errors);
        let mut found = ValidationReport::default();
        found.add(errors);
        (value, found.errors.into_iter().map(|error| (error.path, error.rule)).collect())
    }

    fn paths(value: &Value) -> Vec<String> {
        let (decoded, found) = reported(|errors| decode::<Plate>(value, "spec", errors));
        assert_eq!(decoded.is_some(), found.is_empty(), "{found:?}");
        found.into_iter().map(|(path, _)| path).collect()
    }

    #[test]
    fn every_error_is_reported_with_its_path() {
        let value = json!({
            "size": "big", "food": [1, "x", 2, "y", "z", 3], "colour": 1, "side": { "much-of": "a" }
        });
        let mut found = paths(&value);
        found.sort();
        assert_eq!(
            found,
            [
                "spec.colour",
                "spec.food[1]",
                "spec.food[3]",
                "spec.food[4]",
                "spec.side.much-of",
                "spec.size"
            ]
        );
        assert!(paths(&json!({ "side": "empty", "food": [] })).is_empty());
        assert_eq!(paths(&json!("text")), ["spec"]);
        // A list that is empty only because its items were removed is not reported as well.
        assert_eq!(paths(&json!({ "some": ["x"] })), ["spec.some[0]"]);
        assert_eq!(paths(&json!({ "side": "emtpy" })), ["spec.side"]);
        assert_eq!(paths(&json!({ "side": { "much": 1 } })), ["spec.side"]);
    }

    #[test]
    fn a_misspelled_field_gets_a_suggestion() {
        let (_, found) = reported(|errors| {
            decode::<Plate>(&json!({ "sizes": 3, "side": "emtpy" }), "spec", errors)
        });
        let rules: Vec<&str> = found.iter().map(|(_, rule)| rule.as_str()).collect();
        assert!(rules.iter().any(|rule| rule.contains("did you mean \"size\"?")), "{rules:?}");
        assert!(rules.iter().any(|rule| rule.contains("did you mean \"empty\"?")), "{rules:?}");
    }

    #[test]
    fn missing_envelope_fields_are_reported_together() {
        let (read, found) =
            reported(|errors| envelope(json!({ "metadata": {}, "specs": {} }), errors));
        assert!(read.is_none());
        let mut paths: Vec<String> = found.into_iter().map(|(path, _)| path).collect();
        paths.sort();
        assert_eq!(paths, ["apiVersion", "kind", "metadata.name", "specs"]);
    }

    #[test]
    fn the_status_is_ignored() {
        let document = json!({
            "apiVersion": "causeway/v1", "kind": "Export", "metadata": { "name": "a.b" },
            "status": { "x": 1 }
        });
        let (read, found) = reported(|errors| envelope(document, errors));
        assert!(found.is_empty(), "{found:?}");
        assert_eq!(read.map(|read| (read.kind, read.name)), Some(("Export".into(), "a.b".into())));
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            "[a-z]{0,4}|empty|much-of".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 6, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
                prop::collection::btree_map("size|food|side|some|much-of|[a-z]{1,3}", inner, 0..6)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn any_input_decodes_or_reports_errors(value in any_json()) {
            let (decoded, reported) = reported(|errors| decode::<Plate>(&value, "spec", errors));
            prop_assert_eq!(decoded.is_some(), reported.is_empty());
            prop_assert_eq!(
                decoded.is_some(), serde_json::from_value::<Plate>(value.clone()).is_ok()
            );
            let _ = self::reported(|errors| envelope(value, errors).is_some());
        }
    }
}
