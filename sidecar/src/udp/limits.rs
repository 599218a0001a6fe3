//! Limits on the UDP flows of one direction.

use super::eviction::IdleUdpFlowEvictor;
use super::outbox::OutboxBudget;
use super::sink::FlowSink;
use crate::config::SidecarLimits;
use crate::descriptors::DescriptorBudget;
use causeway_runtime::memory;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Eviction begins when only the limit divided by this is free.
const SPARE_DIVISOR: usize = 10;
/// How long a flow may then wait for a reply, and how long if only memory is short.
const IDLE_NEAR_LIMIT: Duration = Duration::from_secs(1);
const IDLE_WITHOUT_MEMORY: Duration = Duration::from_secs(5);

/// The limits shared by the flows of one direction.
#[derive(Clone, Debug)]
pub(crate) struct FlowLimits {
    /// One permit for each flow that may be open.
    permits: Arc<Semaphore>,
    spare_permits: usize,
    descriptors: DescriptorBudget,
    evictor: Arc<Mutex<IdleUdpFlowEvictor>>,
    /// Memory budget for queued payloads.
    pub(crate) budget: OutboxBudget,
    /// The idle timeout.
    pub(crate) idle: Duration,
}

impl FlowLimits {
    pub(crate) fn new(limits: &SidecarLimits, descriptors: DescriptorBudget) -> Self {
        // all flows may have the same peer
        let possible = limits.max_flows.min(limits.max_streams_per_peer) as usize;
        Self {
            permits: Arc::new(Semaphore::new(limits.max_flows as usize)),
            spare_permits: limits.max_flows as usize - possible + possible / SPARE_DIVISOR,
            descriptors,
            evictor: Arc::default(),
            budget: OutboxBudget::default(),
            idle: limits.udp_idle_timeout.get(),
        }
    }

    /// Admits a flow unless the limit is reached, and makes room for the next ones.
    pub(crate) fn try_admit(&self) -> Option<OwnedSemaphorePermit> {
        self.make_room();
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    /// Evicts some flows if anything that they hold is running out.
    pub(crate) fn make_room(&self) {
        if self.permits.available_permits() <= self.spare_permits || self.descriptors.is_short() {
            self.evictor.lock().evict(IDLE_NEAR_LIMIT);
        } else if memory::is_critical() {
            self.evictor.lock().evict(IDLE_WITHOUT_MEMORY);
        }
    }

    /// Lets later flows displace this accepted one.
    pub(crate) fn allow_eviction(&self, flow: &Arc<FlowSink>) {
        self.evictor.lock().add(flow);
    }
}
