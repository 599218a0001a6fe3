//! Changes of log filters at runtime.

use crate::{GatewayState, RequestError, StateChange};
use causeway_runtime::logs;
use causeway_wire::telemetry::siblings::RelayedLogFilter;
use std::sync::Arc;
use std::time::Duration;

impl GatewayState {
    /// Changes this gateway's log filter, or those of the named sidecars that are attached to it.
    pub fn change_log_filter(&self, request: RelayedLogFilter) -> Result<(), RequestError> {
        if !request.workloads.is_empty() {
            self.notify(StateChange::LogFilter(Arc::new(request)));
            return Ok(());
        }
        let duration = Duration::from_secs(request.change.seconds.into());
        logs::override_filter(&request.change.filter, duration)
            .map_err(|error| RequestError::new("invalid", error.to_string()))
    }
}
