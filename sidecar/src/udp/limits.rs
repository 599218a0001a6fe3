//! Limits on the UDP flows of one direction.

use super::outbox::OutboxBudget;
use crate::config::SidecarLimits;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The limits shared by the flows of one direction.
#[derive(Clone, Debug)]
pub(crate) struct FlowLimits {
    /// One permit for each flow that may be open.
    pub(crate) permits: Arc<Semaphore>,
    /// Memory budget for queued payloads.
    pub(crate) budget: OutboxBudget,
    /// The idle timeout.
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
