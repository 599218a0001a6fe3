//! Maintains the attestor through which pods join the mesh, with the API server's issuer and
//! current signing keys.

use crate::install_scope::POD_ATTESTOR;
use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use causeway_api::{API_VERSION, ApplyResponse};
use http::{Method, Request, Uri};
use serde_json::{Value, json};

#[derive(Default)]
pub(crate) struct AttestorReconciler {
    applied: Option<Value>,
}

async fn fetch_json(leader: &LeaderContext, path: &'static str) -> Result<Value, ReconcileError> {
    let mut request = Request::new(Vec::new());
    *request.uri_mut() = Uri::from_static(path);
    leader.client.request(request).await.map_err(|source| ReconcileError::Fetch { path, source })
}

impl Reconcile for AttestorReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        let discovery = fetch_json(leader, "/.well-known/openid-configuration").await?;
        let issuer = discovery["issuer"].as_str().ok_or(ReconcileError::NoIssuer)?;
        let keys = fetch_json(leader, "/openid/v1/jwks").await?;
        let document = json!({
            "apiVersion": API_VERSION,
            "kind": "Attestor",
            "metadata": { "name": POD_ATTESTOR },
            "spec": { "kubernetes": { "issuer": issuer, "audience": "causeway", "jwks": keys } },
        });
        if self.applied.as_ref() == Some(&document) {
            return Ok(());
        }
        let _: ApplyResponse = leader
            .admin
            .call(Method::POST, "/v1/apply", &json!({ "documents": [document] }))
            .await?;
        tracing::info!(issuer, "updated the service-account signing keys in the attestor");
        self.applied = Some(document);
        Ok(())
    }
}
