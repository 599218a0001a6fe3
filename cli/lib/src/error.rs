//! The error type shown to operators: what failed, why, and what to try.

use causeway_model::{MaybeKnown, ReasonCode};
use clap::error::ErrorKind;

/// A command failure. `Display` shows only the message, and the error report adds the rest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct CliError {
    /// Stable identifier, the same as in logs and API responses.
    pub(crate) reason: MaybeKnown<ReasonCode>,
    /// What failed, with the relevant name and value.
    pub(crate) message: String,
    /// Known causes.
    pub(crate) causes: Vec<String>,
    /// Suggested fixes, best first.
    pub(crate) fixes: Vec<String>,
}

impl CliError {
    /// Creates an error without causes or fixes.
    pub(crate) fn new(
        reason: impl Into<MaybeKnown<ReasonCode>>,
        message: impl Into<String>,
    ) -> Self {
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

    /// Adds several causes.
    pub(crate) fn causes(self, causes: impl IntoIterator<Item: Into<String>>) -> Self {
        causes.into_iter().fold(self, Self::cause)
    }

    /// Adds a suggested fix.
    pub(crate) fn fix(mut self, fix: impl Into<String>) -> Self {
        self.fixes.push(fix.into());
        self
    }
}

/// A usage error for flag combinations that clap cannot check.
pub(crate) fn usage_error(message: impl std::fmt::Display) -> anyhow::Error {
    clap::Command::new("causeway").error(ErrorKind::ArgumentConflict, message).into()
}

/// Adds `cause` to any error.
pub(crate) fn add_cause(error: anyhow::Error, cause: impl Into<String>) -> anyhow::Error {
    match error.downcast::<CliError>() {
        Ok(failure) => failure.cause(cause).into(),
        Err(other) => other.context(cause.into()),
    }
}

/// Whether a command that keeps running should try again after `error`.
pub(crate) fn is_temporary(error: &anyhow::Error) -> bool {
    const PERMANENT_REASONS: [ReasonCode; 4] = [
        ReasonCode::Unauthorized,
        ReasonCode::RoleTooLow,
        ReasonCode::InvalidRequest,
        ReasonCode::NoSuchPath,
    ];
    error
        .downcast_ref::<CliError>()
        .is_none_or(|failure| !failure.reason.is_any_of(&PERMANENT_REASONS))
}

/// The error for `what` on a system other than Linux.
pub(crate) fn linux_only(what: &str) -> anyhow::Error {
    CliError::new("linux-only", format!("{what} only runs on Linux"))
        .cause(format!("the build for {} has no gateway and no sidecar", std::env::consts::OS))
        .fix("run it on a Linux host, or in the container image")
        .into()
}
