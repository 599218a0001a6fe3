//! `causeway undo`: restores the versions that documents had before a change.

use super::documents::{self, line, resource_label};
use super::get::{ResourceArg, UrlSegment, resource_name};
use super::history::{ChangeSelector, fetch};
use super::query::QueryArgs;
use super::usage_error;
use crate::api::{AdminClient, AdminRequest};
use crate::error::CliError;
use crate::output;
use anyhow::{Context, Result};
use causeway_api::{AppliedDocument, DocumentChange, ResourceRef, UndoRequest};
use causeway_documents::kubernetes::to_object;
use causeway_model::ReasonCode;
use causeway_runtime::suggest::{closest_name, did_you_mean};

const AFTER_HELP: &str = "A created document is deleted, and a changed or deleted one gets its \
    earlier version. The undo is a change of its own, so undoing a document twice repeats the \
    first change. If the Kubernetes controller made the change, this changes nothing, prints the \
    earlier objects and exits with 1.\n\nExamples:\n  causeway undo route/canary.shop\n  causeway \
    undo 412 --dry-run\n  causeway undo route/canary.shop --revision 398 --force";
const MAX_CHANGES: u16 = 10_000;

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// A revision from `causeway history`, or KIND/NAME for the latest change of that document
    #[arg(value_name = "CHANGE")]
    change: ChangeSelector,
    /// The document's name, if CHANGE is a kind
    #[arg(value_name = "NAME")]
    name: Option<UrlSegment>,
    /// With KIND/NAME, its change in this revision
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    /// Also discard later changes of the same documents
    #[arg(long)]
    force: bool,
    /// Show what would change, and which observed calls would then fail, without applying it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let mut change = self.change.clone();
        if let ChangeSelector::Documents(which) = &mut change {
            which.name = resource_name(which, self.name.as_ref())?;
        }
        let is_document = match (&change, self.revision) {
            (ChangeSelector::Documents(ResourceArg { name: Some(_), .. }), _) => true,
            (ChangeSelector::Revision(_), None) if self.name.is_none() => false,
            _ => return Err(usage_error("name one change: use REVISION or KIND/NAME")),
        };
        let api = self.query.api()?;
        let revision = self.revision.map(ChangeSelector::Revision);
        let selectors: Vec<_> = revision.iter().chain([&change]).collect();
        let changes = fetch(&api, &selectors, if is_document { 1 } else { MAX_CHANGES })?;
        let Some(first) = changes.first() else {
            let hint = did_you_mean(closest_document(&api, &change)?.as_deref());
            let message = format!("the history has no such change{hint}");
            let failure = CliError::new(ReasonCode::ChangeUnknown, message);
            return Err(failure.fix("list the known ones with `causeway history`").into());
        };
        if first.from_kubernetes {
            output::print(&earlier_objects(&changes)?)?;
            return Err(managed_by_kubernetes(&changes).into());
        }
        let document = ResourceRef { kind: first.kind.clone(), name: first.name.clone() };
        let request = UndoRequest {
            revision: first.revision,
            document: is_document.then_some(document),
            force: self.force,
            dry_run: self.dry_run,
        };
        let note = |document: &AppliedDocument| {
            output::note(&line(document));
            Ok(())
        };
        let undone = documents::submit(&api, &[], AdminRequest::post("/v1/undo", &request)?, note)?;
        documents::report(&[], &undone);
        self.query.output.show(&undone, |undone| {
            undone.documents.iter().map(line).collect::<Vec<_>>().join("\n")
        })
    }
}

/// The name in the history that is most like the one in `change`.
fn closest_document(api: &AdminClient, change: &ChangeSelector) -> Result<Option<String>> {
    let ChangeSelector::Documents(ResourceArg { kind, name: Some(name) }) = change else {
        return Ok(None);
    };
    let of_kind = ChangeSelector::Documents(ResourceArg { kind: kind.clone(), name: None });
    let changes = fetch(api, &[&of_kind], MAX_CHANGES)?;
    let name = name.to_string();
    let others = changes.iter().map(|change| change.name.as_str()).filter(|other| *other != name);
    Ok(closest_name(&name, others).map(str::to_owned))
}

/// YAML for `kubectl apply`. A Service's document has too little for its object.
fn earlier_objects(changes: &[DocumentChange]) -> Result<String> {
    let mut objects = Vec::new();
    for DocumentChange { kind, name, before, .. } in changes {
        if kind != "Service"
            && let Some(spec) = before
        {
            objects
                .push(output::to_yaml(&to_object(kind, name, spec)).context("cannot write YAML")?);
        }
    }
    Ok(objects.join("---\n"))
}

fn managed_by_kubernetes(changes: &[DocumentChange]) -> CliError {
    let message = "nothing was changed: the Kubernetes controller made this change, and would \
        repeat it";
    let mut failure = CliError::new(ReasonCode::ManagedByKubernetes, message);
    for DocumentChange { kind, name, before, .. } in changes {
        let label = resource_label(kind, name);
        failure = match before {
            None => failure.fix(format!("delete the object behind {label} with kubectl")),
            Some(spec) if kind == "Service" => {
                failure.fix(format!("change the Service behind {label} back to {spec}"))
            }
            Some(_) => failure.fix(format!(
                "put the printed object for {label} where it is kept, or pipe it to `kubectl apply \
                 -f -`"
            )),
        };
    }
    failure
}
