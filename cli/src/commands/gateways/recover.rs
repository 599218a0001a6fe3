//! `causeway gateways recover`: the way out when the majority of the voters is lost for good.

use crate::failure::CliError;
use crate::output;
use anyhow::Result;
use causeway_gateway::admin::pluralize;
use causeway_gateway::restore::recover;
use std::path::PathBuf;

/// Makes a stopped gateway the first one of its cluster anew, when the majority of the registry's voters is lost for good
#[derive(Debug, clap::Args)]
#[command(after_help = "\
For a registry that has \"no quorum\" and will not have one again: too many of the gateways that vote are gone with their disks. Where they \
can be started, start them instead: nothing is lost then.

  1. Stop all gateways of the cluster. One that goes on running has another registry: what is changed there is lost.
  2. Run this on the host of the gateway with the highest revision (`causeway check --data-dir DIR` shows it), as the user that the gateway runs as. \
What only the lost gateways had is lost.
  3. Start that gateway as before. Services, exports, links, tokens and certificates are the same; it has a new node id.
  4. Start each other gateway with an empty --data-dir and a new token (`causeway token create --role gateway`): the old ones are removed from \
the cluster.

The files that are replaced stay in the data directory, in a folder `replaced-NODE`.

Examples:
  causeway gateways recover --data-dir /var/lib/causeway --yes")]
pub(super) struct RecoverArgs {
    /// The data directory of the stopped gateway
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The file with the cluster's seal key, if the gateway is given one [default: seal.key in the data directory]
    #[arg(long, value_name = "FILE")]
    seal_key_file: Option<PathBuf>,
    /// The other gateways of the cluster are stopped, and may be removed from it
    #[arg(long, required = true)]
    yes: bool,
}

impl RecoverArgs {
    pub(super) fn run(&self) -> Result<()> {
        let done = recover(&self.data_dir, self.seal_key_file.as_deref())
            .map_err(|error| CliError::new(error.reason(), error.to_string()))?;
        let (restored, dir) = (done.restored, self.data_dir.display());
        output::print(&format!(
            "cluster {} is recovered in {dir} with everything up to revision {}; the gateway there is {} \
             now, and replaces {}",
            restored.cluster,
            restored.revision,
            restored.node,
            pluralize(restored.removed.len(), "older gateway"),
        ))?;
        output::note(&format!(
            "# start it with the same command as before; the others join again, each with an empty --data-dir and a new token\n\
             # the files that were replaced are in {}",
            done.kept.display()
        ));
        Ok(())
    }
}
