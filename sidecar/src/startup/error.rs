//! Errors that prevent a sidecar from starting or running.

use crate::ingress::CertificateFileError;
use causeway_control::BootstrapError;
use causeway_dns::DnsError;
use causeway_identity::IdentityError;
use causeway_otlp::OtlpError;
use causeway_runtime::{BindError, DiskError, HandoverError, LockError, LogError, TaskFailure};
use causeway_transport::ConnectError;
use causeway_wire::join_token::TokenError;
use std::io;
use std::path::PathBuf;
use std::string::FromUtf8Error;
use tokio::task::JoinError;

/// Why a sidecar could not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum SidecarError {
    /// An operation of the system failed.
    #[error("{context}")]
    System {
        /// What could not be done.
        context: String,
        /// The system error.
        source: io::Error,
    },
    /// The token file is not text.
    #[error("{} is not UTF-8", path.display())]
    TokenEncoding {
        /// The file.
        path: PathBuf,
        /// The first invalid byte.
        source: FromUtf8Error,
    },
    /// The token file does not contain a join token.
    #[error("cannot use the token in {}", path.display())]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// Why the token is invalid.
        source: TokenError,
    },
    /// The configured join token is invalid.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// A certificate of an ingress cannot be loaded.
    #[error(transparent)]
    Certificate(#[from] CertificateFileError),
    /// Logging cannot be set up.
    #[error(transparent)]
    Logs(#[from] LogError),
    /// A file or directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The state directory cannot be locked.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// An address cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// A socket cannot be offered to the next process.
    #[error(transparent)]
    Handover(#[from] HandoverError),
    /// The telemetry server cannot use its socket.
    #[error(transparent)]
    Telemetry(#[from] io::Error),
    /// The OTLP export cannot be started.
    #[error(transparent)]
    Otlp(#[from] OtlpError),
    /// The DNS settings are invalid.
    #[error(transparent)]
    Dns(#[from] DnsError),
    /// The cluster cannot be joined.
    #[error(transparent)]
    Join(#[from] BootstrapError),
    /// The certificate cannot be used for TLS.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The QUIC endpoint cannot be created.
    #[error(transparent)]
    Endpoint(#[from] ConnectError),
    /// The data thread stopped.
    #[error(transparent)]
    DataThread(#[from] JoinError),
    /// A component failed permanently.
    #[error(transparent)]
    Task(#[from] TaskFailure),
}

/// Wraps a system error with what could not be done.
pub(super) fn system_error(context: impl Into<String>) -> impl FnOnce(io::Error) -> SidecarError {
    |source| SidecarError::System { context: context.into(), source }
}
