//! `causeway restore`: creates a gateway's data directory from a backup, or rehearses that.

use super::backup::{MAX_BACKUP_BYTES, read_backup};
use crate::error::CliError;
use crate::output::{self, instant};
use anyhow::{Context, Result};
use causeway_api::text::{join_limited, pluralize};
use causeway_gateway::restore::{BackupContents, RestoreError, rehearse, restore};
use std::path::{Path, PathBuf};

const RESTORE_HELP: &str = "Use this when a cluster has lost its gateways or their disks. It \
    creates the data directory for a new gateway. Start that gateway with `causeway gateway \
    --cluster NAME --data-dir DIR ...`, then join others with new tokens. The old gateways are \
    permanently removed: stop any that still run, because they have a separate registry. Changes \
    made after the backup are lost. Sidecars and linked clusters keep working, because \
    certificates, keys and ids are unchanged.\n\nExamples:\n  causeway restore iad.backup \
    --dry-run --seal-key-file seal.key\n  causeway restore iad.backup --data-dir /srv/iad \
    --seal-key-file seal.key";
/// Maximum number of names in one line.
const MAX_LISTED: usize = 50;

/// Create a new gateway's data directory from a backup
#[derive(Debug, clap::Args)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct Args {
    /// The backup file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The new gateway's data directory; must be empty or not exist
    #[arg(long, value_name = "DIR", required_unless_present = "dry_run")]
    data_dir: Option<PathBuf>,
    /// The seal.key file from a signing gateway of that cluster
    #[arg(long, value_name = "FILE")]
    seal_key_file: PathBuf,
    /// Only check the backup and the key; write nothing and contact nobody
    #[arg(long)]
    dry_run: bool,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let bytes = std::fs::File::open(&self.file)
            .and_then(|file| read_backup(file, MAX_BACKUP_BYTES))
            .with_context(|| format!("cannot read {}", self.file.display()))?;
        match &self.data_dir {
            Some(data_dir) if !self.dry_run => self.restore(&bytes, data_dir),
            _ => self.rehearse(&bytes),
        }
    }

    fn rehearse(&self, bytes: &[u8]) -> Result<()> {
        let found =
            rehearse(bytes, &self.file, &self.seal_key_file).map_err(|error| failure(&error))?;
        output::print(&format!(
            "cluster {} can be restored as of {} (revision {}, release {})",
            found.cluster,
            instant(found.created_at),
            found.revision,
            found.release,
        ))?;
        output::print(&describe(&found.contents))?;
        if found.is_ca_expired {
            output::warn(
                "its certificate authority has expired: a restored gateway needs current CA files \
                 under the same root",
            );
        }
        Ok(())
    }

    fn restore(&self, bytes: &[u8], data_dir: &Path) -> Result<()> {
        let restored = restore(bytes, &self.file, data_dir, &self.seal_key_file)
            .map_err(|error| failure(&error))?;
        output::print(&format!(
            "cluster {} is restored in {} as of {} (revision {}); the new gateway is {} and \
             replaces {}",
            restored.cluster,
            data_dir.display(),
            instant(restored.created_at),
            restored.revision,
            restored.node,
            pluralize(restored.removed.len(), "older gateway"),
        ))?;
        output::note(&describe(&restored.contents));
        output::note(&format!(
            "# start it: causeway gateway --cluster {} --data-dir {} --region REGION --zone ZONE \
             --listen IP:7443 --admin IP:7444 --defaults {}",
            restored.cluster,
            data_dir.display(),
            restored.contents.defaults
        ));
        output::note(
            "# later changes are lost, also revocations: then run `causeway diagnose`, and revoke \
             again what you had revoked",
        );
        Ok(())
    }
}

fn failure(error: &RestoreError) -> CliError {
    CliError::new(error.reason(), error.to_string())
}

fn describe(contents: &BackupContents) -> String {
    let list = |names: &[String]| match names {
        [] => "none".to_owned(),
        names => join_limited(names.iter().cloned(), MAX_LISTED, ", "),
    };
    format!(
        "services: {}; access policies: {}; routes: {}\nlinks: {}\npersonal credentials that \
         work: {}\njoin tokens that work: {}",
        contents.services,
        contents.access_policies,
        contents.routes,
        list(&contents.links),
        list(&contents.secrets.credentials),
        list(&contents.secrets.tokens),
    )
}
