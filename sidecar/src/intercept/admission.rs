//! What a captured connection takes before anybody knows where it goes: a place, a descriptor and a record.
//!
//! It is there from the start, when there is no gateway yet and so no outbound side, which shares all of it later.

use crate::access_log::{AccessLogEntry, TrafficDirection};
use crate::config::SidecarLimits;
use crate::descriptors::DescriptorBudget;
use crate::metrics::SidecarMetrics;
use crate::outbound::AcceptedConnection;
use crate::outbound_error::OutboundError;
use causeway_model::{ServiceName, SpiffeId};
use causeway_runtime::Drain;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// What the connections of applications share. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct OutboundAdmission {
    pub(crate) limits: SidecarLimits,
    pub(crate) metrics: SidecarMetrics,
    pub(crate) drain: Drain,
    /// One permit for each connection that may be open.
    pub(crate) permits: Arc<Semaphore>,
    /// What all connections take one of.
    pub(crate) descriptors: DescriptorBudget,
    /// Cuts what is left at the end.
    pub(crate) force_close: CancellationToken,
}

impl OutboundAdmission {
    /// That of a sidecar that starts.
    pub(crate) fn new(limits: &SidecarLimits, drain: Drain, force_close: CancellationToken) -> Self {
        Self {
            metrics: SidecarMetrics::new(),
            drain,
            permits: Arc::new(Semaphore::new(limits.max_connections as usize)),
            descriptors: DescriptorBudget::for_process(limits.reserved_descriptors),
            force_close,
            limits: limits.clone(),
        }
    }

    /// Takes a connection that was accepted; `None` if there are too many, and it is reset. `src` is the workload's identity, once it
    /// has one, and `service` the one that is called and its port, if that is known.
    pub(crate) fn admit(
        &self,
        tcp: TcpStream,
        from: SocketAddr,
        src: Option<SpiffeId>,
        service: Option<(ServiceName, u16)>,
    ) -> Option<AcceptedConnection> {
        // what came before its listener was set up has not inherited this; an error means that the connection is gone
        let _ = tcp.set_nodelay(true);
        let mut access =
            AccessLogEntry::for_connection(TrafficDirection::Outbound, &self.metrics, self.drain.guard());
        (access.src, access.src_addr, access.service) = (src, Some(from), service);
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            let failure = OutboundError::Overloaded { limit: self.limits.max_connections };
            access.record_failure(failure.reason(), &failure);
            crate::relay::reset_tcp(&tcp);
            return None;
        };
        let mut accepted = AcceptedConnection { tcp, access: Box::new(access), permit };
        match self.descriptors.try_acquire() {
            Ok(descriptor) => accepted.access.descriptor = Some(descriptor),
            Err(exhausted) => {
                accepted.refuse(&exhausted.into());
                return None;
            }
        }
        Some(accepted)
    }
}
