//! Sends documents to the gateway and reports its errors and warnings.

use super::{SourceDocument, resource_label};
use crate::api::{AdminClient, AdminRequest};
use crate::error::CliError;
use crate::output;
use anyhow::Result;
use causeway_api::text::{format_rough_duration, pluralize};
use causeway_api::{
    AppliedDocument, ApplyAction, ApplyProblem, ApplyProgress, ApplyRequest, ApplyResponse,
    DocumentError,
};
use causeway_documents::check_documents;
use causeway_model::ReasonCode;
use serde_json::Value;
use std::time::Duration;

/// Long, because each change is committed to a quorum's disks and a new link takes several round
/// trips.
const APPLY_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of errors or unapplied documents to print.
const MAX_CAUSES: usize = 50;
/// Maximum number of warnings to print.
const MAX_WARNINGS: usize = 50;

/// The request that applies `documents`.
pub(crate) fn request_for(documents: &[SourceDocument]) -> ApplyRequest {
    ApplyRequest { documents: documents.iter().map(without_status).collect(), ..Default::default() }
}

/// Sends `body`, which has `documents`, and prints the warnings. On failure, calls `done` for each
/// document that was already applied.
pub(crate) fn send(
    api: &AdminClient,
    documents: &[SourceDocument],
    body: &ApplyRequest,
    done: impl FnMut(&AppliedDocument) -> Result<()>,
) -> Result<ApplyResponse> {
    let applied = submit(api, documents, AdminRequest::post("/v1/apply", body)?, done)?;
    report(documents, &applied);
    Ok(applied)
}

/// Like [`send`], for any request with the response of an apply, and without printing.
pub(crate) fn submit(
    api: &AdminClient,
    documents: &[SourceDocument],
    request: AdminRequest,
    done: impl FnMut(&AppliedDocument) -> Result<()>,
) -> Result<ApplyResponse> {
    let request = request.timeout(APPLY_TIMEOUT);
    let problem = match api.send_with_error_body::<ApplyResponse, ApplyProblem>(&request)? {
        Ok(applied) => return Ok(applied),
        Err(problem) => problem,
    };
    problem.documents.iter().filter(|one| one.state == ApplyProgress::Done).try_for_each(done)?;
    let is_older = problem.message.contains("unknown field") && problem.mistakes.is_empty();
    let error = apply_error(documents, problem);
    Err(if is_older { error.fix("upgrade the gateway: this needs release 0.3") } else { error }
        .into())
}

/// Prints the warnings of `applied`, and what its preview cannot know.
pub(crate) fn report(documents: &[SourceDocument], applied: &ApplyResponse) {
    warnings(documents, &applied.documents).iter().for_each(|warning| output::warn(warning));
    let Some(preview) = &applied.preview else { return };
    if preview.seconds > 0 {
        output::note(&format!(
            "# compared with the calls of the last {} from {}; others are not known",
            format_rough_duration(Duration::from_secs(preview.seconds.into())),
            pluralize(preview.callers, "caller")
        ));
    }
    preview.gaps.iter().for_each(|gap| output::note(&format!("# {gap}")));
}

/// Formats a result such as `export/orders.shop created`.
pub(crate) fn line(document: &AppliedDocument) -> String {
    let action = match document.action {
        ApplyAction::Created => "created",
        ApplyAction::Configured => "configured",
        ApplyAction::Unchanged => "unchanged",
        ApplyAction::Deleted => "deleted",
    };
    let dry = if document.state == ApplyProgress::Planned { " (dry run)" } else { "" };
    format!("{} {action}{dry}", resource_label(&document.kind, &document.name))
}

/// Strips `status`, which the gateway ignores and which makes up most of `causeway get` output.
fn without_status(document: &SourceDocument) -> Value {
    let mut value = document.value();
    if let Some(fields) = value.as_object_mut() {
        fields.remove("status");
    }
    value
}

/// Formats the gateway's warnings with their source locations.
fn warnings(documents: &[SourceDocument], applied: &[AppliedDocument]) -> Vec<String> {
    let messages = applied.iter().enumerate().flat_map(|(index, document)| {
        let subject = resource_label(&document.kind, &document.name);
        let place = move |path: &str| match documents.get(index) {
            Some(found) => format!("{}: {subject}: {path}", found.location(path)),
            None => subject.clone(),
        };
        document
            .warnings
            .iter()
            .map(move |warning| format!("{}: {}", place(&warning.path), warning.message))
    });
    let mut all: Vec<String> = messages.take(MAX_WARNINGS + 1).collect();
    if all.len() > MAX_WARNINGS {
        let count: usize = applied.iter().map(|document| document.warnings.len()).sum();
        all.truncate(MAX_WARNINGS);
        all.push(format!("and {} more; use -o json to see all", count - MAX_WARNINGS));
    }
    all
}

/// Validates `documents` locally and reports all errors.
pub(crate) fn check(documents: &[SourceDocument]) -> Result<()> {
    let values: Vec<_> = documents.iter().map(SourceDocument::value).collect();
    let mistakes = check_documents(&values);
    if mistakes.is_empty() {
        return Ok(());
    }
    let s = if mistakes.len() == 1 { "" } else { "s" };
    let message = format!("{} error{s} in the documents", mistakes.len());
    let problem = ApplyProblem {
        reason: ReasonCode::InvalidDocuments.into(),
        message,
        mistakes,
        documents: Vec::new(),
    };
    Err(apply_error(documents, problem).into())
}

/// Builds an error that lists each problem with its location, and each unapplied document.
fn apply_error(documents: &[SourceDocument], problem: ApplyProblem) -> CliError {
    let mistakes = problem.mistakes.iter().map(|mistake| describe(documents, mistake));
    let unapplied = problem.documents.iter().filter(|document| {
        matches!(document.state, ApplyProgress::Failed | ApplyProgress::NotTried)
            && document.action != ApplyAction::Unchanged
    });
    let unapplied = unapplied.map(|document| {
        let how = match (document.state, document.done.join(", ")) {
            (ApplyProgress::Failed, done) if done.is_empty() => "failed".to_owned(),
            (ApplyProgress::Failed, done) => format!("failed after applying {done}"),
            _ => "was not attempted".to_owned(),
        };
        format!("{} {how}", resource_label(&document.kind, &document.name))
    });
    let mut causes = mistakes.chain(unapplied);
    let failure = CliError::new(problem.reason, problem.message);
    let failure = failure.causes(causes.by_ref().take(MAX_CAUSES));
    match causes.count() {
        0 => failure,
        more => failure.cause(format!("and {more} more")),
    }
}

fn describe(documents: &[SourceDocument], mistake: &DocumentError) -> String {
    let location =
        documents.get(mistake.document).map(|found| format!("{}: ", found.location(&mistake.path)));
    let subject = match (&mistake.kind, &mistake.name) {
        (Some(kind), Some(name)) => format!("{}: ", resource_label(kind, name)),
        (Some(kind), None) => format!("{}: ", kind.to_lowercase()),
        _ => String::new(),
    };
    let value = mistake.value.as_deref().map(|value| format!(" {value}")).unwrap_or_default();
    let at = if mistake.path.is_empty() { "document" } else { &mistake.path };
    format!("{}{subject}{at}{value}: {}", location.unwrap_or_default(), mistake.rule)
}

#[cfg(test)]
mod tests {
    use super::super::yaml_tree::read;
    use super::*;
    use causeway_api::ApiWarning;

    fn found(text: &str) -> Vec<SourceDocument> {
        let nodes = read(text).unwrap();
        nodes.into_iter().map(|node| SourceDocument { file: "mesh.yaml".into(), node }).collect()
    }

    #[test]
    fn an_error_is_reported_with_its_line() {
        let documents = found("kind: A\n---\nkind: Export\nspec:\n  to:\n    - PHX\n");
        let mistake = DocumentError {
            document: 1,
            kind: Some("Export".into()),
            name: Some("orders.shop".into()),
            path: "spec.to[0]".into(),
            value: Some("\"PHX\"".into()),
            reason: "invalid-value".into(),
            rule: "use lower-case letters".into(),
        };
        let problem = ApplyProblem {
            reason: ReasonCode::InvalidDocuments.into(),
            message: "1 mistake".into(),
            mistakes: vec![mistake],
            documents: vec![],
        };
        let many =
            ApplyProblem { mistakes: vec![problem.mistakes[0].clone(); 62], ..problem.clone() };
        let failure = apply_error(&documents, problem);
        assert_eq!(
            failure.causes,
            ["mesh.yaml:6: export/orders.shop: spec.to[0] \"PHX\": use lower-case letters"]
        );
        assert_eq!(apply_error(&documents, many).causes.last().unwrap(), "and 12 more");
    }

    #[test]
    fn a_warning_is_reported_with_its_line() {
        let documents = found("kind: Export\nspec:\n  to:\n    - phz\nstatus: { x: 1 }\n");
        assert_eq!(
            without_status(&documents[0]),
            serde_json::json!({ "kind": "Export", "spec": { "to": ["phz"] } })
        );
        let warning = ApiWarning {
            reason: "name-unknown".into(),
            path: "spec.to[0]".into(),
            name: "phz".into(),
            closest: None,
            message: "there is no cluster \"phz\"".into(),
        };
        let mut applied = AppliedDocument {
            kind: "Export".into(),
            name: "orders.shop".into(),
            action: ApplyAction::Created,
            state: ApplyProgress::Done,
            changes: vec![],
            done: vec![],
            warnings: vec![warning.clone()],
            before: None,
            after: None,
        };
        let messages = warnings(&documents, std::slice::from_ref(&applied));
        assert_eq!(
            messages,
            ["mesh.yaml:4: export/orders.shop: spec.to[0]: there is no cluster \"phz\""]
        );
        applied.warnings = vec![warning; MAX_WARNINGS + 12];
        let messages = warnings(&documents, &[applied]);
        assert!(
            messages.len() == MAX_WARNINGS + 1 && messages[MAX_WARNINGS].starts_with("and 12 more"),
            "{messages:?}"
        );
    }

    #[test]
    fn unapplied_documents_are_listed() {
        let document = |name: &str, state| AppliedDocument {
            kind: "Link".into(),
            name: name.into(),
            action: ApplyAction::Configured,
            state,
            changes: vec![],
            done: vec![],
            warnings: vec![],
            before: None,
            after: None,
        };
        let problem = ApplyProblem {
            reason: "no-quorum".into(),
            message: "1 of 3".into(),
            mistakes: vec![],
            documents: vec![
                document("a", ApplyProgress::Done),
                document("b", ApplyProgress::Failed),
                document("c", ApplyProgress::NotTried),
                AppliedDocument {
                    done: vec!["spec.token".into()],
                    ..document("d", ApplyProgress::Failed)
                },
            ],
        };
        let causes = apply_error(&[], problem).causes;
        assert_eq!(
            causes,
            [
                "link/b failed",
                "link/c was not attempted",
                "link/d failed after applying spec.token"
            ]
        );
    }
}
