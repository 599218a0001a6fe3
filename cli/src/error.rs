//! The error type shown to operators: what failed, why, and what to try.

use std::fmt;

/// A command failure. `Display` shows only the message, and the error report adds the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CliError {
    /// Stable identifier, the same as in logs and API responses.
    pub(crate) reason: String,
    /// What failed, with the relevant name and value.
    pub(crate) message: String,
    /// Known causes.
    pub(crate) causes: Vec<String>,
    /// Suggested fixes, best first.
    pub(crate) fixes: Vec<String>,
}

impl CliError {
    /// Creates an error without causes or fixes.
    pub(crate) fn new(reason: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            message: message.into(),
            causes: Vec::new(),
            fixes: Vec::new(),
        }
    }

    /// Adds a cause.
    pub(crate) fn cause(mut self, cause: impl Into<String>) -> Self {
        self.causes.push(cause.into());
        self
    }

    /// Adds a suggested fix.
    pub(crate) fn fix(mut self, fix: impl Into<String>) -> Self {
        self.fixes.push(fix.into());
        self
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CliError {}
