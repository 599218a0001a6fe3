//! `causeway backup` and `restore`: save and restore a cluster's registry as one file.

use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::error::CliError;
use crate::output::{self, instant};
use anyhow::{Context, Result};
use causeway_api::text::pluralize;
use causeway_gateway::restore::restore;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Maximum size of a backup to read.
const MAX_BACKUP_BYTES: u64 = 4 << 30;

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
                write_atomically(path, &bytes)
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
fn read_backup(input: impl Read, limit: u64) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(std::io::Error::other(format!("it exceeds the limit of {limit} bytes")));
    }
    Ok(bytes)
}

/// Replaces the file atomically. A truncated backup would only be noticed when it is needed.
fn write_atomically(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{}.partial", std::process::id()));
    let partial = PathBuf::from(name);
    // Always create a new file: an existing one may be readable by others, or a symlink.
    let mut file =
        std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let renamed = written.and_then(|()| std::fs::rename(&partial, path));
    if renamed.is_err() {
        // Best-effort cleanup. The original error is returned.
        let _ = std::fs::remove_file(&partial);
    }
    renamed
}

const RESTORE_HELP: &str = "Use this when a cluster has lost its gateways or their disks. It \
    creates the data directory for a new gateway. Start that gateway with `causeway gateway \
    --cluster NAME --data-dir DIR ...`, then join others with new tokens. The old gateways are \
    permanently removed: stop any that still run, because they have a separate registry. Changes \
    made after the backup are lost. Sidecars and linked clusters keep working, because \
    certificates, keys and ids are unchanged.\n\nExamples:\n  causeway restore iad.backup \
    --data-dir /srv/iad --seal-key-file seal.key";

/// Create a new gateway's data directory from a backup
#[derive(Debug, clap::Args)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct RestoreArgs {
    /// The backup file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The new gateway's data directory; must be empty or not exist
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The seal.key file from a signing gateway of that cluster
    #[arg(long, value_name = "FILE")]
    seal_key_file: PathBuf,
}

impl RestoreArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let bytes = std::fs::File::open(&self.file)
            .and_then(|file| read_backup(file, MAX_BACKUP_BYTES))
            .with_context(|| format!("cannot read {}", self.file.display()))?;
        let restored = restore(&bytes, &self.file, &self.data_dir, &self.seal_key_file)
            .map_err(|error| CliError::new(error.reason(), error.to_string()))?;
        output::print(&format!(
            "cluster {} is restored in {} as of {} (revision {}); the new gateway is {} and \
             replaces {}",
            restored.cluster,
            self.data_dir.display(),
            instant(restored.created_at),
            restored.revision,
            restored.node,
            pluralize(restored.removed.len(), "older gateway"),
        ))?;
        output::note(&format!(
            "# start it: causeway gateway --cluster {} --data-dir {} --region REGION --zone ZONE \
             --listen IP:7443 --admin IP:7444",
            restored.cluster,
            self.data_dir.display()
        ));
        Ok(())
    }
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
