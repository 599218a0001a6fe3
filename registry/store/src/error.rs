//! Database errors.

use causeway_model::{NodeId, ReasonCode};
use std::path::PathBuf;

const DAMAGED_ADVICE: &str = "check the disk, move the file away and join this gateway again or, \
    if it is the only voter, restore a backup";
const SYMLINK_ADVICE: &str =
    "is a symbolic link, which is not followed: find out who created it, and remove it";
const DISK_ADVICE: &str = "check the disk (space, permissions, health), then restart this gateway";
const MISSING_ADVICE: &str = "put the lost file back, or remove the gateway (run `causeway \
    gateways remove NODE` against another one) and join it again";
const NEWER_ADVICE: &str = "run the release that wrote it, or a later one";

/// Why the registry's database cannot be used. Messages name the file, the cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// An I/O operation failed.
    #[error("cannot {action} {}: {cause}; {DISK_ADVICE}", path.display())]
    Disk {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        cause: String,
    },
    /// The path is a symbolic link. Following it would let its creator overwrite any file of this
    /// user.
    #[error("{} {SYMLINK_ADVICE}", path.display())]
    Link {
        /// The link.
        path: PathBuf,
    },
    /// The file is corrupt.
    #[error("{} is damaged in its {what}: {cause}; {DAMAGED_ADVICE}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The corrupt part.
        what: String,
        /// What is wrong.
        cause: String,
    },
    /// Another process has the file open.
    #[error(
        "{} is in use by another process: stop the other gateway, or give this one its own \
         directory",
        path.display()
    )]
    Locked {
        /// The file.
        path: PathBuf,
    },
    /// The file does not exist.
    #[error("{} is missing: {MISSING_ADVICE}", path.display())]
    Missing {
        /// The expected path.
        path: PathBuf,
    },
    /// The file belongs to another node.
    #[error(
        "{} belongs to node {found}, but this is node {expected}: each gateway needs its own \
         directory",
        path.display()
    )]
    WrongNode {
        /// The file.
        path: PathBuf,
        /// The node it was created for.
        found: NodeId,
        /// This node.
        expected: NodeId,
    },
    /// The file was written by a later release.
    #[error(
        "{}: its {what} has version {found}, but this release supports up to {known}: \
         {NEWER_ADVICE}",
        path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// The affected part.
        what: String,
        /// Its version.
        found: u16,
        /// The newest version this release reads.
        known: u16,
    },
    /// The registry was shut down.
    #[error("{} is closed: the registry was shut down", path.display())]
    Closed {
        /// The file.
        path: PathBuf,
    },
    /// The Raft engine stopped unexpectedly.
    #[error(
        "the registry in {} stopped: {cause}; restart this gateway, and report a bug if it happens \
         again",
        path.display()
    )]
    Stopped {
        /// The file.
        path: PathBuf,
        /// The engine's error.
        cause: String,
    },
    /// A database already exists where a new one was to be created.
    #[error("{} already exists: restore into an empty directory", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// There is nothing to back up.
    #[error("this gateway has no registry yet: initialise a cluster with it, or join it to one")]
    NotInitialised,
    /// A setting is invalid.
    #[error("invalid registry settings: {cause}")]
    Config {
        /// Which setting, and why.
        cause: String,
    },
}

impl StoreError {
    /// The stable code for logs, metrics and responses.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Disk { .. } => ReasonCode::Disk,
            Self::Link { .. } => ReasonCode::Link,
            Self::Corrupt { .. } => ReasonCode::Corrupt,
            Self::Locked { .. } => ReasonCode::Locked,
            Self::Missing { .. } => ReasonCode::Missing,
            Self::WrongNode { .. } => ReasonCode::WrongNode,
            Self::Newer { .. } => ReasonCode::NewerFormat,
            Self::Closed { .. } => ReasonCode::Closed,
            Self::Stopped { .. } => ReasonCode::Stopped,
            Self::Exists { .. } => ReasonCode::Exists,
            Self::NotInitialised => ReasonCode::NotInitialised,
            Self::Config { .. } => ReasonCode::Config,
        }
    }

    /// The advice at the end of the message; empty if the error has no separate advice.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::Disk { .. } => DISK_ADVICE,
            Self::Corrupt { .. } => DAMAGED_ADVICE,
            Self::Missing { .. } => MISSING_ADVICE,
            Self::Newer { .. } => NEWER_ADVICE,
            _ => "",
        }
    }
}

impl From<StoreError> for std::io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}
