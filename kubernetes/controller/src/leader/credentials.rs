//! Stores operator credentials in Secrets. Anyone who can read such a Secret has its role in the
//! mesh cluster (`causeway --kube-context`).

use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use crate::secrets::SecretStore;
use causeway_api::context::ContextFile;
use causeway_api::{
    CaInfo, CreateCredentialRequest, CreatedCredential, CredentialInfo, CredentialState,
};
use http::Method;

/// The roles, each with a Secret `PREFIX-ROLE`.
const ROLES: [&str; 3] = ["viewer", "operator", "admin"];
/// The Secret key that holds the context file.
const CONTEXT_KEY: &str = "context";
/// Lifetime of a credential, and how long before expiry it is replaced, in seconds.
const TTL: u64 = 365 * 24 * 3600;
const RENEW_BEFORE: u64 = 30 * 24 * 3600;
/// The admin API as reached through a port forward.
const ADMIN_URL: &str = "https://127.0.0.1:7444";

pub(crate) struct CredentialReconciler;

async fn renew(
    leader: &LeaderContext,
    role: &str,
    name: &str,
    known: Option<&CredentialInfo>,
    ca: &str,
) -> Result<(), ReconcileError> {
    let secrets = SecretStore::new(&leader.client, &leader.install);
    if known.is_some() {
        leader.admin.send(Method::DELETE, &format!("/v1/credentials/{name}"), Vec::new()).await?;
    }
    let request = CreateCredentialRequest {
        name: name.to_owned(),
        role: role.to_owned(),
        ttl_seconds: Some(TTL),
        ..CreateCredentialRequest::default()
    };
    let created: CreatedCredential =
        leader.admin.call(Method::POST, "/v1/credentials", &request).await?;
    let context = ContextFile {
        admin: ADMIN_URL.to_owned(),
        credential: created.credential,
        ca: ca.to_owned(),
        also: Vec::new(),
    };
    let data = [(CONTEXT_KEY.to_owned(), context.to_toml()?.into_bytes())].into();
    secrets.put(role, secrets.get(role).await?, data).await?;
    Ok(())
}

impl Reconcile for CredentialReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        let secrets = SecretStore::new(&leader.client, &leader.install);
        let ca: CaInfo = leader.admin.get("/v1/ca").await?;
        let ca: String = ca.roots.into_iter().map(|root| root.pem).collect();
        let credentials: Vec<CredentialInfo> = leader.admin.get("/v1/credentials").await?;
        let soon = causeway_runtime::clock::unix_now() + RENEW_BEFORE;
        for role in ROLES {
            let name = format!("kubernetes-{role}");
            let known = credentials
                .iter()
                .find(|known| known.name == name && known.state == CredentialState::Valid);
            let stored = secrets.get(role).await?;
            let stored = stored
                .as_ref()
                .and_then(|stored| std::str::from_utf8(stored.get(CONTEXT_KEY)?).ok());
            let stored = stored.and_then(|text| {
                ContextFile::parse(CONTEXT_KEY.as_ref(), text)
                    .inspect_err(|error| {
                        tracing::debug!(reason = %error.reason(), "replacing a stored context");
                    })
                    .ok()
            });
            // The credential contains the id of its record.
            let is_stored = known.is_some_and(|known| {
                let matches_id = |id: &String| {
                    stored.as_ref().is_some_and(|stored| stored.credential.contains(id))
                };
                known.id.as_ref().is_some_and(matches_id)
                    && known.expires_at.is_none_or(|end| end > soon)
            });
            if !is_stored || stored.is_none_or(|stored| stored.ca != ca) {
                renew(leader, role, &name, known, &ca).await?;
            }
        }
        Ok(())
    }
}
