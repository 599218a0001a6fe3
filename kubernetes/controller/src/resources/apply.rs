//! Applies documents to the registry in batches. An invalid document does not block the others.

use super::conditions::ObjectOutcome;
use super::translate::ObjectRejection;
use crate::admin::{GatewayAdminApi, GatewayAdminError};
use causeway_api::{AppliedDocument, ApplyProblem, ApplyProgress, ApplyResponse, DocumentError};
use http::Method;
use serde_json::{Value, json};

/// Maximum number of documents per request.
const BATCH_SIZE: usize = 500;

/// Applies `documents` and returns the outcome of each.
pub(super) async fn apply(
    admin: &GatewayAdminApi,
    documents: &[Value],
) -> Result<Vec<ObjectOutcome>, GatewayAdminError> {
    let mut outcomes = Vec::with_capacity(documents.len());
    for part in documents.chunks(BATCH_SIZE) {
        outcomes.extend(apply_batch(admin, part).await?);
    }
    Ok(outcomes)
}

async fn apply_batch(
    admin: &GatewayAdminApi,
    documents: &[Value],
) -> Result<Vec<ObjectOutcome>, GatewayAdminError> {
    let mut outcomes = vec![ObjectOutcome::default(); documents.len()];
    let mut remaining: Vec<usize> = (0..documents.len()).collect();
    while !remaining.is_empty() {
        let request: Vec<&Value> = remaining.iter().map(|index| &documents[*index]).collect();
        let response = admin
            .call::<ApplyResponse>(Method::POST, "/v1/apply", &json!({ "documents": request }))
            .await;
        let problem = match response {
            Ok(applied) => {
                for (index, document) in remaining.iter().zip(applied.documents) {
                    outcomes[*index] = accepted(document);
                }
                break;
            }
            Err(GatewayAdminError::Refused { reason, message, body }) => {
                match serde_json::from_slice(&body) {
                    Ok(problem) => problem,
                    Err(_) => ApplyProblem { reason, message, ..ApplyProblem::default() },
                }
            }
            Err(error) => return Err(error),
        };
        let before = remaining.len();
        remaining = record_outcomes(&remaining, &problem, &mut outcomes);
        if remaining.len() == before {
            // The error is not caused by any document.
            let ApplyProblem { reason, message, .. } = problem;
            return Err(GatewayAdminError::Refused { reason, message, body: bytes::Bytes::new() });
        }
    }
    Ok(outcomes)
}

/// Records the outcomes that `problem` reports. Returns the documents to retry.
fn record_outcomes(
    remaining: &[usize],
    problem: &ApplyProblem,
    outcomes: &mut [ObjectOutcome],
) -> Vec<usize> {
    let mut undecided = Vec::new();
    for (position, index) in remaining.iter().enumerate() {
        let mistakes: Vec<&DocumentError> =
            problem.mistakes.iter().filter(|mistake| mistake.document == position).collect();
        let document = problem.documents.get(position);
        outcomes[*index] = match document {
            _ if !mistakes.is_empty() => rejected(&mistakes).into(),
            Some(document) if document.state == ApplyProgress::Failed => {
                let failure =
                    ObjectRejection::new(problem.reason.as_str(), problem.message.clone());
                ObjectRejection { is_transient: true, ..failure }.into()
            }
            Some(document) if document.state == ApplyProgress::Done => accepted(document.clone()),
            _ => {
                undecided.push(*index);
                continue;
            }
        };
    }
    undecided
}

fn accepted(document: AppliedDocument) -> ObjectOutcome {
    ObjectOutcome { warnings: document.warnings, ..ObjectOutcome::default() }
}

/// Joins all mistakes of a document into one rejection, with the reason of the first.
pub(crate) fn rejected(mistakes: &[&DocumentError]) -> ObjectRejection {
    let describe = |mistake: &&DocumentError| match mistake.path.as_str() {
        "" => mistake.rule.clone(),
        path => format!("{path}: {}", mistake.rule),
    };
    let message = mistakes.iter().map(describe).collect::<Vec<_>>().join("; ");
    ObjectRejection::new(mistakes.first().map_or("invalid", |mistake| &mistake.reason), message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_documents_are_skipped_and_the_rest_retried() {
        let mistake = DocumentError {
            document: 1,
            kind: None,
            name: None,
            path: "spec.to".to_owned(),
            value: None,
            reason: "invalid-value".to_owned(),
            rule: "it is empty".to_owned(),
        };
        let problem = ApplyProblem { mistakes: vec![mistake], ..ApplyProblem::default() };
        let mut outcomes = vec![ObjectOutcome::default(); 5];
        assert_eq!(record_outcomes(&[0, 3, 4], &problem, &mut outcomes), [0, 4]);
        assert_eq!(
            outcomes[3].rejection,
            Some(ObjectRejection::new("invalid-value", "spec.to: it is empty".to_owned()))
        );
        assert!(outcomes.iter().filter(|outcome| outcome.is_settled()).count() == 4);
    }
}
