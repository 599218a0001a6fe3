//! Disk errors with hints for operators.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// A failed disk operation. The message includes the OS error, so `source()` returns `None`.
#[derive(Debug)]
pub struct DiskError {
    /// The operation, such as "write" or "create directory".
    pub op: &'static str,
    /// The affected path.
    pub path: PathBuf,
    /// The OS error.
    pub source: io::Error,
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {} {}: {}{}", self.op, self.path.display(), self.source, self.hint())
    }
}

impl std::error::Error for DiskError {}

impl DiskError {
    /// Creates an error for `op` ("write", "create directory", ...) on `path`.
    pub fn new(op: &'static str, path: impl AsRef<Path>, source: io::Error) -> Self {
        Self { op, path: path.as_ref().to_owned(), source }
    }

    /// Formats the error without the path, for messages that already start with it.
    pub(crate) fn without_path(&self) -> String {
        format!("cannot {} it: {}{}", self.op, self.source, self.hint())
    }

    fn hint(&self) -> String {
        match self.source.kind() {
            // do not suggest creating a directory for a read
            ErrorKind::NotFound if self.op.starts_with("read") => "; check the path".to_owned(),
            _ => hint(&self.source),
        }
    }

    /// The stable reason code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self.source.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "disk_full",
            ErrorKind::PermissionDenied => "disk_denied",
            ErrorKind::ReadOnlyFilesystem => "disk_read_only",
            ErrorKind::NotFound => "disk_missing",
            _ => "disk_error",
        }
    }
}

fn hint(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::StorageFull => {
            "; free up space on that file system or choose another directory".to_owned()
        }
        ErrorKind::QuotaExceeded => {
            "; raise the user's quota or choose another directory".to_owned()
        }
        ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid();
            format!(
                "; check the owner and mode of the path and its parent directories (this process \
                 runs as uid {user})"
            )
        }
        ErrorKind::ReadOnlyFilesystem => {
            "; it is mounted read-only (after a disk error, or by the container): choose a \
             writable directory"
                .to_owned()
        }
        ErrorKind::NotFound => "; check the path, or create its directory".to_owned(),
        ErrorKind::AlreadyExists => {
            "; it is a file, but a directory is needed: choose another path".to_owned()
        }
        ErrorKind::NotADirectory => "; a component of the path is a file".to_owned(),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;

    #[test]
    fn operator_errors_have_a_reason_and_a_hint() {
        let cases = [
            (Errno::NOSPC, "disk_full", "free up space"),
            (Errno::DQUOT, "disk_full", "quota"),
            (Errno::ACCESS, "disk_denied", "runs as uid"),
            (Errno::ROFS, "disk_read_only", "read-only"),
            (Errno::NOENT, "disk_missing", "check the path"),
            (Errno::EXIST, "disk_error", "choose another path"),
            (Errno::IO, "disk_error", "Input/output error"),
        ];
        for (errno, reason, hint) in cases {
            let error = DiskError::new("write", "/data/key", errno.into());
            assert_eq!(error.reason(), reason);
            let said = error.to_string();
            assert!(said.starts_with("cannot write /data/key: ") && said.contains(hint), "{said}");
        }
    }

    #[test]
    fn an_unreadable_file_is_reported_once_without_advice_to_create_a_directory() {
        let error = DiskError::new("read", "/nope", Errno::NOENT.into());
        let said = "cannot read /nope: No such file or directory (os error 2); check the path";
        assert_eq!(error.to_string(), said);
        assert!(std::error::Error::source(&error).is_none());
    }
}
