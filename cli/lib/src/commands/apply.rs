//! `causeway apply`: creates or updates resources from files, in one cluster after another.

mod watch;

use super::documents::{self, FileArgs, PruneArgs, SourceDocument, line};
use super::traffic::seconds_in;
use super::usage_error;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::error::add_cause;
use crate::output::{self, OutputArgs, OutputFormat};
use anyhow::Result;
use causeway_api::{AppliedDocument, ApplyRequest, ApplyResponse, MAX_WATCH_SECONDS};
use serde::Serialize;

const AFTER_HELP: &str = "All documents are validated before anything changes, and all errors are \
    reported together with file and line. Services are applied first, then exports, then links. \
    Omitted fields take their defaults (`causeway explain KIND`), and `status` is ignored. \
    Applying the same files again changes nothing. Without --prune, resources that are not in the \
    files are left unchanged. Kubernetes objects of Causeway's own kinds are read too.\n\nWith \
    several contexts, the documents are validated in all of them, and then applied to one after \
    the other until one fails.\n\nA new link is created with `spec.token`. The token is ignored if \
    the link already exists, and never appears in output.\n\nExamples:\n  causeway apply -f \
    mesh.yaml\n  causeway apply -f clusters/iad/ -f exports.yaml --dry-run\n  causeway apply -f \
    route.yaml --watch=1m --context iad,phx\n  causeway apply -f clusters/ --check            # in \
    a pipeline\n  causeway get all -o yaml | causeway apply -f -";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    files: FileArgs,
    /// Show what would change, and which observed calls would then fail, without applying it
    #[arg(long)]
    dry_run: bool,
    /// Only validate the documents locally, without contacting a gateway
    #[arg(long, conflicts_with = "dry_run")]
    check: bool,
    /// Let the gateway watch the affected calls for this time, and undo the change if they get
    /// worse [default: 20s]
    #[arg(
        long, value_name = "DURATION", num_args = 0..=1, require_equals = true,
        default_missing_value = "20s", conflicts_with_all = ["dry_run", "check"],
        value_parser = seconds_in(1..=MAX_WATCH_SECONDS)
    )]
    watch: Option<u32>,
    #[command(flatten)]
    prune: PruneArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

/// The result in one of several clusters.
#[derive(Serialize)]
struct ContextApplyResponse<'a> {
    context: &'a str,
    #[serde(flatten)]
    applied: ApplyResponse,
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
        let mut request = documents::request_for(&sources);
        request.prune = self.prune.namespaces(&request);
        request.dry_run = self.dry_run;
        request.watch_seconds = self.watch;
        if self.target.is_several() {
            return self.apply_to_several(&sources, &request);
        }
        let applied = self.apply(&AdminClient::for_target(&self.target)?, &sources, &request)?;
        self.output.show(&applied, |_| String::new())
    }

    fn apply_to_several(&self, sources: &[SourceDocument], request: &ApplyRequest) -> Result<()> {
        let mut clusters = Vec::new();
        let dry_run = ApplyRequest { dry_run: true, ..request.clone() };
        for (context, target) in self.target.each() {
            let context = context.unwrap_or_default();
            let validate = || {
                let api = AdminClient::for_target(&target)?;
                let validation = AdminRequest::post("/v1/apply", &dry_run)?;
                documents::submit(&api, sources, validation, |_| Ok(())).map(|_| api)
            };
            let cause = format!("this concerns {context}; no cluster was changed");
            clusters.push((context, validate().map_err(|error| add_cause(error, cause))?));
        }
        let mut results = Vec::new();
        for (index, (context, api)) in clusters.iter().enumerate() {
            self.print(&format!("# {context}"))?;
            let applied = self.apply(api, sources, request).map_err(|error| {
                let names = |part: &[(&str, _)]| match part {
                    [] => "none".to_owned(),
                    _ => Vec::from_iter(part.iter().map(|(name, _)| *name)).join(","),
                };
                let done = names(&clusters[..index]);
                let rest = names(&clusters[index + 1..]);
                add_cause(
                    error,
                    format!("stopped at {context}; applied: {done}; not tried: {rest}"),
                )
            })?;
            results.push(ContextApplyResponse { context, applied });
        }
        self.output.show(&results, |_| String::new())
    }

    /// Applies `request` to one cluster, and waits for the verdict if it is watched.
    fn apply(
        &self,
        api: &AdminClient,
        sources: &[SourceDocument],
        request: &ApplyRequest,
    ) -> Result<ApplyResponse> {
        let print = |document: &AppliedDocument| self.print(&line(document));
        let applied = documents::send(api, sources, request, print)?;
        if self.output.format == OutputFormat::Table {
            output::print(&applied.documents.iter().map(line).collect::<Vec<_>>().join("\n"))?;
        }
        if let Some(id) = &applied.watch {
            watch::wait_for_verdict(api, id)?;
        }
        Ok(applied)
    }

    fn print(&self, text: &str) -> Result<()> {
        if self.output.format == OutputFormat::Table {
            return output::print(text);
        }
        // Standard output is machine-readable here: it gets the complete result or nothing.
        output::note(text);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::{ApplyAction, ApplyProgress};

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
