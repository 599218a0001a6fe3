//! Maintains the attestor through which pods join the mesh, with the API server's issuer and
//! current signing keys.

use crate::admin::GatewayAdminApi;
use crate::leader::{LeaderContext, Reconcile};
use anyhow::{Context, Result};
use causeway_api::{API_VERSION, ApplyResponse};
use http::{Method, Request};
use kube::Client;
use serde_json::{Value, json};

/// Registry names of the attestors for pods and for proxies.
pub(crate) const POD_ATTESTOR: &str = "kubernetes";
pub(crate) const PROXY_ATTESTOR: &str = "kubernetes-proxy";

pub(crate) struct AttestorReconciler {
    client: Client,
    admin: GatewayAdminApi,
    audience: &'static str,
    applied: Option<Value>,
}

impl AttestorReconciler {
    pub(crate) fn new(leader: &LeaderContext) -> Self {
        Self {
            client: leader.client.clone(),
            admin: leader.admin.clone(),
            audience: "causeway",
            applied: None,
        }
    }

    async fn fetch_json(&self, path: &str) -> Result<Value> {
        let request = Request::get(path).body(Vec::new())?;
        self.client
            .request(request)
            .await
            .with_context(|| format!("fetching {path} from the API server"))
    }
}

impl Reconcile for AttestorReconciler {
    async fn reconcile(&mut self) -> Result<()> {
        let discovery = self.fetch_json("/.well-known/openid-configuration").await?;
        let issuer = discovery["issuer"]
            .as_str()
            .context("the API server's OIDC discovery document has no issuer")?;
        let keys = self.fetch_json("/openid/v1/jwks").await?;
        let document = json!({
            "apiVersion": API_VERSION,
            "kind": "Attestor",
            "metadata": { "name": POD_ATTESTOR },
            "spec": { "kubernetes": { "issuer": issuer, "audience": self.audience, "jwks": keys } },
        });
        if self.applied.as_ref() == Some(&document) {
            return Ok(());
        }
        let _: ApplyResponse =
            self.admin.call(Method::POST, "/v1/apply", &json!({ "documents": [document] })).await?;
        tracing::info!(issuer, "updated the service-account signing keys in the attestor");
        self.applied = Some(document);
        Ok(())
    }
}
