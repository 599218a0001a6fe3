//! Authorizes the proxies to serve exported Services on behalf of pods without sidecars.

use crate::admin::GatewayAdminApi;
use crate::install_scope::{InstallScope, POD_ATTESTOR, PROXY_ATTESTOR};
use crate::reconcile::{LeaderContext, ReconcileError};
use causeway_api::{API_VERSION, ApplyResponse, ResourceDocument};
use causeway_model::Attestor;
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of services in one `allow` rule of the attestor.
const SERVICES_PER_RULE: usize = 64;
/// The JSON around the attestor's rules, and around each name with its share of a rule, in bytes.
const ATTESTOR_OVERHEAD: usize = 512;
const NAME_OVERHEAD: usize = 6;
/// Interval between refreshes of the service-account signing keys.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct ProxyAdmission {
    install: InstallScope,
    admin: GatewayAdminApi,
    /// The last applied attestor.
    applied: Option<Value>,
    /// The services in it, and the time of the last check.
    admitted: Option<(Vec<String>, Instant)>,
}

impl ProxyAdmission {
    pub(crate) fn new(leader: &LeaderContext) -> Self {
        Self {
            install: leader.install.clone(),
            admin: leader.admin.clone(),
            applied: None,
            admitted: None,
        }
    }

    /// Allows the proxies to serve exactly these `services`, or as many of the first as fit.
    pub(crate) async fn admit(&mut self, services: &[String]) -> Result<(), ReconcileError> {
        if self
            .admitted
            .as_ref()
            .is_some_and(|(known, at)| known == services && at.elapsed() < REFRESH_INTERVAL)
        {
            return Ok(());
        }
        let own: ResourceDocument =
            self.admin.get(&format!("/v1/resources/attestor/{POD_ATTESTOR}")).await?;
        let keys = own.spec.get("kubernetes").map_or(0, |keys| keys.to_string().len());
        let mut size = keys + ATTESTOR_OVERHEAD;
        let fits = |name: &&String| {
            size += name.len() + NAME_OVERHEAD;
            size <= Attestor::MAX_SIZE
        };
        let mut names: Vec<&String> = services.iter().take_while(fits).collect();
        names.sort();
        let may_serve = |services: &[&String]| {
            let account = self.install.object_name("proxy");
            json!({
                "namespace": self.install.namespace, "serviceAccount": account, "services": services
            })
        };
        // A proxy may join even without services.
        let allow: Vec<Value> = match names.as_slice() {
            [] => vec![may_serve(&[])],
            services => services.chunks(SERVICES_PER_RULE).map(may_serve).collect(),
        };
        let document = json!({
            "apiVersion": API_VERSION, "kind": "Attestor", "metadata": { "name": PROXY_ATTESTOR },
            "spec": { "kubernetes": own.spec.get("kubernetes"), "allow": allow },
        });
        if self.applied.as_ref() != Some(&document) {
            let _: ApplyResponse = self
                .admin
                .call(Method::POST, "/v1/apply", &json!({ "documents": [document] }))
                .await?;
            self.applied = Some(document);
        }
        self.admitted = Some((services.to_vec(), Instant::now()));
        Ok(())
    }
}
