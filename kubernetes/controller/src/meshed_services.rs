//! Records which Services are in the mesh. One that also has a pod without a sidecar would
//! otherwise leave it, and lose its policies, when all controllers restart.

use crate::error_chain::with_causes;
use crate::install_scope::InstallScope;
use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use crate::retry::RetrySchedule;
use kube::Client;

/// The ConfigMap and its key. Each line has one `SERVICE.NAMESPACE`.
const CONFIG_MAP: &str = "services";
const KEY: &str = "meshed";

/// Reads the record. Waits while the API server is unavailable.
pub(crate) async fn read(client: &Client, install: &InstallScope) -> Vec<String> {
    let mut failures = RetrySchedule::default();
    loop {
        let error = match install.read_config_map(client, CONFIG_MAP, KEY).await {
            Ok(text) => return text.lines().map(str::to_owned).collect(),
            Err(error) => error,
        };
        let cause = with_causes(&error);
        if failures.should_log(&cause) {
            tracing::warn!("cannot read which Services were in the mesh: {cause}");
        }
        // The charts of earlier releases do not grant this.
        if matches!(&error, kube::Error::Api(status) if status.code == 403) {
            return Vec::new();
        }
        failures.wait().await;
    }
}

#[derive(Default)]
pub(crate) struct MeshedServicesReconciler {
    written: Option<String>,
}

impl Reconcile for MeshedServicesReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        let Some(services) = leader.services.borrow().clone() else { return Ok(()) };
        let meshed = services.iter().filter(|(_, service)| service.is_meshed);
        let text: String = meshed.map(|(key, _)| key.service_name() + "\n").collect();
        if self.written.as_ref() != Some(&text) {
            leader.install.apply_config_map(&leader.client, CONFIG_MAP, KEY, text.clone()).await?;
            self.written = Some(text);
        }
        Ok(())
    }
}
