//! Publishes the cluster's pin in a ConfigMap for the proxy pods, which the webhook does not
//! inject.

use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use causeway_api::CaInfo;

#[derive(Default)]
pub(crate) struct PinReconciler {
    written: Option<String>,
}

impl Reconcile for PinReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        let ca: CaInfo = leader.admin.get("/v1/ca").await?;
        let pin = ca.pin.ok_or(ReconcileError::NoPin)?;
        if self.written.as_ref() == Some(&pin) {
            return Ok(());
        }
        leader.install.apply_config_map(&leader.client, "pin", "pin", pin.clone()).await?;
        self.written = Some(pin);
        Ok(())
    }
}
