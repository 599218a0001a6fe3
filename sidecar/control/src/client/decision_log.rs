//! The debug log of the configuration store's decisions.

use crate::store::{Accepted, Decision, Delivery};
use causeway_model::ServiceName;

/// Logs what became of a received value of `kind`.
pub(super) fn log_decision(
    kind: &str,
    service: Option<&ServiceName>,
    delivery: Delivery,
    decision: Decision,
) {
    let Delivery { gateway, version, .. } = delivery;
    let service = service.map(tracing::field::display);
    match decision {
        Ok(Accepted::Changed) => {
            tracing::debug!(kind, service, %gateway, %version, "accepted configuration");
        }
        Ok(Accepted::Confirmed | Accepted::Repeated) => {
            tracing::trace!(kind, service, %gateway, %version, "configuration is unchanged");
        }
        Err(cause) => {
            tracing::debug!(kind, service, %gateway, %version, %cause, "ignored configuration");
        }
    }
}
