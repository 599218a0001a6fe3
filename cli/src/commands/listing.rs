//! Flags and request handling shared by simple list commands.

use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::OutputArgs;
use anyhow::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The flags of a list command.
#[derive(Debug, clap::Args)]
pub(crate) struct ListingArgs {
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl ListingArgs {
    /// Fetches the list at `path` and prints it. `table` renders the table format.
    pub(super) fn show<T>(&self, path: &str, table: impl FnOnce(&[T]) -> String) -> Result<()>
    where
        T: Serialize + DeserializeOwned,
    {
        let all: Vec<T> = AdminClient::for_target(&self.target)?.get(path)?;
        self.output.show(&all, |all| table(all))
    }
}
