//! `causeway backup` and `restore`: the registry of a cluster as one file.

use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::failure::CliError;
use crate::output::{self, instant};
use anyhow::{Context, Result};
use causeway_gateway::admin::pluralize;
use causeway_gateway::restore::{RestoreError, restore};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The largest backup that is read, in bytes.
const MAX_BACKUP_BYTES: u64 = 4 << 30;

const BACKUP_HELP: &str = "\
The file holds all that operators have asked for: services, exports, links, tokens, revocations, and the certificate authority with \
its key sealed. It does not hold the key that opens that seal: keep seal.key of a signing gateway's data directory apart from \
it, for `causeway restore` needs both.

Examples:
  causeway backup -o iad.backup
  causeway backup --context iad > iad.backup";

/// Write the registry of a cluster to a file
#[derive(Debug, clap::Args)]
#[command(after_help = BACKUP_HELP)]
pub(crate) struct BackupArgs {
    /// The file, made with mode 0600 and replaced if it is there; standard output unless given
    #[arg(long = "file", short = 'o', value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    target: ClusterArgs,
}

impl BackupArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let api = AdminClient::for_target(&self.target)?;
        let mut response = api.send_raw(&AdminRequest::get("/v1/backup"))?;
        let mut bytes = Vec::new();
        response
            .body_mut()
            .as_reader()
            .take(MAX_BACKUP_BYTES)
            .read_to_end(&mut bytes)
            .context("reading the backup")?;
        match &self.file {
            Some(path) => {
                write_atomically(path, &bytes).with_context(|| format!("cannot write {}", path.display()))?;
                output::note(&format!(
                    "# {} bytes in {}; keep seal.key of a signing gateway apart from it",
                    bytes.len(),
                    path.display()
                ));
                Ok(())
            }
            None => Ok(std::io::stdout().write_all(&bytes)?),
        }
    }
}

/// Replaces the file as a whole: one that was cut short would be found out only when it is needed.
fn write_atomically(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{}.partial", std::process::id()));
    let partial = PathBuf::from(name);
    // a new file: one that is there may be readable by others, or lead elsewhere
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let renamed = written.and_then(|()| std::fs::rename(&partial, path));
    if renamed.is_err() {
        // what failed is reported; a part of a backup is of no use
        let _ = std::fs::remove_file(&partial);
    }
    renamed
}

const RESTORE_HELP: &str = "\
For a cluster that has lost its gateways, or their disks. It makes the data directory of a new gateway; start it with `causeway \
gateway --cluster NAME --data-dir DIR ...`, and let others join it with new tokens. The old gateways are removed for good: stop those \
that still run, for theirs is another registry. What was changed after the backup was taken is lost; sidecars and linked \
clusters go on, because certificates, keys and ids are the same.

Examples:
  causeway restore iad.backup --data-dir /srv/iad --seal-key-file seal.key";

/// Make a new gateway's data directory from a backup
#[derive(Debug, clap::Args)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct RestoreArgs {
    /// The backup
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The new gateway's data directory, which is empty or does not exist
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// seal.key of a signing gateway of that cluster
    #[arg(long, value_name = "FILE")]
    seal_key_file: PathBuf,
}

impl RestoreArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let file = std::fs::File::open(&self.file)
            .with_context(|| format!("cannot read {}", self.file.display()))?;
        let mut bytes = Vec::new();
        file.take(MAX_BACKUP_BYTES)
            .read_to_end(&mut bytes)
            .with_context(|| format!("cannot read {}", self.file.display()))?;
        let restored = restore(&bytes, &self.file, &self.data_dir, &self.seal_key_file)
            .map_err(|error| failure(&error))?;
        output::print(&format!(
            "cluster {} is restored in {} as of {} (revision {}); the new gateway is {}, and replaces {}",
            restored.cluster,
            self.data_dir.display(),
            instant(restored.created_at),
            restored.revision,
            restored.node,
            pluralize(restored.removed.len(), "older gateway"),
        ))?;
        output::note(&format!(
            "# start it: causeway gateway --cluster {} --data-dir {} --region REGION --zone ZONE --listen IP:7443 --admin IP:7444",
            restored.cluster,
            self.data_dir.display()
        ));
        Ok(())
    }
}

fn failure(error: &RestoreError) -> CliError {
    CliError::new(error.reason(), error.to_string())
}
