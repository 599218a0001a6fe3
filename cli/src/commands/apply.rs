//! `causeway apply`: makes the cluster what files say.

use super::documents::{self, FileArgs, resource_label};
use super::usage_error;
use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::{self, OutputArgs, OutputFormat};
use anyhow::Result;
use causeway_gateway::admin::api::{AppliedDocument, ApplyAction, ApplyProgress, ApplyResponse};

const AFTER_HELP: &str = "\
Every document is checked before anything is changed, and every mistake is told at once, with file and line. Services are \
applied first, then exports, then links. A field that is left out has its default (`causeway explain KIND`), `status` is not \
looked at. Applying the same files again changes nothing and writes nothing. What no file names stays as it is.

A link that does not stand yet is made with `spec.token`; where it stands, the token is not looked at. No output shows it.

Examples:
  causeway apply -f mesh.yaml
  causeway apply -f clusters/iad/ -f exports.yaml --dry-run
  causeway apply -f clusters/ --check            # in a pipeline
  causeway get all -o yaml | causeway apply -f -";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    files: FileArgs,
    /// Only say what would be done
    #[arg(long)]
    dry_run: bool,
    /// Only check the form of the documents; no gateway is asked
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
            return Err(usage_error("name the documents: -f FILE, -f FOLDER or -f - for standard input"));
        }
        if self.check {
            let sources = self.files.read()?;
            documents::check(&sources)?;
            let s = if sources.len() == 1 { "" } else { "s" };
            return output::print(&format!("{} document{s} of the right form", sources.len()));
        }
        let sources = self.files.read_to_send()?;
        let api = AdminClient::for_target(&self.target)?;
        let print = |document: &AppliedDocument| match self.output.format {
            OutputFormat::Table => output::print(&line(document)),
            // standard output is for a program, which gets the whole answer or nothing
            OutputFormat::Json | OutputFormat::Yaml => {
                output::note(&line(document));
                Ok(())
            }
        };
        let documents = documents::apply(&api, &sources, self.dry_run, print)?;
        self.output.show(&ApplyResponse { documents }, |applied| {
            applied.documents.iter().map(line).collect::<Vec<_>>().join("\n")
        })
    }
}

/// `export/orders.shop created`.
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
    fn a_document_is_a_line() {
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
        (document.action, document.state) = (ApplyAction::Unchanged, ApplyProgress::Planned);
        assert_eq!(line(&document), "export/orders.shop unchanged (dry run)");
    }
}
