//! One table of a configuration file, read key by key.

use super::errors::ConfigError;
use super::flags::SettingFlags;
use super::secret::{Secret, mask_tokens};
use super::tree::{TomlKeys, TomlNode, TomlTable, TomlValue, truncate};
use super::type_hints::type_hint;
use crate::suggest::closest_key;
use std::cell::RefCell;
use std::ffi::OsStr;
use std::fmt;
use std::rc::Rc;
use std::str::FromStr;

/// A type that is parsed from the text of a key or flag.
pub trait ConfigValue: FromStr<Err: fmt::Display> + 'static {}

impl<T: FromStr<Err: fmt::Display> + 'static> ConfigValue for T {}

/// A table of the configuration file.
///
/// Reading a key marks it as known. An invalid value is recorded as an error and treated as absent,
/// so reading can continue. Clones and sub-tables share the error list. Strings, numbers, booleans
/// and dates are all parsed with `FromStr`, like flags.
#[derive(Clone, Debug)]
pub struct ConfigSection {
    table: TomlTable,
    errors: Rc<RefCell<Vec<ConfigError>>>,
    /// The full keys and flags whose values errors omit.
    secret_keys: Rc<RefCell<Vec<String>>>,
    pub(super) flags: Rc<SettingFlags>,
    pub(super) may_read_files: bool,
    /// The key path of this table, with a trailing dot unless empty.
    prefix: String,
    /// The table's line, if it is in the file.
    line: Option<usize>,
}

impl ConfigSection {
    pub(super) fn root(table: TomlTable) -> Self {
        let (errors, secret_keys, flags, prefix) = Default::default();
        Self { table, errors, secret_keys, flags, may_read_files: true, prefix, line: None }
    }

    /// Whether the files that settings refer to may be read.
    pub fn may_read_files(&self) -> bool {
        self.may_read_files
    }

    /// Whether `key` is present. Does not mark it as known.
    pub fn has(&self, key: &str) -> bool {
        self.table.borrow().entries.contains_key(key)
    }

    /// The value of `key`, if it is present and valid.
    pub fn optional<T: ConfigValue>(&self, key: &str) -> Option<T> {
        self.with_node(key, |node| self.parse(&self.full_key(key), node)).flatten()
    }

    /// The value of `key`, or `default` if it is absent.
    pub fn or<T: ConfigValue>(&self, key: &str, default: T) -> T {
        self.optional(key).unwrap_or(default)
    }

    /// The value of `key`. Records an error if it is absent.
    pub fn required<T: ConfigValue>(&self, key: &str) -> Option<T> {
        if !self.has(key) {
            self.mark_known(key);
            self.reject(key, "required, but missing");
            return None;
        }
        self.optional(key)
    }

    /// The flag if given, otherwise the value of `key`. The key is validated either way.
    pub fn merged<T: ConfigValue>(&self, key: &str) -> Option<T> {
        self.flag(key).or(self.optional(key))
    }

    /// The values of an array. A single value counts as an array of one, and an absent key as
    /// empty. Each invalid item is a separate error.
    pub fn list<T: ConfigValue>(&self, key: &str) -> Vec<T> {
        let read = self.with_node(key, |node| match &node.value {
            TomlValue::List(items) => self.items(key, items, |name, item| self.parse(name, item)),
            _ => self.parse(&self.full_key(key), node).into_iter().collect(),
        });
        read.unwrap_or_default()
    }

    /// The flags if any were given, otherwise the array. The array is validated either way.
    pub fn merged_list<T: ConfigValue>(&self, key: &str) -> Vec<T> {
        let flags = self.flags(key);
        let written = self.list(key);
        if flags.is_empty() { written } else { flags }
    }

    /// Omits the value from all errors of `key`, its items and its flag, including earlier ones.
    pub fn mark_secret(&self, key: &str) {
        self.secret_keys.borrow_mut().extend(self.error_keys(key));
    }

    /// The value of `key` as a secret, which errors never show.
    pub fn secret<T>(&self, key: &str) -> Option<Secret<T>>
    where
        T: FromStr + 'static,
    {
        self.mark_secret(key);
        self.optional(key)
    }

    /// The table `key`. Empty if absent.
    pub fn table(&self, key: &str) -> Self {
        let read = self.with_node(key, |node| match &node.value {
            TomlValue::Table(table) => Some(self.sub(&self.full_key(key), table, node.line)),
            _ => {
                self.record_invalid(
                    &self.full_key(key),
                    node,
                    &format!("expected a table [{}]", self.full_key(key)),
                );
                None
            }
        });
        read.flatten().unwrap_or_else(|| self.sub(&self.full_key(key), &TomlTable::default(), None))
    }

    /// The tables of the array `[[key]]`. Empty if absent.
    pub fn tables(&self, key: &str) -> Vec<Self> {
        let rule = || format!("expected an array of tables [[{}]]", self.full_key(key));
        let read = self.with_node(key, |node| match &node.value {
            TomlValue::List(items) => self.items(key, items, |name, item| match &item.value {
                TomlValue::Table(table) => Some(self.sub(name, table, item.line)),
                _ => {
                    self.record_invalid(name, item, &rule());
                    None
                }
            }),
            _ => {
                self.record_invalid(&self.full_key(key), node, &rule());
                Vec::new()
            }
        });
        read.unwrap_or_default()
    }

    /// The value of the flag for `key`, if it is given and valid.
    pub fn flag<T: ConfigValue>(&self, key: &str) -> Option<T> {
        self.flags(key).pop()
    }

    /// The values of the flag for `key`. Invalid ones are recorded as errors of `--KEY`.
    pub fn flags<T: ConfigValue>(&self, key: &str) -> Vec<T> {
        let parse = |given: &OsStr| {
            let given = given.to_string_lossy();
            let record = |error: T::Err| {
                let shown = Some(display_value(&given));
                self.record_error(format!("--{key}"), shown, syntax_problem::<T>(&error), None);
            };
            given.parse::<T>().map_err(record).ok()
        };
        self.raw_flags(key).into_iter().filter_map(parse).collect()
    }

    /// Whether the flag for `key` is given.
    pub fn has_flag(&self, key: &str) -> bool {
        !self.raw_flags(key).is_empty()
    }

    pub(super) fn raw_flags(&self, key: &str) -> Vec<&OsStr> {
        self.flags.values(&self.full_key(key))
    }

    /// Whether an error was recorded for `key`, one of its items or its flag. Such a key should not
    /// also be reported as missing.
    pub fn is_rejected(&self, key: &str) -> bool {
        let keys = self.error_keys(key);
        self.errors.borrow().iter().any(|error| is_about(error, &keys))
    }

    /// Records a validation error, such as a value out of range or a conflict with another key.
    /// `key` may be absent from the file.
    pub fn reject(&self, key: &str, problem: impl Into<String>) {
        match self.table.borrow().entries.get(key) {
            Some(node) => self.record_invalid(&self.full_key(key), node, &problem.into()),
            None => self.record_error(self.full_key(key), None, problem.into(), self.line),
        }
    }

    /// Overrides the value of `key`. Use `TABLE.KEY` for nested keys.
    pub(super) fn set(&self, key: &str, value: &str) {
        // line 0 means not from the file
        let node = |body| TomlNode { line: 0, excerpt: display_value(value), value: body };
        let mut keys = self.table.borrow_mut();
        let Some((table, rest)) = key.split_once('.') else {
            keys.entries.insert(key.to_owned(), node(TomlValue::Scalar(value.to_owned())));
            return;
        };
        let entry = keys.entries.entry(table.to_owned());
        let entry = entry.or_insert_with(|| node(TomlValue::Table(TomlTable::default())));
        // a value that is not a table is reported when it is read
        if let TomlValue::Table(table) = &entry.value {
            Self::root(table.clone()).set(rest, value);
        }
    }

    pub(super) fn take_errors(&self) -> Vec<ConfigError> {
        let mut errors = self.errors.take();
        for error in &mut errors {
            if is_about(error, &self.secret_keys.borrow()) {
                error.value = None;
            }
            for text in [&mut error.key, &mut error.problem].into_iter().chain(&mut error.value) {
                *text = mask_tokens(text);
            }
        }
        errors
    }

    /// Records an error for every key that was never read, recursively.
    pub(super) fn report_unknown(&self) {
        let keys = self.table.borrow();
        for (key, node) in &keys.entries {
            if keys.known.contains(key) {
                self.report_below(key, node);
            } else {
                self.record_error(
                    self.full_key(key),
                    None,
                    unknown_key_message(key, &keys),
                    Some(node.line),
                );
            }
        }
    }

    fn report_below(&self, key: &str, node: &TomlNode) {
        match &node.value {
            TomlValue::Scalar(_) => {}
            TomlValue::Table(table) => {
                let read = table.borrow().read;
                if read {
                    self.sub(&self.full_key(key), table, node.line).report_unknown();
                }
            }
            TomlValue::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.report_below(&format!("{key}[{index}]"), item);
                }
            }
        }
    }

    fn sub(&self, name: &str, table: &TomlTable, line: impl Into<Option<usize>>) -> Self {
        table.borrow_mut().read = true;
        Self { table: table.clone(), prefix: format!("{name}."), line: line.into(), ..self.clone() }
    }

    fn full_key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    /// The names under which errors of `key` are recorded.
    fn error_keys(&self, key: &str) -> [String; 2] {
        [self.full_key(key), format!("--{key}")]
    }

    fn mark_known(&self, key: &str) {
        self.table.borrow_mut().known.insert(key.to_owned());
    }

    fn with_node<R>(&self, key: &str, read: impl FnOnce(&TomlNode) -> R) -> Option<R> {
        self.mark_known(key);
        self.table.borrow().entries.get(key).map(read)
    }

    fn items<T>(
        &self,
        key: &str,
        items: &[TomlNode],
        read: impl Fn(&str, &TomlNode) -> Option<T>,
    ) -> Vec<T> {
        let read = |(index, item)| read(&format!("{}[{index}]", self.full_key(key)), item);
        items.iter().enumerate().filter_map(read).collect()
    }

    fn parse<T: ConfigValue>(&self, name: &str, node: &TomlNode) -> Option<T> {
        let TomlValue::Scalar(text) = &node.value else {
            self.record_invalid(
                name,
                node,
                &format!("expected a single value, not {}", node.value.describe()),
            );
            return None;
        };
        let record = |error: T::Err| self.record_invalid(name, node, &syntax_problem::<T>(&error));
        text.parse::<T>().map_err(record).ok()
    }

    fn record_invalid(&self, name: &str, node: &TomlNode, problem: &str) {
        self.record_error(
            name.to_owned(),
            Some(node.excerpt.clone()),
            problem.to_owned(),
            Some(node.line),
        );
    }

    fn record_error(
        &self,
        key: String,
        value: Option<String>,
        problem: String,
        line: Option<usize>,
    ) {
        let line = line.filter(|line| *line > 0);
        self.errors.borrow_mut().push(ConfigError { key, value, problem, line });
    }
}

/// Whether `error` belongs to one of `keys`, or to one of their items.
fn is_about(error: &ConfigError, keys: &[String]) -> bool {
    let mut suffixes = keys.iter().filter_map(|key| error.key.strip_prefix(key.as_str()));
    suffixes.any(|suffix| suffix.is_empty() || suffix.starts_with('['))
}

fn syntax_problem<T: ConfigValue>(error: &T::Err) -> String {
    type_hint::<T>().map_or_else(|| error.to_string(), str::to_owned)
}

/// Quotes and truncates a command line value for display.
fn display_value(given: &str) -> String {
    truncate(format!("{given:?}"))
}

fn unknown_key_message(key: &str, keys: &TomlKeys) -> String {
    let unused = keys.known.iter().filter(|known| !keys.entries.contains_key(*known));
    match closest_key(key, unused.map(String::as_str)) {
        Some(meant) => format!("unknown key, did you mean {meant:?}?"),
        None if keys.known.is_empty() => "unknown key".to_owned(),
        None => {
            let known: Vec<&str> = keys.known.iter().map(String::as_str).collect();
            format!("unknown key, valid keys are {}", known.join(", "))
        }
    }
}
