//! Counts the application's connections against the limits, and starts their log entries.

use super::error::OutboundError;
use crate::access_log::AccessLogEntry;
use crate::config::SidecarLimits;
use crate::descriptors::DescriptorBudget;
use crate::metrics::{SidecarMetrics, TrafficDirection};
use crate::relay::reset_tcp;
use causeway_model::{ServiceName, SpiffeId};
use causeway_runtime::logs::enter_span;
use causeway_runtime::{Drain, Workers};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// Limits and metrics shared by all outbound connections. Clones share state. It exists before the
/// `ConnectionProxy`, because traffic that leaves the mesh needs no gateway.
#[derive(Clone, Debug)]
pub(crate) struct OutboundAdmission {
    pub(crate) limits: SidecarLimits,
    pub(crate) metrics: SidecarMetrics,
    pub(crate) drain: Drain,
    pub(crate) workers: Arc<Workers>,
    /// One permit for each connection that may be open.
    pub(crate) permits: Arc<Semaphore>,
    /// Each connection takes one descriptor from this budget.
    pub(crate) descriptors: DescriptorBudget,
    /// Closes the connections that remain after the drain.
    pub(crate) force_close: CancellationToken,
}

impl OutboundAdmission {
    /// Creates the admission state from the configured limits.
    pub(crate) fn new(
        limits: &SidecarLimits,
        workers: &Arc<Workers>,
        drain: Drain,
        force_close: CancellationToken,
    ) -> Self {
        Self {
            metrics: SidecarMetrics::default(),
            drain,
            workers: Arc::clone(workers),
            permits: Arc::new(Semaphore::new(limits.max_connections as usize)),
            descriptors: DescriptorBudget::for_process(limits.reserved_descriptors),
            force_close,
            limits: limits.clone(),
        }
    }

    /// Admits an accepted connection, or resets it and returns `None` if a limit is reached. `src`
    /// is the workload's identity and `service` the destination, where known.
    pub(crate) fn admit(
        &self,
        tcp: TcpStream,
        from: SocketAddr,
        src: Option<SpiffeId>,
        service: Option<(ServiceName, u16)>,
    ) -> Option<AcceptedConnection> {
        // connections queued before the listener was configured did not inherit this; an error
        // means the connection is gone
        let _ = tcp.set_nodelay(true);
        let mut access = AccessLogEntry::for_connection(
            TrafficDirection::Outbound,
            &self.metrics,
            self.drain.guard(),
        );
        access.src = src;
        access.src_addr = Some(from);
        access.service = service;
        let _span = enter_span(&access.log_span());
        tracing::debug!(client = %from, "accepted a connection");
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            let failure = OutboundError::Overloaded { limit: self.limits.max_connections };
            access.record_failure(failure.reason(), &failure);
            reset_tcp(&tcp);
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

/// An admitted application connection, with its permit and access log entry.
pub(crate) struct AcceptedConnection {
    pub(crate) tcp: TcpStream,
    /// Boxed, because it is moved several times.
    pub(crate) access: Box<AccessLogEntry>,
    pub(crate) permit: OwnedSemaphorePermit,
}

impl AcceptedConnection {
    /// Logs `failure` and resets the connection.
    pub(crate) fn refuse(mut self, failure: &OutboundError) {
        self.access.record_failure(failure.reason(), failure);
        reset_tcp(&self.tcp);
    }
}
