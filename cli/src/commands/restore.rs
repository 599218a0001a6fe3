//! `causeway restore`: creates a gateway's data directory from a backup.

use super::backup::{MAX_BACKUP_BYTES, read_backup};
use crate::error::CliError;
use crate::output::{self, instant};
use anyhow::{Context, Result};
use causeway_api::text::pluralize;
use causeway_gateway::restore::restore;
use std::path::PathBuf;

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
pub(crate) struct Args {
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

impl Args {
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
        output::note("# add the --defaults that the cluster had, or it switches to 0.2");
        Ok(())
    }
}
