//! The `--prune` flag.

use causeway_api::ApplyRequest;

/// Selects the namespaces whose other documents are deleted.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct PruneArgs {
    /// Delete the access policies, egress policies, routes and exports that are not in the files,
    /// in these namespaces or in '*' [default: the namespaces of the documents]
    #[arg(
        long, value_name = "NAMESPACES", num_args = 0..=1, require_equals = true,
        value_delimiter = ','
    )]
    prune: Option<Vec<String>>,
}

impl PruneArgs {
    /// The value for [`ApplyRequest::prune`].
    pub(crate) fn namespaces(&self, request: &ApplyRequest) -> Vec<String> {
        let Some(given) = &self.prune else { return Vec::new() };
        if !given.is_empty() {
            return given.clone();
        }
        let names = request.documents.iter().filter_map(|one| one["metadata"]["name"].as_str());
        let mut namespaces: Vec<_> =
            names.filter_map(|name| Some(name.rsplit_once('.')?.1.to_owned())).collect();
        namespaces.sort();
        namespaces.dedup();
        namespaces
    }
}
