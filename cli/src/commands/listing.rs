//! What the verbs that list everything of one kind have in common: their flags, the request and the answer.

use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::OutputArgs;
use anyhow::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The flags of a verb that lists.
#[derive(Debug, clap::Args)]
pub(crate) struct ListingArgs {
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl ListingArgs {
    /// Asks for what is at `path` and writes it down; `table` is its form for people.
    pub(super) fn show<T>(&self, path: &str, table: impl FnOnce(&[T]) -> String) -> Result<()>
    where
        T: Serialize + DeserializeOwned,
    {
        let all: Vec<T> = AdminClient::for_target(&self.target)?.get(path)?;
        self.output.show(&all, |all| table(all))
    }
}
