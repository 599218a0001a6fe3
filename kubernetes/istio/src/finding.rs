//! What is to be said of objects that were not converted completely.

use crate::object::{ManifestObject, ObjectLocation};
use serde_json::Value;
use std::fmt;

/// The most characters of a value that are shown.
const MAX_VALUE: usize = 128;

/// What a finding means for its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingEffect {
    /// Nothing was made of the object.
    Refused,
    /// The rest of the object was converted.
    LeftOut,
    /// Nothing is missing, but this is worth knowing.
    Note,
}

impl fmt::Display for FindingEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Refused => "not converted",
            Self::LeftOut => "left out",
            Self::Note => "note",
        })
    }
}

/// Something about a field. Shown as `KIND NAMESPACE/NAME: PATH VALUE: EFFECT: INSTEAD`.
#[derive(Clone, Debug, PartialEq)]
pub struct ConversionFinding {
    /// Where the object stands.
    pub location: ObjectLocation,
    /// The kind of the object.
    pub kind: String,
    /// The object, as NAMESPACE/NAME.
    pub name: String,
    /// The field, as a path from the object on.
    pub path: String,
    /// What stands there.
    pub value: Value,
    /// What it means.
    pub effect: FindingEffect,
    /// Why, and what to do instead.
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

    /// The object cannot be converted because of `value` at `path`.
    pub(crate) fn refuse(&mut self, path: &str, value: &Value, advice: impl Into<String>) {
        self.add(FindingEffect::Refused, path, value, advice.into());
    }

    /// `value` at `path` has no counterpart, and the rest goes without it.
    pub(crate) fn leave_out(&mut self, path: &str, value: &Value, advice: impl Into<String>) {
        self.add(FindingEffect::LeftOut, path, value, advice.into());
    }

    pub(crate) fn note(&mut self, path: &str, value: &Value, text: impl Into<String>) {
        self.add(FindingEffect::Note, path, value, text.into());
    }

    fn add(&mut self, effect: FindingEffect, path: &str, value: &Value, advice: String) {
        self.list.push(ConversionFinding {
            location: self.object.location,
            kind: self.object.kind.to_owned(),
            name: format!("{}/{}", self.object.namespace, self.object.name),
            path: path.to_owned(),
            value: value.clone(),
            effect,
            advice,
        });
    }

    /// Whether nothing may be made of the object.
    pub(crate) fn is_refused(&self) -> bool {
        self.list.iter().any(|finding| finding.effect == FindingEffect::Refused)
    }
}
