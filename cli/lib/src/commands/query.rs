//! Flags and request handling shared by the commands that print a response.

use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::OutputArgs;
use anyhow::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Which cluster to ask, and how to print its response.
#[derive(Debug, clap::Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub(super) output: OutputArgs,
    #[command(flatten)]
    pub(super) target: ClusterArgs,
}

impl QueryArgs {
    /// A client for the selected cluster.
    pub(super) fn api(&self) -> Result<AdminClient> {
        AdminClient::for_target(&self.target)
    }

    /// Fetches the object or list at `path` and prints it. `table` renders the table format.
    pub(super) fn show<T>(&self, path: &str, table: impl FnOnce(&T) -> String) -> Result<()>
    where
        T: ToOwned<Owned: Serialize + DeserializeOwned> + ?Sized,
    {
        let found: T::Owned = self.api()?.get(path)?;
        self.output.show(&found, |found| table(std::borrow::Borrow::borrow(found)))
    }
}
