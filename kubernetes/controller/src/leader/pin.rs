//! Publishes the cluster's pin in a ConfigMap for the proxy pods, which the webhook does not
//! inject.

use crate::admin::GatewayAdminApi;
use crate::install_scope::{FIELD_MANAGER, InstallScope};
use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use causeway_api::CaInfo;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Patch, PatchParams};

pub(crate) struct PinReconciler {
    client: Client,
    install: InstallScope,
    admin: GatewayAdminApi,
    written: Option<String>,
}

impl PinReconciler {
    pub(crate) fn new(leader: &LeaderContext) -> Self {
        let (client, install, admin) =
            (leader.client.clone(), leader.install.clone(), leader.admin.clone());
        Self { client, install, admin, written: None }
    }
}

impl Reconcile for PinReconciler {
    async fn reconcile(&mut self) -> Result<(), ReconcileError> {
        let ca: CaInfo = self.admin.get("/v1/ca").await?;
        let pin = ca.pin.ok_or(ReconcileError::NoPin)?;
        if self.written.as_ref() == Some(&pin) {
            return Ok(());
        }
        let name = self.install.object_name("pin");
        let metadata = self.install.owned_metadata(&self.client, name.clone()).await?;
        let data = Some([("pin".to_owned(), pin.clone())].into());
        let map = ConfigMap { metadata, data, ..ConfigMap::default() };
        let api = self.install.api::<ConfigMap>(&self.client);
        api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(&map)).await?;
        self.written = Some(pin);
        Ok(())
    }
}
