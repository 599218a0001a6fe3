//! Opens a configuration file and reports its errors after all keys have been read.

use super::errors::{ConfigError, ConfigErrors};
use super::flags::SettingFlags;
use super::section::ConfigSection;
use super::tree::{self, TomlTable};
use crate::files;
use std::ops::Deref;
use std::path::{Path, PathBuf};

/// Maximum size of a configuration file, in bytes.
pub const MAX_FILE_SIZE: u64 = 1 << 20;

/// A configuration being read. Dereferences to the root [`ConfigSection`]. Call
/// [`ConfigReader::finish`] or [`ConfigReader::build`] to get the errors.
#[derive(Debug)]
#[must_use = "errors are reported only by finish() or build()"]
pub struct ConfigReader {
    path: PathBuf,
    root: ConfigSection,
}

impl ConfigReader {
    /// Parses `text`. `path` is used in messages.
    ///
    /// # Errors
    /// All TOML syntax errors.
    pub fn parse(path: impl Into<PathBuf>, text: &str) -> Result<Self, ConfigErrors> {
        let path = path.into();
        match tree::parse(text) {
            Ok(table) => Ok(Self { path, root: ConfigSection::root(table) }),
            Err(errors) => Err(ConfigErrors { path, errors }),
        }
    }

    /// Reads the file at `path`, up to [`MAX_FILE_SIZE`] bytes. Without a path, only flags and
    /// defaults apply.
    ///
    /// # Errors
    /// The file is unreadable, or is not valid UTF-8 or TOML.
    pub fn open(path: Option<&Path>) -> Result<Self, ConfigErrors> {
        let Some(path) = path else { return Ok(Self::empty()) };
        let whole = |problem: String| ConfigErrors {
            path: path.to_owned(),
            errors: vec![ConfigError { key: String::new(), value: None, problem, line: None }],
        };
        let bytes = files::read_limited(path, MAX_FILE_SIZE)
            .map_err(|error| whole(error.without_path()))?;
        let text =
            String::from_utf8(bytes).map_err(|error| whole(format!("not UTF-8: {error}")))?;
        Self::parse(path, &text)
    }

    /// A configuration without a file.
    pub fn empty() -> Self {
        Self { path: PathBuf::new(), root: ConfigSection::root(TomlTable::default()) }
    }

    /// Overrides `key` with a value from a flag. Use `TABLE.KEY` for nested keys. Call it before
    /// reading any key.
    pub fn set(&self, key: &str, value: &str) {
        self.root.set(key, value);
    }

    /// Adds flags, which take precedence over the file. Unlike with [`Self::set`], the values in
    /// the file are still validated.
    pub fn with_flags(mut self, flags: SettingFlags) -> Self {
        self.root.flags = flags.into();
        self
    }

    /// Leaves the files that settings refer to unread and unchecked.
    pub fn without_files(mut self) -> Self {
        self.root.may_read_files = false;
        self
    }

    /// The root section.
    pub fn root(&self) -> &ConfigSection {
        &self.root
    }

    /// Finishes reading. Keys that were never read are reported as unknown.
    ///
    /// # Errors
    /// All errors, in line order.
    pub fn finish(self) -> Result<(), ConfigErrors> {
        self.root.report_unknown();
        let mut errors = self.root.take_errors();
        if errors.is_empty() {
            return Ok(());
        }
        errors.sort_by_key(|error| error.line.unwrap_or(usize::MAX));
        // a key may be read twice
        errors.dedup();
        Err(ConfigErrors { path: self.path, errors })
    }

    /// Calls [`ConfigReader::finish`] and returns `value`. Pass `None` if a required key was
    /// missing, which has already been recorded as an error.
    ///
    /// # Errors
    /// All errors, in line order.
    pub fn build<T>(self, value: Option<T>) -> Result<T, ConfigErrors> {
        let path = self.path.clone();
        self.finish()?;
        value.ok_or_else(|| {
            let problem =
                "the configuration is incomplete, but no missing key was reported".to_owned();
            ConfigErrors {
                path,
                errors: vec![ConfigError { key: String::new(), value: None, problem, line: None }],
            }
        })
    }
}

impl Deref for ConfigReader {
    type Target = ConfigSection;

    fn deref(&self) -> &ConfigSection {
        &self.root
    }
}
