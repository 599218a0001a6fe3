//! `causeway gateways recover`: recovers a cluster that has permanently lost quorum.

use crate::error::CliError;
use crate::output;
use anyhow::Result;
use causeway_api::text::pluralize;
use causeway_gateway::restore::recover;
use std::path::PathBuf;

/// Rebuild the cluster from one stopped gateway after a majority of the registry's voters is
/// permanently lost
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Use this when the registry has \"no quorum\" and cannot regain it, because too \
        many voters were lost along with their disks. If they can be restarted, do that instead: \
        it loses nothing.\n\n1. Stop all gateways of the cluster. One that keeps running has a \
        separate registry, and changes made there are lost.\n\n2. Run this on the host of the \
        gateway with the highest revision (see `causeway check --data-dir DIR`), as the gateway's \
        user. Changes that only the lost gateways had are lost.\n\n3. Start that gateway as \
        before. It has a new node id; services, exports, links, tokens and certificates are \
        unchanged.\n\n4. Start each other gateway with an empty --data-dir and a new token \
        (`causeway token create --role gateway`). Their old nodes are removed from the cluster.\n\n\
        The replaced files are kept in the data directory, under `replaced-NODE`.\n\nExamples:\n  \
        causeway gateways recover --data-dir /var/lib/causeway --yes"
)]
pub(super) struct RecoverArgs {
    /// The data directory of the stopped gateway
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The cluster's seal key file, if the gateway is configured with one [default: seal.key in the
    /// data directory]
    #[arg(long, value_name = "FILE")]
    seal_key_file: Option<PathBuf>,
    /// Confirm that the other gateways are stopped and may be removed from the cluster
    #[arg(long, required = true)]
    yes: bool,
}

impl RecoverArgs {
    pub(super) fn run(&self) -> Result<()> {
        let done = recover(&self.data_dir, self.seal_key_file.as_deref())
            .map_err(|error| CliError::new(error.reason(), error.to_string()))?;
        let restored = done.restored;
        let dir = self.data_dir.display();
        output::print(&format!(
            "cluster {} is recovered in {dir} up to revision {}; the gateway is now {} and \
             replaces {}",
            restored.cluster,
            restored.revision,
            restored.node,
            pluralize(restored.removed.len(), "older gateway"),
        ))?;
        output::note(&format!(
            "# start it with the same command as before; join each other gateway with an empty \
             --data-dir and a new token\n# the replaced files are in {}",
            done.kept.display()
        ));
        Ok(())
    }
}
