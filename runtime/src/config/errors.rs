//! Configuration errors and their formatting.

use std::fmt;
use std::path::PathBuf;

/// All errors in a configuration, in line order.
///
/// Each is displayed on its own line as `FILE:LINE: KEY = VALUE: PROBLEM`. The value is omitted if
/// the problem quotes it, and the file is omitted for flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors {
    /// The file, or an empty path if only flags were used.
    pub path: PathBuf,
    /// The errors, at least one.
    pub errors: Vec<ConfigError>,
}

/// One configuration error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The full key (`limits.streams`) or the flag (`--listen`). Empty for an error in the file as
    /// a whole.
    pub key: String,
    /// The value as written, truncated to 60 characters. `None` if it is missing or secret, or if
    /// the key is unknown and could be a misspelled secret.
    pub value: Option<String>,
    /// What is wrong and how to fix it.
    pub problem: String,
    /// The line number, starting at 1. `None` if there is no line to point to.
    pub line: Option<usize>,
}

impl ConfigErrors {
    /// The stable reason code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        "config"
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.key.as_str(), &self.value) {
            ("", _) => {}
            (key, None) => write!(f, "{key}: ")?,
            // most of our own parse errors already quote the value
            (key, Some(value)) if value.starts_with('"') && self.problem.contains(value) => {
                write!(f, "{key}: ")?;
            }
            (key, Some(value)) if key.starts_with('-') => write!(f, "{key} {value}: ")?,
            (key, Some(value)) => write!(f, "{key} = {value}: ")?,
        }
        f.write_str(&self.problem)
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.errors.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            let elsewhere = self.path.as_os_str().is_empty() || error.key.starts_with('-');
            match (elsewhere, error.line) {
                (true, _) => write!(f, "configuration: {error}")?,
                (false, Some(line)) => write!(f, "{}:{line}: {error}", self.path.display())?,
                (false, None) => write!(f, "{}: {error}", self.path.display())?,
            }
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}
