//! Findings about objects that were not converted exactly.

use crate::object::ManifestObject;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt;

/// Maximum number of characters shown of a value.
const MAX_VALUE: usize = 128;

/// What a finding means for its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum FindingEffect {
    /// The object was not converted.
    #[display("not converted")]
    Refused,
    /// The field was dropped and the rest was converted.
    #[display("left out")]
    LeftOut,
    /// Informational; nothing was lost.
    #[display("note")]
    Note,
}

/// A finding about one field, displayed as `KIND NAMESPACE/NAME: PATH VALUE: EFFECT: ADVICE`.
#[derive(Clone, Debug, PartialEq)]
pub struct ConversionFinding {
    /// The object's position in the input.
    pub index: usize,
    /// The kind of the object.
    pub kind: String,
    /// The object, as NAMESPACE/NAME.
    pub name: String,
    /// The path of the field within the object.
    pub path: String,
    /// The field's value.
    pub value: Value,
    /// The effect on the conversion.
    pub effect: FindingEffect,
    /// The reason, and what to do instead.
    pub advice: String,
}

impl fmt::Display for ConversionFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.to_string();
        let shown: String = value.chars().take(MAX_VALUE).collect();
        let more = if shown.len() < value.len() { "…" } else { "" };
        write!(f, "{} {}: {} {shown}{more}: ", self.kind, self.name, self.path)?;
        write!(f, "{}: {}", self.effect, self.advice)
    }
}

/// The findings of one object.
pub(crate) struct ObjectFindings<'a> {
    object: &'a ManifestObject<'a>,
    pub(crate) list: Vec<ConversionFinding>,
}

impl<'a> ObjectFindings<'a> {
    pub(crate) fn of(object: &'a ManifestObject<'a>) -> Self {
        Self { object, list: Vec::new() }
    }

    /// Records that `value` at `path` prevents the conversion.
    pub(crate) fn refuse(&mut self, path: &str, value: &impl Serialize, advice: impl Into<String>) {
        self.add(FindingEffect::Refused, path, value, advice.into());
    }

    /// Records that `value` at `path` has no equivalent and is dropped.
    pub(crate) fn leave_out(
        &mut self,
        path: &str,
        value: &impl Serialize,
        advice: impl Into<String>,
    ) {
        self.add(FindingEffect::LeftOut, path, value, advice.into());
    }

    pub(crate) fn note(&mut self, path: &str, value: &impl Serialize, text: impl Into<String>) {
        self.add(FindingEffect::Note, path, value, text.into());
    }

    fn add(&mut self, effect: FindingEffect, path: &str, value: &impl Serialize, advice: String) {
        self.list.push(ConversionFinding {
            index: self.object.index,
            kind: self.object.kind.to_owned(),
            name: format!("{}/{}", self.object.namespace, self.object.name),
            path: path.to_owned(),
            value: json!(value),
            effect,
            advice,
        });
    }

    /// Refuses the object unless `spec`, which it was converted to, is a valid `T`.
    pub(crate) fn validate<T: DeserializeOwned>(&mut self, what: &str, spec: &Value) {
        if let Some(mistake) = validation_error::<T>(spec)
            && !self.is_refused()
        {
            self.refuse(
                "spec",
                &Value::Null,
                format!("the resulting {what} is invalid: {mistake}"),
            );
        }
    }

    /// Whether the object cannot be converted.
    pub(crate) fn is_refused(&self) -> bool {
        self.list.iter().any(|finding| finding.effect == FindingEffect::Refused)
    }
}

/// The error from deserializing `value` as a `T`, if any.
pub(crate) fn validation_error<T: DeserializeOwned>(value: &Value) -> Option<String> {
    serde_json::from_value::<T>(value.clone()).err().map(|error| error.to_string())
}
