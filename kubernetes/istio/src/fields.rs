//! Reads a mapping field by field and tracks the unread ones, so that none is silently ignored.

use crate::finding::ObjectFindings;
use crate::inventory::LabelMap;
use serde_json::Value;

/// The fields of a mapping that were not read yet.
#[derive(Clone)]
pub(crate) struct UnreadFields<'a> {
    path: String,
    left: Vec<(&'a str, &'a Value)>,
}

impl<'a> UnreadFields<'a> {
    /// Reads the mapping `value` at `path`. Null fields count as absent.
    pub(crate) fn new(value: &'a Value, path: &str, findings: &mut ObjectFindings<'_>) -> Self {
        if !value.is_object() && !value.is_null() {
            findings.refuse(path, value, "this must be a mapping");
        }
        let fields = value.as_object().into_iter().flatten();
        let left = fields
            .filter(|(_, value)| !value.is_null())
            .map(|(name, value)| (name.as_str(), value));
        Self { path: path.to_owned(), left: left.collect() }
    }

    /// The path of the field `name`.
    pub(crate) fn path_of(&self, name: &str) -> String {
        format!("{}.{name}", self.path)
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn take(&mut self, name: &str) -> Option<&'a Value> {
        let index = self.left.iter().position(|(left, _)| *left == name)?;
        Some(self.left.remove(index).1)
    }

    fn read<T>(
        &mut self,
        name: &str,
        what: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
        findings: &mut ObjectFindings<'_>,
    ) -> Option<T> {
        let value = self.take(name)?;
        let found = read(value);
        if found.is_none() {
            findings.refuse(&self.path_of(name), value, format!("this must be {what}"));
        }
        found
    }

    pub(crate) fn text(
        &mut self,
        name: &str,
        findings: &mut ObjectFindings<'_>,
    ) -> Option<&'a str> {
        self.read(name, "text", Value::as_str, findings)
    }

    pub(crate) fn number(&mut self, name: &str, findings: &mut ObjectFindings<'_>) -> Option<u64> {
        self.read(name, "a number", Value::as_u64, findings)
    }

    pub(crate) fn flag(&mut self, name: &str, findings: &mut ObjectFindings<'_>) -> bool {
        self.read(name, "true or false", Value::as_bool, findings).unwrap_or_default()
    }

    /// Reads a list of strings. An empty list counts as absent.
    pub(crate) fn texts(
        &mut self,
        name: &str,
        findings: &mut ObjectFindings<'_>,
    ) -> Option<Vec<&'a str>> {
        let texts = |value: &'a Value| value.as_array()?.iter().map(Value::as_str).collect();
        self.read(name, "a list of strings", texts, findings)
            .filter(|texts: &Vec<&str>| !texts.is_empty())
    }

    /// Reads a mapping of strings. An empty one counts as absent.
    pub(crate) fn labels(
        &mut self,
        name: &str,
        findings: &mut ObjectFindings<'_>,
    ) -> Option<&'a LabelMap> {
        let labels =
            |value: &'a Value| value.as_object().filter(|map| map.values().all(Value::is_string));
        self.read(name, "a mapping of strings", labels, findings)
            .filter(|labels| !labels.is_empty())
    }

    /// Reads the mapping `name`, whose only field is `key`, with `read`.
    pub(crate) fn inner<T>(
        &mut self,
        (name, key): (&str, &str),
        read: impl FnOnce(&mut Self, &str, &mut ObjectFindings<'_>) -> Option<T>,
        findings: &mut ObjectFindings<'_>,
    ) -> Option<T> {
        let mut fields = self.fields(name, findings)?;
        let value = read(&mut fields, key, findings);
        fields.refuse_rest(&format!("only {key} is supported"), findings);
        value
    }

    pub(crate) fn port(&mut self, name: &str, findings: &mut ObjectFindings<'_>) -> Option<u16> {
        // protobuf also accepts numbers in quotes
        let port = |value: &Value| {
            value.to_string().trim_matches('"').parse().ok().filter(|port| *port > 0)
        };
        self.read(name, "a port from 1 to 65535", port, findings)
    }

    /// The items of a list, each with its path.
    pub(crate) fn items(
        &mut self,
        name: &str,
        findings: &mut ObjectFindings<'_>,
    ) -> Vec<(String, &'a Value)> {
        let path = self.path_of(name);
        let items = self.read(name, "a list", Value::as_array, findings).into_iter().flatten();
        items.enumerate().map(|(index, item)| (format!("{path}[{index}]"), item)).collect()
    }

    /// Reads a nested mapping, if present.
    pub(crate) fn fields(&mut self, name: &str, findings: &mut ObjectFindings<'_>) -> Option<Self> {
        let path = self.path_of(name);
        self.take(name).map(|value| Self::new(value, &path, findings))
    }

    /// The unread fields, each with its name and path.
    pub(crate) fn rest(self) -> impl Iterator<Item = (&'a str, String, &'a Value)> {
        let path = self.path;
        self.left.into_iter().map(move |(name, value)| (name, format!("{path}.{name}"), value))
    }

    /// Refuses the object if any field is unread.
    pub(crate) fn refuse_rest(self, advice: &str, findings: &mut ObjectFindings<'_>) {
        for (_, path, value) in self.rest() {
            findings.refuse(&path, value, advice);
        }
    }

    /// Reports the unread fields as left out.
    pub(crate) fn leave_out_rest(self, advice: &str, findings: &mut ObjectFindings<'_>) {
        for (_, path, value) in self.rest() {
            findings.leave_out(&path, value, advice);
        }
    }
}
