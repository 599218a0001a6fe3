//! Errors of the state directory.

use causeway_runtime::{DiskError, LockError};
use std::path::PathBuf;

/// Why the state directory is unusable.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StateDirError {
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory could not be locked.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// A file is corrupt.
    #[error(
        "{} is damaged: {cause}; delete it and start with a token from `causeway token create`",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        cause: String,
    },
    /// A file has the format of another release.
    #[error(
        "{} has format {format}, but this release reads format 1; run the release that wrote it, \
         or delete the file and start with a token from `causeway token create`",
        path.display()
    )]
    UnsupportedFormat {
        /// The file.
        path: PathBuf,
        /// Its format version.
        format: u32,
    },
    /// The state could not be serialized.
    #[error("cannot encode the state for {}: {cause}", path.display())]
    Encode {
        /// The file.
        path: PathBuf,
        /// The encoder's error.
        cause: String,
    },
}

impl StateDirError {
    /// The stable word for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Disk(error) => error.reason(),
            Self::Lock(error) => error.reason(),
            Self::Damaged { .. } => "state-damaged",
            Self::UnsupportedFormat { .. } => "state-format",
            Self::Encode { .. } => "state-encode",
        }
    }
}
