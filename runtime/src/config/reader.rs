//! A whole configuration file: opening it, and the verdict once everything was read.

use super::errors::{ConfigError, ConfigErrors};
use super::section::ConfigSection;
use super::tree::{self, TomlTable};
use crate::files;
use std::ops::Deref;
use std::path::{Path, PathBuf};

/// The largest configuration file that is read, in bytes.
pub const MAX_FILE_SIZE: u64 = 1 << 20;

/// A configuration that is being read. It is a [`ConfigSection`] (the top of the file), and
/// [`ConfigReader::finish`] or [`ConfigReader::build`] says whether all was well.
#[derive(Debug)]
#[must_use = "mistakes are reported only by finish() or build()"]
pub struct ConfigReader {
    path: PathBuf,
    root: ConfigSection,
}

impl ConfigReader {
    /// Reads `text`; `path` is for messages.
    ///
    /// # Errors
    /// Every place where the text is not TOML.
    pub fn parse(path: impl Into<PathBuf>, text: &str) -> Result<Self, ConfigErrors> {
        let path = path.into();
        match tree::parse(text) {
            Ok(table) => Ok(Self { path, root: ConfigSection::root(table) }),
            Err(errors) => Err(ConfigErrors { path, errors }),
        }
    }

    /// Reads the file at `path`, of [`MAX_FILE_SIZE`] bytes at most; without one, everything comes
    /// from flags and defaults.
    ///
    /// # Errors
    /// The file cannot be read, is not UTF-8, or is not TOML.
    pub fn open(path: Option<&Path>) -> Result<Self, ConfigErrors> {
        let Some(path) = path else { return Ok(Self::empty()) };
        let whole = |problem: String| ConfigErrors {
            path: path.to_owned(),
            errors: vec![ConfigError { key: String::new(), value: None, problem, line: None }],
        };
        let bytes = files::read_limited(path, MAX_FILE_SIZE).map_err(|error| whole(error.without_path()))?;
        let text = String::from_utf8(bytes).map_err(|error| whole(format!("not UTF-8: {error}")))?;
        Self::parse(path, &text)
    }

    /// A configuration without a file.
    pub fn empty() -> Self {
        Self { path: PathBuf::new(), root: ConfigSection::root(TomlTable::default()) }
    }

    /// Gives `key` a value in place of the one that is written, as a flag says; the key of a table is `TABLE.KEY`. Call it before anything
    /// is read.
    pub fn set(&self, key: &str, value: &str) {
        self.root.set(key, value);
    }

    /// The keys that were asked for until now, those of tables as `TABLE.KEY` if the table is written.
    pub fn known_keys(&self) -> Vec<String> {
        self.root.known_keys()
    }

    /// The top of the file, to hand to functions that read sections.
    pub fn root(&self) -> &ConfigSection {
        &self.root
    }

    /// The verdict. Call it after everything was read: keys that nobody asked for are unknown.
    ///
    /// # Errors
    /// All mistakes, in the order of their lines.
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

    /// [`ConfigReader::finish`], and the value that was put together from what was read: `None`
    /// stands for "something that is required is missing", which has been reported by whoever
    /// looked for it.
    ///
    /// # Errors
    /// All mistakes, in the order of their lines.
    pub fn build<T>(self, value: Option<T>) -> Result<T, ConfigErrors> {
        let path = self.path.clone();
        self.finish()?;
        value.ok_or_else(|| {
            let problem = "it is incomplete, and nothing said what is missing".to_owned();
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
