//! `causeway backup`: saves a cluster's registry as one file.

use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::output;
use anyhow::{Context, Result};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Maximum size of a backup to read.
pub(super) const MAX_BACKUP_BYTES: u64 = 4 << 30;

const BACKUP_HELP: &str = "The backup contains the cluster's desired state: services, exports, \
    links, tokens, revocations, and the certificate authority with its key sealed. It does not \
    contain the seal key. Store seal.key from a signing gateway's data directory separately: \
    `causeway restore` needs both.\n\nExamples:\n  causeway backup -o iad.backup\n  causeway \
    backup --context iad > iad.backup";

/// Back up the cluster's registry to a file
#[derive(Debug, clap::Args)]
#[command(after_help = BACKUP_HELP)]
pub(crate) struct BackupArgs {
    /// Output file, created with mode 0600 and replaced if it exists [default: standard output]
    #[arg(long = "file", short = 'o', value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    target: ClusterArgs,
}

impl BackupArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let api = AdminClient::for_target(&self.target)?;
        let mut response = api.send_raw(&AdminRequest::get("/v1/backup"))?;
        let bytes = read_backup(response.body_mut().as_reader(), MAX_BACKUP_BYTES)
            .context("cannot read the backup")?;
        match &self.file {
            Some(path) => {
                // Atomic, because a truncated backup would only be noticed when it is needed.
                stage_file(path, &bytes)
                    .and_then(|file| Ok(file.persist(path)?))
                    .with_context(|| format!("cannot write {}", path.display()))?;
                output::note(&format!(
                    "# wrote {} bytes to {}; store seal.key of a signing gateway separately",
                    bytes.len(),
                    path.display()
                ));
                Ok(())
            }
            None => Ok(std::io::stdout().write_all(&bytes)?),
        }
    }
}

/// Reads all of `input`. Fails if it exceeds `limit` bytes, because a truncated backup is useless.
pub(super) fn read_backup(input: impl Read, limit: u64) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(std::io::Error::other(format!("it exceeds the limit of {limit} bytes")));
    }
    Ok(bytes)
}

/// Writes a private temporary file that can be renamed to `path`.
pub(super) fn stage_file(path: &Path, bytes: &[u8]) -> std::io::Result<NamedTempFile> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_over_the_limit_is_an_error_and_not_truncated() {
        assert_eq!(read_backup(&b"1234"[..], 4).unwrap(), b"1234");
        let error = read_backup(&b"12345"[..], 4).unwrap_err();
        assert_eq!(error.to_string(), "it exceeds the limit of 4 bytes");
    }
}
