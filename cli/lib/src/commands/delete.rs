//! `causeway delete`: deletes resources.

use super::documents::{self, FileArgs, SourceDocument, resource_label};
use super::get::{ResourceArg, UrlSegment, resource_name};
use super::usage_error;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::error::CliError;
use crate::output;
use anyhow::Result;
use causeway_api::{AppliedDocument, ApplyRequest, ResourceRef};
use causeway_documents::stored_kinds;
use causeway_model::ReasonCode;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The kinds of which several documents decide about a call together.
const COMBINED_KINDS: [&str; 3] = ["AccessPolicy", "EgressPolicy", "Route"];

const AFTER_HELP: &str = "With -f, the resources named in the documents are deleted kind by kind, \
    from the last that `causeway explain` lists to the first. Only the kind and name of each \
    document are used. Streams that depend on a deleted resource are closed. There is no \
    confirmation prompt.\n\nExamples:\n  causeway delete export orders.shop\n  causeway delete \
    link/phx\n  causeway delete -f mesh.yaml --ignore-not-found";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The resource kind, or KIND/NAME
    #[arg(value_name = "KIND", conflicts_with = "paths")]
    kind: Option<ResourceArg>,
    /// The resource name
    #[arg(value_name = "NAME", conflicts_with = "paths")]
    name: Option<UrlSegment>,
    /// Do not fail if a resource does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Show which observed calls would then fail, without deleting anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    target: ClusterArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let subjects = match &self.kind {
            Some(which) => match resource_name(which, self.name.as_ref())? {
                Some(name) => vec![(which.kind.to_string(), name.to_string())],
                None => return Err(usage_error("missing resource name: use KIND NAME")),
            },
            None if self.files.is_empty() => {
                return Err(usage_error("nothing to delete: use KIND NAME or -f FILE"));
            }
            None => subjects(&self.files.read()?)?,
        };
        let api = AdminClient::for_target(&self.target)?;
        if self.dry_run {
            return preview(&api, subjects);
        }
        let deleted = delete_together(&api, &subjects);
        let mut failed = Vec::new();
        for subject @ (kind, name) in &subjects {
            let result = match deleted.contains(subject) {
                true => Ok(()),
                false => api.delete(&format!("/v1/resources/{kind}/{name}")),
            };
            match result {
                Ok(()) => output::print(&format!("{} deleted", resource_label(kind, name)))?,
                Err(error) => match error.downcast::<CliError>()? {
                    failure
                        if failure.reason == ReasonCode::ResourceUnknown
                            && self.ignore_not_found =>
                    {
                        output::print(&format!("{} not found", resource_label(kind, name)))?;
                    }
                    failure => failed.push((resource_label(kind, name), failure)),
                },
            }
        }
        outcome(failed, subjects.len())
    }
}

/// Deletes the policies and routes in one change, so that no call meets only a part of them.
/// Returns those that it has deleted. The others get their own request, which reports the error.
fn delete_together(api: &AdminClient, subjects: &[(String, String)]) -> BTreeSet<(String, String)> {
    let combined = subjects.iter().filter(|(kind, _)| COMBINED_KINDS.contains(&kind.as_str()));
    let delete: Vec<_> = combined.cloned().map(|(kind, name)| ResourceRef { kind, name }).collect();
    let mut deleted = BTreeSet::new();
    if delete.len() < 2 {
        return deleted;
    }
    let note = |document: &AppliedDocument| {
        deleted.insert((document.kind.clone(), document.name.clone()));
        Ok(())
    };
    let request = AdminRequest::post("/v1/apply", &ApplyRequest { delete, ..Default::default() });
    if let Ok(applied) = request.and_then(|request| documents::submit(api, &[], request, note)) {
        deleted.extend(applied.documents.into_iter().map(|one| (one.kind, one.name)));
    }
    deleted
}

fn preview(api: &AdminClient, subjects: Vec<(String, String)>) -> Result<()> {
    let delete = subjects.into_iter().map(|(kind, name)| ResourceRef { kind, name }).collect();
    let request = ApplyRequest { delete, dry_run: true, ..ApplyRequest::default() };
    let planned = documents::send(api, &[], &request, |_| Ok(()))?.documents;
    if planned.is_empty() {
        return output::print("nothing to delete");
    }
    planned.iter().try_for_each(|document| output::print(&documents::line(document)))
}

/// Builds the result from the failed deletions out of `all` attempts.
fn outcome(mut failed: Vec<(String, CliError)>, all: usize) -> Result<()> {
    match failed.len() {
        0 => Ok(()),
        1 if all == 1 => Err(failed.remove(0).1.into()),
        count => {
            let reason =
                failed.first().map(|(_, failure)| failure.reason.clone()).unwrap_or_default();
            let failure = CliError::new(reason, format!("{count} of {all} were not deleted"));
            Err(failure.causes(failed.iter().map(|(name, why)| format!("{name}: {why}"))).into())
        }
    }
}

/// Returns the kind and name of each document, in deletion order. Reports every document that lacks
/// them.
fn subjects(documents: &[SourceDocument]) -> Result<Vec<(String, String)>> {
    let mut named = Vec::new();
    let mut errors = Vec::new();
    for found in documents {
        match found.kind_and_name() {
            // Both become URL path segments, so they must be validated.
            Some((kind, name))
                if kind.parse::<UrlSegment>().is_ok() && name.parse::<UrlSegment>().is_ok() =>
            {
                named.push((kind, name))
            }
            _ => errors.push(format!(
                "{}: the document has no valid kind and metadata.name",
                found.location("")
            )),
        }
    }
    if !errors.is_empty() {
        let failure = CliError::new("invalid-documents", "nothing was deleted");
        return Err(failure.causes(errors).into());
    }
    named.sort_by_key(|(kind, _)| Reverse(stored_kinds().position(|known| known.name() == kind)));
    Ok(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<SourceDocument> {
        #[derive(clap::Parser)]
        struct Read {
            #[command(flatten)]
            files: FileArgs,
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mesh.yaml");
        std::fs::write(&path, text).unwrap();
        <Read as clap::Parser>::parse_from(["x", "-f", path.to_str().unwrap()])
            .files
            .read()
            .unwrap()
    }

    #[test]
    fn dependencies_are_deleted_last() {
        let text = "\
{ kind: Service, metadata: { name: a.b } }
---
{ kind: Export, metadata: { name: a.b } }
---
{ kind: Link, metadata: { name: phx } }
---
{ kind: Export, metadata: { name: c.d } }
";
        let order: Vec<String> = subjects(&found(text))
            .unwrap()
            .iter()
            .map(|(kind, name)| resource_label(kind, name))
            .collect();
        assert_eq!(order, ["link/phx", "export/a.b", "export/c.d", "service/a.b"]);
    }

    #[test]
    fn a_document_without_a_name_is_reported_with_its_line() {
        let error = subjects(&found("kind: Link\n---\n\nkind: Export\nmetadata: { name: ../x }\n"))
            .unwrap_err();
        let failure = error.downcast::<CliError>().unwrap();
        assert!(
            failure.causes[0].contains("mesh.yaml:1: ")
                && failure.causes[1].contains("mesh.yaml:4: "),
            "{failure:?}"
        );
    }

    #[test]
    fn one_failure_shows_its_cause_and_several_are_counted() {
        let failure = || CliError::new("service-exported", "it is exported");
        let one = outcome(vec![("service/a.b".into(), failure())], 1).unwrap_err();
        assert_eq!(one.downcast::<CliError>().unwrap(), failure());
        let many = outcome(vec![("service/a.b".into(), failure())], 3)
            .unwrap_err()
            .downcast::<CliError>()
            .unwrap();
        assert_eq!(
            (many.message.as_str(), many.causes[0].as_str()),
            ("1 of 3 were not deleted", "service/a.b: it is exported")
        );
        assert!(outcome(vec![], 3).is_ok());
    }
}
