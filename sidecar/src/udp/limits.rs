//! What the flows of one direction may take.

use super::outbox::OutboxBudget;
use crate::config::SidecarLimits;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// What the flows of one direction share.
#[derive(Clone, Debug)]
pub(crate) struct FlowLimits {
    /// One permit for each flow that may be open.
    pub(crate) permits: Arc<Semaphore>,
    /// For what waits to be sent.
    pub(crate) budget: OutboxBudget,
    /// How long a flow may carry nothing.
    pub(crate) idle: Duration,
}

impl FlowLimits {
    pub(crate) fn new(limits: &SidecarLimits) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(limits.max_flows as usize)),
            budget: OutboxBudget::default(),
            idle: limits.udp_idle_timeout.get(),
        }
    }
}
