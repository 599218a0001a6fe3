//! Socket handover errors.

use std::io;
use std::path::PathBuf;

/// Why a handover failed.
#[derive(Debug, thiserror::Error)]
pub enum HandoverError {
    /// The running process refused the handover.
    #[error("the running process refused the handover: {why}")]
    Refused {
        /// Its reason.
        why: String,
    },
    /// The peer runs as another user.
    #[error(
        "the process at the other end of {} runs as uid {uid}, not as uid {own}: run both as the \
         same user",
        path.display()
    )]
    WrongUser {
        /// The socket's path.
        path: PathBuf,
        /// The peer's uid.
        uid: u32,
        /// This process's uid.
        own: u32,
    },
    /// The peer violated the protocol.
    #[error("invalid handover message: {0}; stop the other process, then start this one")]
    Malformed(String),
    /// Another process has taken over.
    #[error("another process has taken over the listeners: retry with that process")]
    AlreadyHandedOver,
    /// The peer did not respond in time.
    #[error("the running process did not respond: stop it, then start this one")]
    Timeout,
    /// An operation on the handover socket failed.
    #[error("cannot {op} {}: {source}", path.display())]
    Io {
        /// The operation.
        op: &'static str,
        /// The socket's path.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
}

impl HandoverError {
    /// The stable reason code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Refused { .. } => "handover_refused",
            Self::WrongUser { .. } => "handover_foreign",
            Self::Malformed(_) => "handover_malformed",
            Self::AlreadyHandedOver => "handover_over",
            Self::Timeout => "handover_timeout",
            Self::Io { .. } => "handover_io",
        }
    }
}
