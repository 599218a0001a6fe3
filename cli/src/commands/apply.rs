//! `causeway apply`: creates or updates resources from files.

use super::documents::{self, ApplyMode, FileArgs, resource_label};
use super::usage_error;
use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::{self, OutputArgs, OutputFormat};
use anyhow::Result;
use causeway_api::{AppliedDocument, ApplyAction, ApplyProgress, ApplyResponse};

const AFTER_HELP: &str = "All documents are validated before anything changes, and all errors are \
    reported together with file and line. Services are applied first, then exports, then links. \
    Omitted fields take their defaults (`causeway explain KIND`), and `status` is ignored. \
    Applying the same files again changes nothing. Resources that are not in the files are left \
    unchanged.\n\nA new link is created with `spec.token`. The token is ignored if the link \
    already exists, and never appears in output.\n\nExamples:\n  causeway apply -f mesh.yaml\n  \
    causeway apply -f clusters/iad/ -f exports.yaml --dry-run\n  causeway apply -f clusters/ \
    --check            # in a pipeline\n  causeway get all -o yaml | causeway apply -f -";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    files: FileArgs,
    /// Show what would change without applying it
    #[arg(long)]
    dry_run: bool,
    /// Only validate the documents locally, without contacting a gateway
    #[arg(long, conflicts_with = "dry_run")]
    check: bool,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        if self.files.is_empty() {
            return Err(usage_error(
                "no documents given: use -f FILE, -f DIRECTORY or -f - for standard input",
            ));
        }
        if self.check {
            let sources = self.files.read()?;
            documents::check(&sources)?;
            let s = if sources.len() == 1 { "" } else { "s" };
            return output::print(&format!("{} valid document{s}", sources.len()));
        }
        let sources = self.files.read_to_send()?;
        let api = AdminClient::for_target(&self.target)?;
        let print = |document: &AppliedDocument| match self.output.format {
            OutputFormat::Table => output::print(&line(document)),
            // Standard output is machine-readable here: it gets the complete result or nothing.
            OutputFormat::Json | OutputFormat::Yaml => {
                output::note(&line(document));
                Ok(())
            }
        };
        let mode = if self.dry_run { ApplyMode::DryRun } else { ApplyMode::Commit };
        let documents = documents::apply(&api, &sources, mode, print)?;
        self.output.show(&ApplyResponse { documents }, |applied| {
            applied.documents.iter().map(line).collect::<Vec<_>>().join("\n")
        })
    }
}

/// Formats a result such as `export/orders.shop created`.
fn line(document: &AppliedDocument) -> String {
    let action = match document.action {
        ApplyAction::Created => "created",
        ApplyAction::Configured => "configured",
        ApplyAction::Unchanged => "unchanged",
    };
    let dry = if document.state == ApplyProgress::Planned { " (dry run)" } else { "" };
    format!("{} {action}{dry}", resource_label(&document.kind, &document.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_document_is_printed_as_one_line() {
        let mut document = AppliedDocument {
            kind: "Export".into(),
            name: "orders.shop".into(),
            action: ApplyAction::Created,
            state: ApplyProgress::Done,
            changes: vec![],
            done: vec![],
            warnings: vec![],
            before: None,
            after: None,
        };
        assert_eq!(line(&document), "export/orders.shop created");
        document.action = ApplyAction::Unchanged;
        document.state = ApplyProgress::Planned;
        assert_eq!(line(&document), "export/orders.shop unchanged (dry run)");
    }
}
