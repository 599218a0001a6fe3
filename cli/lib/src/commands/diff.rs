//! `causeway diff`: shows what applying files would change.

use super::documents::{self, FileArgs, PruneArgs, SourceDocument, resource_label};
use super::usage_error;
use crate::api::AdminClient;
use crate::context::ClusterArgs;
use crate::output::{self, OutputClosed, report_error};
use anyhow::{Context, Result};
use causeway_api::{
    API_VERSION, AppliedDocument, ApplyAction, ApplyRequest, ResourceDocument, ResourceMetadata,
};
use serde_json::{Map, Value};
use similar::TextDiff;
use std::process::ExitCode;

/// Exit code when there are differences.
const EXIT_DIFFERS: u8 = 1;
/// Exit code when the comparison failed.
const EXIT_FAILED: u8 = 2;

const AFTER_HELP: &str = "Lines with - show the cluster's state, lines with + the files. Fields \
    omitted from the files are shown with their defaults. Warnings name the observed calls that \
    would then fail. Nothing is changed.\n\nExit codes:\n  0 \
    no differences\n  1 differences found\n  2 the command failed or a document is invalid; see \
    standard error\n\nExamples:\n  causeway diff -f mesh.yaml\n  causeway diff -f clusters/iad/ || \
    causeway apply -f clusters/iad/";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    prune: PruneArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl Args {
    /// Reports errors itself, because they use a different exit code than in other commands.
    pub(crate) fn run(&self) -> ExitCode {
        match self.compare() {
            Ok(false) => ExitCode::SUCCESS,
            Ok(true) => ExitCode::from(EXIT_DIFFERS),
            Err(error) if error.is::<OutputClosed>() => ExitCode::from(EXIT_DIFFERS),
            Err(error) => {
                let _ = report_error(&error);
                ExitCode::from(EXIT_FAILED)
            }
        }
    }

    /// Prints all differences and returns whether there were any.
    fn compare(&self) -> Result<bool> {
        if self.files.is_empty() {
            return Err(usage_error(
                "no documents given: use -f FILE, -f DIRECTORY or -f - for standard input",
            ));
        }
        let found = self.files.read_to_send()?;
        let mut request = ApplyRequest { dry_run: true, ..documents::request_for(&found) };
        request.prune = self.prune.namespaces(&request);
        let mut differs = false;
        for (context, target) in self.target.each() {
            context.map_or(Ok(()), |context| output::print(&format!("# {context}")))?;
            let api = AdminClient::for_target(&target)?;
            let planned = documents::send(&api, &found, &request, |_| Ok(()))?;
            for (index, document) in planned.documents.iter().enumerate() {
                if document.action != ApplyAction::Unchanged {
                    differs = true;
                    output::print(&unified_diff(document, found.get(index))?)?;
                }
            }
        }
        Ok(differs)
    }
}

/// The unified diff of one document, which was `found` in a file unless it is deleted.
fn unified_diff(document: &AppliedDocument, found: Option<&SourceDocument>) -> Result<String> {
    let source = found.map(|found| found.location("")).unwrap_or_default();
    let versions = [("cluster", &document.before), (&source, &document.after)];
    diff_versions(&document.kind, &document.name, versions)
}

/// The unified diff between two versions of a spec, each with a description of its origin.
pub(super) fn diff_versions(
    kind: &str,
    name: &str,
    [before, after]: [(&str, &Option<Value>); 2],
) -> Result<String> {
    let header = |(origin, spec): (&str, &Option<Value>)| match spec {
        Some(_) => format!("{} ({origin})", resource_label(kind, name)),
        None => "/dev/null".to_owned(),
    };
    let old = to_yaml(kind, name, before.1.as_ref())?;
    let new = to_yaml(kind, name, after.1.as_ref())?;
    Ok(TextDiff::from_lines(&old, &new)
        .unified_diff()
        .context_radius(100)
        .header(&header(before), &header(after))
        .to_string())
}

/// Renders the document with `spec` as YAML. Empty if `spec` is `None`.
fn to_yaml(kind: &str, name: &str, spec: Option<&Value>) -> Result<String> {
    let Some(spec) = spec else { return Ok(String::new()) };
    let document = ResourceDocument {
        api_version: API_VERSION.to_owned(),
        kind: kind.to_owned(),
        metadata: ResourceMetadata { name: name.to_owned() },
        spec: spec.as_object().cloned().unwrap_or_default(),
        status: Map::new(),
    };
    documents::yaml(&[document]).context("cannot write YAML")
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::ApplyProgress;
    use serde_json::json;

    fn planned(before: Option<Value>) -> AppliedDocument {
        AppliedDocument {
            kind: "Export".into(),
            name: "orders.shop".into(),
            action: if before.is_some() { ApplyAction::Configured } else { ApplyAction::Created },
            state: ApplyProgress::Planned,
            changes: vec![],
            done: vec![],
            warnings: vec![],
            before,
            after: Some(json!({ "to": ["phx"] })),
        }
    }

    fn found() -> SourceDocument {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mesh.yaml");
        std::fs::write(&path, "\nkind: Export\n").unwrap();
        let args = <FilesOnly as clap::Parser>::parse_from(["x", "-f", path.to_str().unwrap()]);
        let mut found = args.files.read().unwrap().remove(0);
        found.file = "mesh.yaml".into();
        found
    }

    #[derive(clap::Parser)]
    struct FilesOnly {
        #[command(flatten)]
        files: FileArgs,
    }

    #[test]
    fn changes_are_printed_as_a_unified_diff() {
        let head = "--- export/orders.shop (cluster)\n+++ export/orders.shop (mesh.yaml:2)\n";
        let reported =
            unified_diff(&planned(Some(json!({ "to": ["lhr", "phx"] }))), Some(&found())).unwrap();
        assert!(reported.starts_with(head), "{reported}");
        let lines: Vec<&str> = reported
            .lines()
            .filter(|line| line.starts_with('-') && !line.starts_with("---"))
            .collect();
        assert_eq!(lines.len(), 1, "{reported}");
        assert!(
            lines[0].trim_start_matches(['-', ' ']) == "lhr" && !reported.contains("\n+ "),
            "{reported}"
        );
    }

    #[test]
    fn a_new_document_is_compared_with_an_empty_one() {
        let reported = unified_diff(&planned(None), Some(&found())).unwrap();
        assert!(
            reported.starts_with("--- /dev/null\n+++ export/orders.shop (mesh.yaml:2)\n"),
            "{reported}"
        );
        assert!(reported.contains("\n+kind: Export\n") && !reported.contains("\n-"), "{reported}");
    }
}
