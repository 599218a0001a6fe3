//! A TOML document as a tree with line numbers.

use super::errors::ConfigError;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use toml::Spanned;
use toml::de::{DeInteger, DeTable, DeValue};

/// The entries of a table and the keys that have been read.
#[derive(Debug, Default)]
pub(super) struct TomlKeys {
    pub(super) entries: BTreeMap<String, TomlNode>,
    pub(super) known: BTreeSet<String>,
    /// Whether it was read as a table. If not, the table itself was reported and its keys are
    /// skipped.
    pub(super) read: bool,
}

/// A table shared between sections.
pub(super) type TomlTable = Rc<RefCell<TomlKeys>>;

/// A value and its location.
#[derive(Debug)]
pub(super) struct TomlNode {
    /// The line number, starting at 1.
    pub(super) line: usize,
    /// The value as written, truncated.
    pub(super) excerpt: String,
    pub(super) value: TomlValue,
}

/// A TOML value.
#[derive(Debug)]
pub(super) enum TomlValue {
    /// A string, number, boolean or date, as text for `FromStr`.
    Scalar(String),
    /// An array, including arrays of tables.
    List(Vec<TomlNode>),
    /// A table, including inline tables.
    Table(TomlTable),
}

impl TomlValue {
    /// The kind of value, for messages.
    pub(super) fn describe(&self) -> &'static str {
        match self {
            Self::Scalar(_) => "a single value",
            Self::List(_) => "an array",
            Self::Table(_) => "a table",
        }
    }
}

/// Limits the output for a file that is not TOML at all.
const MAX_SYNTAX_ERRORS: usize = 20;

/// Parses a document. On failure, returns the first error of each invalid line, for up to 20 lines.
/// Later errors on a line usually follow from the first.
pub(super) fn parse(text: &str) -> Result<TomlTable, Vec<ConfigError>> {
    let (document, errors) = DeTable::parse_recoverable(text);
    let source = TomlSource::new(text);
    if errors.is_empty() {
        return Ok(source.table(document.get_ref()));
    }
    let to_error = |error: &toml::de::Error| ConfigError {
        key: String::new(),
        value: None,
        problem: format!("not valid TOML: {}", error.message()),
        line: error.span().map(|span| source.line(span.start)),
    };
    let mut reported: Vec<ConfigError> = errors.iter().map(to_error).collect();
    reported.sort_by_key(|to_error| to_error.line);
    reported.dedup_by_key(|to_error| to_error.line);
    reported.truncate(MAX_SYNTAX_ERRORS);
    Err(reported)
}

struct TomlSource<'a> {
    text: &'a str,
    /// The offset of every line's first byte.
    lines: Vec<usize>,
}

impl<'a> TomlSource<'a> {
    fn new(text: &'a str) -> Self {
        let breaks = text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n');
        Self { text, lines: std::iter::once(0).chain(breaks.map(|(at, _)| at + 1)).collect() }
    }

    fn line(&self, offset: usize) -> usize {
        self.lines.partition_point(|start| *start <= offset)
    }

    fn excerpt(&self, span: Range<usize>) -> String {
        let words: Vec<&str> = self.text.get(span).unwrap_or_default().split_whitespace().collect();
        truncate(words.join(" "))
    }

    fn table(&self, table: &DeTable<'_>) -> TomlTable {
        let entries =
            table.iter().map(|(key, value)| (key.get_ref().to_string(), self.node(value)));
        Rc::new(RefCell::new(TomlKeys { entries: entries.collect(), ..TomlKeys::default() }))
    }

    fn node(&self, value: &Spanned<DeValue<'_>>) -> TomlNode {
        let body = match value.get_ref() {
            DeValue::String(text) => TomlValue::Scalar(text.to_string()),
            DeValue::Integer(integer) => TomlValue::Scalar(decimal(integer)),
            DeValue::Float(float) => TomlValue::Scalar(float.as_str().to_owned()),
            DeValue::Boolean(boolean) => TomlValue::Scalar(boolean.to_string()),
            DeValue::Datetime(datetime) => TomlValue::Scalar(datetime.to_string()),
            DeValue::Array(items) => {
                TomlValue::List(items.iter().map(|item| self.node(item)).collect())
            }
            DeValue::Table(table) => TomlValue::Table(self.table(table)),
        };
        TomlNode {
            line: self.line(value.span().start),
            excerpt: self.excerpt(value.span()),
            value: body,
        }
    }
}

/// Formats an integer in decimal for `FromStr`: `0x10` becomes `16`.
fn decimal(integer: &DeInteger<'_>) -> String {
    match i128::from_str_radix(integer.as_str(), integer.radix()) {
        Ok(number) => number.to_string(),
        Err(_) => integer.to_string(),
    }
}

/// Shortens a value for display.
pub(super) fn truncate(text: String) -> String {
    const MAX_LEN: usize = 60;
    if text.chars().count() <= MAX_LEN {
        return text;
    }
    text.chars().take(MAX_LEN - 3).chain("...".chars()).collect()
}
