//! Tests documents against a gateway's real registry. This file has the shared helpers.

mod apply;
mod failures;
mod links;
mod policies_and_routes;
mod read_and_delete;
mod size;
mod validation;

use super::apply::apply;
use super::*;
use crate::fixture::Fixture;
use crate::handlers::tests::{declare, link, unresponsive_address};
use axum::body::Bytes;
use axum::response::IntoResponse;
use causeway_api::{AppliedDocument, ApplyAction, ApplyProblem, ApplyProgress, ApplyResponse};
use causeway_catalog::{ExportTo, MergeRule};
use causeway_documents::{StepAction, kinds, target_clusters};
use causeway_model::{ClusterId, StalePolicy};
use causeway_wire::join_token::{LinkToken, TokenCore};
use serde_json::{Value, json};

const SECRET: &str = "token";

#[expect(clippy::needless_pass_by_value, reason = "so that callers can write it in place")]
fn doc(kind: &str, name: &str, spec: Value) -> Value {
    json!({ "apiVersion": "causeway/v1", "kind": kind, "metadata": { "name": name }, "spec": spec })
}

async fn post(
    fixture: &Fixture,
    documents: &[Value],
    dry_run: bool,
) -> Result<ApplyResponse, (u16, ApplyProblem)> {
    let body = Bytes::from(
        serde_json::to_vec(&json!({ "documents": documents, "dry_run": dry_run })).unwrap(),
    );
    let response = apply(
        State(fixture.state.clone()),
        AuditActor::named("test"),
        Extension(AdminPrincipal::shared()),
        Extension(RequestWorker::unshared()),
        Extension(Default::default()),
        body,
    );
    let response = response.await.into_response();
    match response.status().as_u16() {
        200 => Ok(read_json(response).await),
        status => Err((status, read_json(response).await)),
    }
}

async fn read_json<T: serde::de::DeserializeOwned>(response: Response) -> T {
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    serde_json::from_slice(&body).unwrap()
}

async fn listed(fixture: &Fixture, kind: &str, query: ResourceQuery) -> ResourcePage {
    let state = State(fixture.state.clone());
    let worker = Extension(RequestWorker::unshared());
    read_json(
        list(
            state,
            Extension(Default::default()),
            worker,
            PathParam(kind.into()),
            QueryParams(query),
        )
        .await
        .unwrap(),
    )
    .await
}

async fn applied(fixture: &Fixture, documents: &[Value]) -> Vec<AppliedDocument> {
    post(fixture, documents, false).await.unwrap_or_else(|problem| panic!("{problem:?}")).documents
}

async fn validation_errors(fixture: &Fixture, documents: &[Value]) -> Vec<(usize, String, String)> {
    let before = fixture.state.replica.catalog().revision();
    let (status, problem) = post(fixture, documents, false).await.unwrap_err();
    assert_eq!((status, problem.reason.as_str()), (400, "invalid-documents"), "{problem:?}");
    assert_eq!(fixture.state.replica.catalog().revision(), before, "something was changed");
    let mistakes = problem.mistakes.into_iter();
    mistakes
        .map(|error| (error.document, error.path, format!("{}: {}", error.reason, error.rule)))
        .collect()
}

fn actions(documents: &[AppliedDocument]) -> Vec<ApplyAction> {
    documents.iter().map(|document| document.action).collect()
}

fn link_token(cluster: &str, for_cluster: Option<&str>, expires_at: u64) -> String {
    let core = TokenCore {
        id: [1; 8],
        secret: [2; 32],
        cluster: cluster.parse().unwrap(),
        cluster_id: ClusterId::new(9).unwrap(),
        trust_domain: format!("{cluster}.mesh").parse().unwrap(),
        root_fingerprint: [3; 32],
        gateways: vec![unresponsive_address()],
        expires_at,
    };
    LinkToken { core, for_cluster: for_cluster.map(|name| name.parse().unwrap()) }.to_string()
}
